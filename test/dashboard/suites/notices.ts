/** A notice tells the truth for as long as it is shown, and so does a page whose login has ended. */
import { Effect, Queue, Redacted, Schema, Stream } from "effect"
import type { Page as Tab } from "playwright-core"
import { describe, expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { addDeadMails, failItems, holdCalls, mails, uploads } from "../incidents.ts"
import type { Start, Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const notice = (tab: Tab) => tab.locator(".notice span").filter({ visible: true })

const outcomes: Suite = (start) => {
  it("a second click on Retry leaves the outcome of the first", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(failItems(uploads, ["a.pdf", "b.pdf"]))
    await visit("data?name=uploads&section=dead")
    const retry = tab.getByRole("button", { name: "Retry", exact: true }).first()
    await retry.click({ trial: true })
    // This runs in the page, so the second click comes right after the next row has moved up, however slow the test is.
    await tab.evaluate(`{
      const first = document.querySelector("td button")
      const observer = new MutationObserver(() => {
        if (first.isConnected) return
        observer.disconnect()
        document.querySelector("td button").dispatchEvent(new MouseEvent("click", { bubbles: true, detail: 1 }))
      })
      observer.observe(document.body, { subtree: true, childList: true })
    }`)
    await retry.click()
    await see("had only just appeared or moved")
    expect(await notice(tab).allInnerTexts()).toEqual([
      "Requeued “a.pdf”.",
      expect.stringMatching(/^Your last click was ignored/)
    ])
    await photographer(tab)("second click")
    expect(await service.runPromise(uploads.deadLetters())).toHaveLength(1)
  })

  it("a button takes no second click until the list shows what the first has done", async () => {
    const { press, see, service, tab, visit } = await start()
    await service.runPromise(failItems(uploads, ["a.pdf"]))
    await visit("data?name=uploads&section=dead")
    await see("a.pdf")
    const polls = await holdCalls(tab, "Admin.rows")
    await press("Retry")
    await see("Requeued")
    expect(await tab.locator("td button:enabled").allInnerTexts()).toEqual(["Remove"])
    polls.release()
    await see("No dead letters.")
  })

  it("a notice ends with its panel, and a warning about a passing state ends by itself", async () => {
    const { follow, press, see, service, tab, visit } = await start()
    await service.runPromise(Effect.andThen(addDeadMails("m1", "m2"), mails.pause))
    await visit("jobs?queue=mails&job=m1")
    await press("Retry")
    await see("Nothing starts while the queue is paused")
    await follow("Close")
    await tab.getByRole("dialog").waitFor({ state: "detached" })
    expect(await notice(tab).count()).toBe(0)
    await visit("jobs?queue=mails&job=m2")
    await press("Retry")
    await see("Nothing starts while the queue is paused")
    await service.runPromise(mails.resume)
    await notice(tab).waitFor({ state: "detached" })
  })
}

const logIn = async (tab: Tab, token: string) => {
  await tab.getByLabel("token").fill(token)
  await tab.keyboard.press("Enter")
  await tab.getByRole("navigation", { name: "Views", includeHidden: true }).waitFor()
}

const people = DMap.make("people", { key: Schema.String, value: Schema.Struct({ name: Schema.String }) })

const withEntry = async (start: Start) => {
  const tokens = Effect.runSync(Queue.unbounded<{ readonly token: Redacted.Redacted }>())
  const started = await start({ token: Redacted.make("old"), updates: Stream.fromQueue(tokens) })
  await started.service.runPromise(people.set("ada", { name: "Ada" }))
  await started.visit("data?name=people&entry=%22ada%22")
  await logIn(started.tab, "old")
  await started.see("Remove entry")
  return { ...started, revoke: () => Queue.offerUnsafe(tokens, { token: Redacted.make("new") }) }
}

const logins: Suite = (start) => {
  it("an edit outlives a revoked token without a question, and is saved after a new login", async () => {
    const { press, revoke, see, service, tab } = await withEntry(start)
    const questions: Array<string> = []
    tab.on("dialog", (dialog) => {
      questions.push(dialog.type())
      return dialog.dismiss()
    })
    await tab.getByRole("textbox", { name: "name" }).fill("Ada L.")
    revoke()
    await tab.getByRole("dialog").getByText("Your login has ended").waitFor()
    await press("Save")
    await tab.getByRole("dialog").getByText("Your login has ended").nth(1).waitFor()
    await photographer(tab)("login ended")
    expect(await tab.getByText("not responding").count()).toBe(0)
    const [other] = await Promise.all([
      tab.context().waitForEvent("page"),
      tab.getByRole("dialog").getByRole("link", { name: "log in again" }).first().click()
    ])
    await logIn(other, "new")
    await other.close()
    await press("Save")
    await see("Saved.")
    expect(await service.runPromise(people.get("ada"))).toMatchObject({ value: { name: "Ada L." } })
    expect(questions).toEqual([])
  })

  it("without an edit, the form says that the login has ended, and leads back", async () => {
    const { press, revoke, see, tab } = await withEntry(start)
    revoke()
    await tab
      .locator("form", { has: tab.getByLabel("token") })
      .getByText("Your login has ended")
      .waitFor()
    await logIn(tab, "new")
    await see("people: ada")
    await tab.keyboard.press("Escape")
    await press("Log out")
    await tab.getByLabel("token").waitFor()
    expect(await tab.getByRole("alert").innerText()).toBe("")
  })

  it("a refused call says why, and not that its change may have been made", async () => {
    const { press, see, service, tab, visit } = await start()
    await service.runPromise(failItems(uploads, ["a.pdf"]))
    await visit("data?name=uploads&section=dead")
    await see("a.pdf")
    // Behind a proxy that changes `Host`, that differs from `Origin`, too.
    await tab.route(/\/rpc\b/, async (route) => {
      const headers = { ...route.request().headers(), origin: "https://ops.example" }
      await route.fulfill({ response: await route.fetch({ headers }) })
    })
    await press("Retry")
    await notice(tab).waitFor()
    expect(await notice(tab).innerText()).toMatch(/^This request may come from another website.*--http-name\)$/)
    await see("(--http-name). What you see is outdated.")
    await tab.unrouteAll({ behavior: "ignoreErrors" })
    await tab.getByRole("alert").first().waitFor({ state: "detached" })
  })

  it.each(["login", "login/", "logout"])("/%s leads to the form, or to a dashboard that has none", async (path) => {
    const [guarded, open] = [await start({ token: Redacted.make("root") }), await start()]
    await guarded.tab.goto(`${guarded.url}/${path}`)
    await logIn(guarded.tab, "root")
    await open.tab.goto(`${open.url}/${path}`)
    await open.see("Nothing is wrong")
  })
}

export const notices: Suite = (start) => {
  describe("outcomes", () => outcomes(start))
  describe("logins", () => logins(start))
}
