/** A customer pays in Chromium, while clicks slip, cards are declined, and the network or the store fails. */
import { Effect } from "effect"
import { expect, it, onTestFinished } from "vitest"
import { invoices } from "../../apps/billing/src/data.ts"
import { kill, weftServe } from "../../packages/server/test/support/serveProcess.ts"
import { confirmButton, networkTo, pay, photograph, rowOf, shows, warnsOnLeave, withPayments } from "./payments.ts"
import { ada, bob, inPortal, invoiceOf, polling } from "./portal.ts"

const owes = (cents: number) => `Ada, you owe $${(cents / 100).toFixed(2)}`

inPortal("payments in Chromium", (portal) => {
  const { leadTo, line, run, setCookie, storeUrl } = portal
  const { charged, issue, notOpen, provider, serveWithCards, service, statusOf, visit } = withPayments(portal)

  it.each([1280, 390])("double clicks charge one invoice, after a question that names it (%i px)", async (width) => {
    const id = (await issue(10)) - 2
    const { see, tab } = await visit({ viewport: { width, height: 800 } })
    await rowOf(tab, id).getByRole("button").dblclick()
    await see(`to your card for invoice ${id}?`)
    await photograph(tab, "question")
    // The second click of a double click may land on the new button. So may the Enter of a key that is held.
    const { x, y } = (await confirmButton(tab).boundingBox())!
    await tab.mouse.move(x + 5, y + 5)
    await tab.mouse.down({ clickCount: 2 })
    await tab.mouse.up({ clickCount: 2 })
    expect(await tab.getByRole("dialog").count()).toBe(1)
    await tab.keyboard.press("Escape")
    await rowOf(tab, id + 1)
      .getByRole("button")
      .press("Enter")
    await see(`for invoice ${id + 1}?`)
    await tab.keyboard.press("Enter")

    await rowOf(tab, id).getByRole("button").click()
    await confirmButton(tab).dblclick()
    await shows(tab, id, "paid")
    expect([charged(), await notOpen()]).toEqual([[id], [id]])
    expect(await tab.locator("dialog, [role=alert]").count()).toBe(0)
  })

  it("the invoice in the question is charged, and only its sum, however the rows change", async () => {
    const meant = await issue()
    const { press, see, tab } = await visit()
    const { x, y } = (await rowOf(tab, meant).getByRole("button").boundingBox())!
    const newer = await issue()
    await shows(tab, newer, "Pay")
    await tab.mouse.click(x + 5, y + 5)
    await see(`for invoice ${newer}?`)
    await press("Cancel")

    await rowOf(tab, meant).getByRole("button").click()
    await rowOf(tab, await issue()).waitFor()
    await confirmButton(tab).click()
    await shows(tab, meant, "paid")

    await rowOf(tab, newer).getByRole("button").click()
    await run(invoices.set(newer, invoiceOf(ada, 99_900)))
    await see("$999.00")
    await confirmButton(tab).click()
    await see(`Invoice ${newer} has changed, so we have not charged it.`)
    expect([charged(), await notOpen()]).toEqual([[meant], [meant]])
  })

  it.each([1280, 390])(
    "after a declined card, the customer is told, owes the sum, and pays again (%i px)",
    async (width) => {
      const id = await issue()
      const { see, tab } = await visit({ viewport: { width, height: 800 } })
      provider.plan.push("declines")
      await pay(tab, id)
      await shows(tab, id, "Your card was declined.")
      expect(await tab.textContent("h1")).toBe(owes(id))
      await photograph(tab, "declined")
      await tab.reload()
      await shows(tab, id, "Your card was declined.")

      provider.plan.push("answers twice")
      await pay(tab, id)
      await see(owes(0))
      expect([charged(), await tab.getByRole("alert").count()]).toEqual([[id], 0])
    }
  )

  it("a decline after a failed request shows in both tabs, and paying in both charges once", async () => {
    const id = await issue()
    const { newTab, tab } = await visit()
    const tabs = [tab, await newTab()]
    provider.plan.push("fails", "declines")
    await pay(tab, id)
    for (const each of tabs) {
      await shows(each, id, "Your card was declined.")
      expect(await each.textContent("h1")).toBe(owes(id))
      await rowOf(each, id).getByRole("button").click()
    }
    await Promise.all(tabs.map((each) => confirmButton(each).click()))
    for (const each of tabs) {
      await shows(each, id, "paid")
      expect([await each.textContent("h1"), await each.getByRole("alert").count()]).toEqual([owes(0), 0])
    }
    expect(charged()).toEqual([id])
  })

  it("a payment shows no error if its response is lost, or if another tab was first", async () => {
    const [first, second] = [await issue(), await issue()]
    leadTo(service())
    const { newTab, tab } = await visit({}, line().port)
    line().swallowResponses()
    await pay(tab, first)
    await shows(tab, first, "Sending…")
    await expect.poll(() => statusOf(first), polling).toBe("paid")
    line().cut()
    await shows(tab, first, "paid")

    const otherTab = await newTab()
    await rowOf(tab, second).getByRole("button").click()
    await pay(otherTab, second)
    await shows(otherTab, second, "paid")
    await confirmButton(tab).click()
    await shows(tab, second, "paid")
    expect([charged(), await tab.getByRole("alert").count()]).toEqual([[first, second], 0])
  })

  it.each([1280, 390])("a payment while offline is marked as not sent, and leaving warns (%i px)", async (width) => {
    const id = await issue()
    const { goOffline, see, tab } = await visit({ viewport: { width, height: 800 } })
    const goOnline = await goOffline()
    await pay(tab, id)
    await shows(tab, id, "Not sent yet")
    expect(await tab.textContent("h1")).toBe(owes(id))
    await photograph(tab, "offline")
    expect(await warnsOnLeave(tab)).toBe(true)

    goOnline()
    await see(owes(0))
    expect([charged(), await warnsOnLeave(tab)]).toEqual([[id], false])
  })

  it("a logout while offline says so, ends by itself, and drops the payments of all tabs", async () => {
    const [own, others, later, bobs] = [await issue(), await issue(), await issue(), await issue(1, bob)]
    const { goOffline, newTab, press, see, tab } = await visit({ viewport: { width: 390, height: 800 } })
    const otherTab = await newTab()
    const goOnline = await goOffline()
    await pay(tab, own)
    await pay(otherTab, others)
    await press("Log out")
    await see(`Invoice ${own} will not be paid.`)
    await photograph(tab, "logout-question")
    await press("Log out now")
    await see("You are not logged out yet")
    await photograph(tab, "logout")
    expect(await tab.getByRole("row").count()).toBe(0)
    await rowOf(otherTab, others).waitFor({ state: "detached" })
    expect(await warnsOnLeave(tab)).toBe(true)

    goOnline()
    for (const each of [tab, otherTab]) await each.getByLabel("Email").waitFor()
    // Both tabs get in again without a reload. Calls keep their order, so an old one would come first.
    await setCookie(tab, ada)
    for (const each of [tab, otherTab]) {
      await each.evaluate(`dispatchEvent(new Event("online"))`)
      await rowOf(each, later).waitFor()
    }
    await pay(otherTab, later)
    await shows(tab, later, "paid")
    await press("Log out")
    await tab.getByLabel("Email").waitFor()
    await setCookie(tab, bob)
    await pay(tab, bobs)
    await shows(tab, bobs, "paid")
    expect([charged(), await notOpen()]).toEqual([
      [later, bobs],
      [later, bobs]
    ])
  })

  it.each([
    ["Ada", ada],
    ["Bob", bob]
  ])("a payment is dropped if its session ends, although %s logs in", async (_, next) => {
    const [id, later] = [await issue(), await issue(1, next)]
    const { goOffline, see, tab } = await visit()
    const goOnline = await goOffline()
    await pay(tab, id)
    await (next === ada ? tab.context().clearCookies() : setCookie(tab, bob))
    goOnline()
    await see(next === ada ? "A payment was interrupted" : "Bob, you owe")
    await setCookie(tab, next)
    await pay(tab, later)
    await shows(tab, later, "paid")
    expect([charged(), await notOpen(), await tab.getByRole("alert").count()]).toEqual([[later], [later], 0])
  })

  it("the page says that the network is silent, holds a payment back, and recovers", async () => {
    const id = await issue()
    const { network, see, tab } = await visit()
    network.beginOutage("is silent")
    await see("No connection. Reconnecting…")
    await pay(tab, id)
    await shows(tab, id, "Not sent yet")
    // The old connection stays silent for ever.
    network.silentHandshakes = 0
    await shows(tab, id, "paid")
    expect([charged(), await tab.textContent("output")]).toEqual([[id], ""])
  })

  it("the page says that the store hangs, also after a reload, and recovers", async () => {
    const server = await Effect.runPromise(weftServe(storeUrl()))
    onTestFinished(() => Effect.runPromise(Effect.asVoid(kill(server.process))))
    const toStore = await networkTo(server.port)
    const remote = await serveWithCards({ WEFT_STORE: toStore.through(`weft://127.0.0.1:${server.port}`) })
    onTestFinished(remote.kill)
    const id = await issue()
    const { newTab, see, tab } = await visit({}, remote.port)
    const reloaded = await newTab()
    const end = toStore.beginOutage("is silent")
    await see("Our service is not responding.")
    await pay(tab, id)
    await reloaded.reload()
    await reloaded.getByText("Connecting…").waitFor()
    await photograph(tab, "store")
    expect(await statusOf(id)).toBe("open")

    end()
    for (const each of [tab, reloaded]) {
      await shows(each, id, "paid")
      await expect.poll(() => each.locator("output, [role=alert]").allTextContents(), polling).toEqual([""])
    }
    expect(charged()).toEqual([id])
  })

  it("a busy list keeps the rows that were loaded", async () => {
    const newest = await issue(30)
    const { press, tab } = await visit()
    await press("Load more")
    const oldest = await rowOf(tab, newest - 19).elementHandle()
    for (let count = 20; count < 1220; count += 100) {
      const lastId = await issue(100)
      await tab.locator("table[aria-busy=false] tr:first-child", { hasText: `Invoice ${lastId}` }).waitFor()
      expect(await tab.locator("tr").count()).toBe(count + 100)
    }
    expect(await oldest!.isVisible()).toBe(true)
  })
})
