/** The person on call does the usual tasks on the dashboard of the billing example, in Chromium, with few clicks. */
import { Effect, Option, Redacted, Schema } from "effect"
import type { Page as Tab } from "playwright-core"
import { expect, it } from "vitest"
import { DCounter, DMap, DQueue } from "@weft/domain"
import { permissions } from "@weft/server/Permissions"
import { isFullScale } from "@weft/domain/testing/scale"
import { customers, invoices, mails } from "../../../apps/billing/src/data.ts"
import { leader } from "../../../apps/billing/src/reminders.ts"
import { seed } from "../../../apps/billing/src/seed.ts"
import type { Start, Suite } from "../operator.ts"

const sizes = isFullScale
  ? { customers: 50_000, invoices: 50_000, deadMails: 200, counters: 999 }
  : { customers: 120, invoices: 60, deadMails: 3, counters: 69 }
const maxClicks = 4
const markup = "<img src=x onerror=alert(1)>"

const Login = Schema.Struct({ name: Schema.String, password: Schema.Redacted(Schema.String) })
const logins = DMap.make("logins", { key: Schema.String, value: Login })
const uploads = DQueue.make("uploads", { value: Schema.String, redeliverAfter: (n) => (n < 3 ? 0 : "1 day") })

const startBilling = async (start: Start) => {
  const started = await start({
    token: Redacted.make("on call"),
    users: { colleague: Redacted.make("colleague") },
    collections: [customers, invoices]
  })
  const { service } = started
  await service.runPromise(Effect.andThen(seed(sizes), permissions.set("colleague", { read: ["mails", "customers"] })))
  for (let i = 1; i <= sizes.counters; i++) await service.runPromise(DCounter.make(`visits of ${i}`).add(42))
  service.runFork(leader.lead(() => Effect.never))
  return started
}

const logIn = async (tab: Tab, url: string, token: string) => {
  await tab.goto(url)
  await tab.getByLabel("token").fill(token)
  await tab.keyboard.press("Enter")
  await tab.getByRole("navigation", { name: "Views", includeHidden: true }).waitFor()
}

export const tasks: Suite = (start) => {
  it(`does each task in at most ${maxClicks} clicks, and a colleague only reads`, { timeout: 900_000 }, async () => {
    const { follow, press, see, service, tab, url } = await startBilling(start)
    // The browser counts, so no click of the test can go uncounted.
    await tab.addInitScript("window.clicks = 0; addEventListener('pointerdown', () => window.clicks++, true)")
    const task = async (name: string, run: () => Promise<void>) => {
      await tab.evaluate("location.hash = ''; window.clicks = 0")
      await tab.getByRole("heading", { name: "Overview" }).waitFor()
      await run()
      expect(await tab.evaluate("window.clicks"), name).toBeLessThanOrEqual(maxClicks)
    }
    const problem = `mails: ${sizes.deadMails} dead jobs`

    await logIn(tab, url, "on call")
    await task("sees that jobs fail", () => see(problem))
    await task("reads a stack", async () => {
      await follow(problem)
      await tab.getByRole("row", { name: "customer1@example.com is full" }).getByRole("link").click()
      await see(/MailRejected[^]*seed\.ts:\d+/)
      await see("in billing on web-1")
    })
    const sharedLink = tab.url()
    await task("finds a job by its value, and retries only that", async () => {
      await follow(problem)
      await tab.getByLabel("Value").fill("to=customer2@example.com")
      await tab.keyboard.press("Enter")
      await see("1 matching job")
      await press("Retry all")
      await press("Yes")
      await see("No dead job matches")
    })
    await task("finds a counter among many collections", async () => {
      await tab.getByRole("link", { name: /^All \d/ }).click()
      await tab.getByLabel("Find by name").fill(`visits of ${sizes.counters}`)
      await tab.getByRole("row", { name: `visits of ${sizes.counters} DCounter 42` }).click()
      await tab.getByRole("cell", { name: "42", exact: true }).waitFor()
    })
    await task("retries all", async () => {
      await follow(`mails: ${sizes.deadMails - 1} dead jobs`)
      await press("Retry all")
      await press("Yes")
      await see("No dead jobs.")
    })
    expect(await service.runPromise(mails.counts)).toMatchObject({ dead: 0, waiting: sizes.deadMails })
    await task("ends the backoff of an item that keeps failing", async () => {
      const fail = Effect.flip(uploads.process(() => Effect.fail("503")))
      await service.runPromise(Effect.andThen(uploads.offer("scan.pdf"), Effect.replicateEffect(fail, 3)))
      await follow("uploads: ")
      await see("scan.pdf")
      await press("Retry all")
      await press("Yes")
      await see("Nothing here.")
    })
    expect(await service.runPromise(uploads.takeN(1))).toEqual(["scan.pdf"])
    await task("pauses a queue", async () => {
      await follow("mails")
      await press("Pause")
      await tab.getByRole("button", { name: "Resume" }).waitFor()
    })
    expect(await service.runPromise(mails.controls)).toMatchObject({ isPaused: true })
    await task("finds a customer by email and edits it", async () => {
      await follow("customers")
      await tab.locator("input[type=search]:focus").fill("customer117@example.com")
      await tab.keyboard.press("Enter")
      await tab.getByRole("link", { name: "117", exact: true }).click()
      const type = async (field: string, text: string) => {
        await tab.locator(`[name=${field}]:focus`).fill(text)
        await tab.keyboard.press("Enter")
      }
      await tab.getByLabel("email").click()
      await type("email", "no address")
      await see("does not match its Schema")
      await tab.getByRole("textbox", { name: "daysToPay" }).focus()
      await type("daysToPay", "1,400")
      await see("is ambiguous")
      await tab.locator("[name=daysToPay]").fill(" 14 ")
      await tab.getByLabel("email").focus()
      await type("email", "Customer2@example.com")
      await see("has the same email")
      await tab.keyboard.press("Shift+Tab")
      await tab.locator("[name=name]:focus").fill(markup)
      await tab.keyboard.press("Tab")
      await tab.locator("[name=email]:focus").fill("new@example.com")
      await tab.getByRole("button", { name: "Edit as JSON" }).press("Enter")
      expect(JSON.parse(await tab.getByLabel("Value as JSON").inputValue())).toMatchObject({ daysToPay: 14 })
      await tab.getByRole("button", { name: "Save" }).press("Enter")
      await tab.getByRole("button", { name: "Save", disabled: true }).waitFor()
      await tab.keyboard.press("Escape")
      await see("No entry matches")
    })
    expect(await service.runPromise(customers.by.email.entries({ equals: "new@example.com" }))).toEqual([
      [117, { name: markup, email: "new@example.com", daysToPay: 14 }]
    ])
    const id = "0193f2a4-7b1c-7def-8a90-1b2c3dc2a4f1"
    await service.runPromise(logins.set(id, { name: "Ada", password: Redacted.make("hunter2") }))
    await task("edits an entry that has a hidden secret, and then reveals the secret", async () => {
      await follow("logins")
      await follow("0193…c2a4f1")
      await see(`logins: ${id}`)
      await tab.locator("[name=name]").fill("Ada L.")
      await tab.keyboard.press("Enter")
      await tab.getByRole("button", { name: "Save", disabled: true }).waitFor()
      expect(await tab.locator("[name=password]").inputValue()).toBe("••••••••")
      expect(await tab.content()).not.toContain("hunter2")
      await tab.getByRole("dialog").getByRole("button", { name: "Show secrets" }).click()
      expect(await tab.locator("[name=password]:enabled").inputValue()).toBe("hunter2")
    })
    const { name, password } = Option.getOrThrow(await service.runPromise(logins.get(id)))
    expect([name, Redacted.value(password)]).toEqual(["Ada L.", "hunter2"])
    await task("sees who holds a lock", async () => {
      await follow("Locks")
      await tab.getByRole("row", { name: /reminders.*holds billing on web-1 (now|.* ago)/ }).waitFor()
    })

    await tab.goto("about:blank")
    await tab.context().clearCookies()
    await logIn(tab, sharedLink, "colleague")
    await see(/MailRejected[^]*seed\.ts:\d+/)
    expect(await tab.locator("button").allInnerTexts()).toEqual(["Log out"])
    await tab.goto(`${url}/#data?name=customers&search=new&entry=117`)
    await see("You have read-only permission")
    await tab.getByText("1 match in").waitFor()
    await tab.getByRole("cell", { name: markup, includeHidden: true }).waitFor()
    expect(await tab.locator("button").allInnerTexts()).toEqual(["Log out", "Find"])
    expect(await tab.locator("img").count()).toBe(0)
    expect(await tab.locator("body").innerText()).not.toContain("invoices")
    await tab.keyboard.press("Escape")
    await press("Log out")
    await tab.getByLabel("token").waitFor()
  })
}
