/** What the customers' page says, where it keeps the focus, and how it looks. `WEFT_SCREENSHOTS` names a folder. */
import type { Page } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import { customers, invoices } from "../../apps/billing/src/data.ts"
import { Customer } from "../../apps/billing/src/model.ts"
import { confirmButton, pay, photograph, rowOf, shows, withPayments } from "./payments.ts"
import { ada, inPortal, invoiceOf } from "./portal.ts"

/** The kind of element that has the focus, and the invoice of its row. */
const focusOf = (tab: Page) =>
  tab.evaluate(`[document.activeElement.tagName, document.activeElement.closest("tr")?.cells[0].textContent ?? ""]`)

/** The texts that stick out of the window, or out of their element. */
const overflowing = (tab: Page) =>
  tab.evaluate(`[...document.querySelectorAll("main, main *")]
    .filter((each) => each.scrollWidth > each.clientWidth + 1 && each.clientWidth > 0 || each.getBoundingClientRect().right > innerWidth)
    .map((each) => each.textContent)`)

inPortal("the finish of the customers' page", (portal) => {
  const { open, run } = portal
  const { charged, issue, notOpen, provider, service, visit } = withPayments(portal)

  const restoreAda = () =>
    onTestFinished(() => run(customers.set(ada, new Customer({ name: "Ada", email: "ada@example.com" }))))

  it("each further decline shows", async () => {
    const id = await issue()
    const { tab } = await visit({ viewport: { width: 390, height: 800 } })
    for (const text of [
      "Your card was declined.",
      "Your card was declined 2 times.",
      "Your card was declined 3 times."
    ]) {
      provider.plan.push("declines")
      await pay(tab, id)
      await rowOf(tab, id).getByRole("alert").getByText(text).waitFor()
    }
    await photograph(tab, "declined-again")
  })

  it("a removed customer can't pay, and can't get in again", async () => {
    restoreAda()
    const [unsent, asked] = [await issue(), await issue()]
    const { newTab, see, tab } = await visit()
    const other = await newTab()
    await rowOf(tab, asked).getByRole("button").click()
    // This payment reaches the server on the old connection, after the removal.
    await other.evaluate(`{
      const [{ send }, held] = [WebSocket.prototype, []]
      Object.assign(WebSocket.prototype, { send(bytes) { held.push(() => send.call(this, bytes)) } })
      window.release = () => {
        Object.assign(WebSocket.prototype, { send })
        for (const run of held) run()
      }
    }`)
    await pay(other, unsent)
    await run(customers.remove(ada))
    await other.evaluate("release()")
    // The page lets the customer leave once the call has ended.
    await other.waitForFunction(`dispatchEvent(new Event("beforeunload", { cancelable: true }))`)
    expect([charged(), await notOpen()]).toEqual([[], []])
    await see("This account no longer exists")
    expect(await tab.getByRole("button").allTextContents()).toEqual(["Log out"])
    await photograph(tab, "removed")
    await tab.reload()
    await see("Send me a link")
  })

  it('the focus stays on "Load more", also after the last page', async () => {
    await issue(25)
    const { tab } = await visit()
    await tab.getByRole("button", { name: "Load more" }).focus()
    for (const count of [20, 25]) {
      await tab.keyboard.press("Enter")
      await tab.locator(`table[aria-busy=false] tbody tr:nth-child(${count})`).waitFor()
      expect(await tab.locator(":focus").allTextContents()).toEqual([count === 20 ? "Load more" : "No more invoices"])
    }
    await photograph(tab, "all-loaded")
  })

  it("the focus returns to the invoice, however its question ends", async () => {
    const id = (await issue(3)) - 1
    const { press, tab } = await visit()
    const ask = () => rowOf(tab, id).getByRole("button").press("Enter")
    for (const cancel of [() => press("Cancel"), () => tab.keyboard.press("Escape")]) {
      await ask()
      await cancel()
      await tab.locator("dialog").waitFor({ state: "detached" })
      expect(await focusOf(tab)).toEqual(["BUTTON", `Invoice ${id}`])
    }
    await ask()
    await confirmButton(tab).press("Enter")
    await shows(tab, id, "paid")
    expect(await focusOf(tab)).toEqual(["TR", `Invoice ${id}`])
    await tab.keyboard.press("Tab")
    expect(await focusOf(tab)).toEqual(["BUTTON", `Invoice ${id - 1}`])
  })

  it.each([1280, 320])("the login form has a heading, a visible label and aligned controls (%i px)", async (width) => {
    const { see, tab } = await open({ viewport: { width, height: 600 } })
    await tab.goto(service().url)
    await see("Send me a link")
    await photograph(tab, "login")
    expect(await tab.locator("h1, label").allInnerTexts()).toEqual(["Log in", "Email"])
    const expectAligned = async () => {
      const [input, button] = [await tab.locator("input").boundingBox(), await tab.locator("button").boundingBox()]
      expect([input!.x, input!.height, await overflowing(tab)]).toEqual([button!.x, button!.height, []])
    }
    await expectAligned()
    await tab.getByLabel("Email").fill("nobody@example.com")
    await tab.keyboard.press("Enter")
    await see("Check your inbox")
    await tab.goto(`${service().url}/login`)
    await photograph(tab, "login-route")
    await expectAligned()
  })

  it("an empty list says so", async () => {
    const { tab } = await visit({ viewport: { width: 390, height: 600 } })
    await tab.locator("table[aria-busy=false]").waitFor({ state: "attached" })
    await photograph(tab, "empty")
    expect(await tab.locator("main").innerText()).toContain("You have no invoices.")
  })

  it.each([1280, 320])("large sums have separators, and they and a long name fit (%i px)", async (width) => {
    restoreAda()
    const name = `Ada ${"Wolfeschlegelsteinhausenbergerdorff".repeat(2)}`
    await run(customers.set(ada, new Customer({ name, email: "ada@example.com" })))
    const sums = [100_000_000, 123_456, 5, 99_999_999]
    await run(invoices.setMany(sums.map((cents, i) => [1_000_000 + i, invoiceOf(ada, cents)])))
    const { tab } = await visit({ viewport: { width, height: 700 } })
    provider.plan.push("declines")
    await pay(tab, 1_000_000)
    await tab.getByRole("alert").waitFor()
    await photograph(tab, "large")
    expect(await overflowing(tab)).toEqual([])
    expect(await tab.textContent("h1")).toContain("$2,001,234.60")
    await rowOf(tab, 1_000_000).getByRole("button").click()
    await photograph(tab, "large-question")
    expect([await confirmButton(tab).textContent(), await overflowing(tab)]).toEqual(["Pay $1,000,000.00", []])
  })
})
