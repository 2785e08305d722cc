/** A search finds what is there, as a person would write it. */
import { BigDecimal, Effect, Option, Schema } from "effect"
import * as Workflow from "effect/workflow/Workflow"
import { expect, it } from "vitest"
import { DCounter, DJobs, DMap, DQueue, DSet } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { hangMillis } from "@weft/domain/test/timeouts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const Account = Schema.Struct({
  email: Schema.String,
  balance: Schema.BigDecimal,
  fee: Schema.Finite,
  version: Schema.String,
  logins: Schema.Array(Schema.Struct({ at: Schema.Option(Schema.DateFromMillis) }))
})
const account = (email: string, amount: string, at: string): typeof Account.Type => ({
  email,
  balance: BigDecimal.fromStringUnsafe(amount),
  fee: Number(amount) - 1_000,
  version: email === "ada@example.org" ? "1.1" : "1.10",
  logins: [{ at: Option.some(new Date(at)) }]
})
const both = {
  ada: account("ada@example.org", "1734.5", "2026-03-13T23:30Z"),
  bao: account("bao@example.org", "1734.75", "2026-03-14T15:00Z")
}
const accounts = DMap.make("accounts", { key: Schema.String, value: Account })
const checks = DJobs.make("checks", { value: Account })
const inTokyo = { timezoneId: "Asia/Tokyo" }

const searches = [
  ["balance=1734.50", "ada"],
  ["1,734.750", "bao"],
  ["fee=734.500", "ada"],
  ["version=1.10", "bao"],
  ["email = ada@example.org", "ada"],
  ['email = "bao@example.org"', "bao"],
  ["logins.at=2026-03-14", "ada"],
  ["2026-03-15", "bao"]
] as const

const values: Suite = (start) => {
  it.each(searches)("finds an entry and a job by %s", async (text, name) => {
    const { press, see, service, tab, visit } = await start({ allowAnyone: true }, inTokyo)
    const all = Object.entries(both)
    await service.runPromise(
      Effect.all([accounts.setMany(all), checks.addMany(all.map(([id, value]) => ({ id, value })))])
    )
    const found = () => tab.locator("tbody td:first-child").allInnerTexts()
    await visit(`data?${new URLSearchParams({ name: "accounts", search: text })}`)
    await see(/ in 2 entries/)
    expect(await found()).toEqual([name])
    await visit(`jobs?${new URLSearchParams({ queue: "checks", state: "waiting", value: text })}`)
    await see("1 matching job")
    expect(await found()).toEqual([name])
    await press("Remove all")
    await press("Yes")
    await see("Removed 1 job.")
    expect(await service.runPromise(checks.get(name))).toEqual(Option.none())
  })

  it("finds dead letters as it finds entries", async () => {
    const { press, see, service, visit } = await start({ allowAnyone: true }, inTokyo)
    const queue = DQueue.make("reviews", { value: Account, maxDeliveries: 1 })
    for (const value of Object.values(both))
      await service.runPromise(
        Effect.andThen(queue.offer(value), Effect.ignore(queue.process(() => Effect.fail("no"))))
      )
    await visit("data?name=reviews&section=dead&value=logins.at%3D2026-03-14")
    await see("1 matching dead letter")
    await press("Remove all")
    await see("Remove 1 dead letter")
    await press("Yes")
    await see("Removed 1 dead letter.")
    const left = await service.runPromise(queue.deadLetters())
    expect(left.map(({ value }) => Option.getOrThrow(value).email)).toEqual([both.bao.email])
  })

  it("shows keys that are dates as dates", async () => {
    const { see, service, tab, visit } = await start({ allowAnyone: true }, inTokyo)
    const [key, day] = [Schema.DateFromMillis, new Date("2026-03-14T00:00Z")]
    await service.runPromise(
      Effect.all([
        DCounter.byKey("sales", { key }).add(day, 5),
        DSet.make("holidays", { value: key }).add(day),
        DMap.make("notes", { key, value: Schema.String }).set(day, "closed")
      ])
    )
    for (const name of ["sales", "holidays", "notes"]) {
      await visit(`data?name=${name}`)
      await tab.getByRole("heading", { name, level: 1 }).waitFor()
      await expect
        .poll(() => tab.locator("tbody td:first-child").allInnerTexts(), { timeout: hangMillis })
        .toEqual(["2026-03-14 09:00:00"])
    }
    await tab.locator("tbody a").click()
    await see("notes: 2026-03-14 09:00:00")
  })
}

const ids: Suite = (start) => {
  it("finds a job by its id, in whatever list it is", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(checks.add(both.ada))
    const id = await service.runPromise(checks.add(both.bao, { delay: "1 day" }))
    await visit("jobs?queue=checks&state=waiting")
    const find = async (text: string) => {
      await tab.getByLabel("Value").fill(text)
      await tab.keyboard.press("Enter")
    }
    await find("x".repeat(20_000))
    await see("No waiting job matches")
    await find(id)
    await see("No other waiting job matches")
    await photographer(tab)("job-by-id")
    await tab.getByRole("row", { name: /delayed$/, disabled: false }).click()
    await tab.getByRole("dialog").getByText("bao@example.org").first().waitFor()
  })

  it("lists the executions of an open key after Enter", async () => {
    const { see, service, tab, visit } = await start()
    const Order = Workflow.make("Order", { payload: { order: Schema.String }, idempotencyKey: ({ order }) => order })
    const OneByOne = WeftWorkflow.withScheduling(Order, () => ({ open: { key: "ada" } }))
    const starts = Effect.forEach(["first", "second"], (order) => OneByOne.execute({ order }, { discard: true }))
    await service.runPromise(Effect.provide(starts, WeftWorkflow.layer()))
    await visit("workflows?queue=workflow/runs/Order")
    for (const [text, expected] of [
      ["ada", "Order: key “ada”"],
      ["second", "Execution of Order"],
      ["bao", "No execution has the id or the idempotency key “bao”"]
    ] as const) {
      await tab.getByLabel("Idempotency key or id").fill(text)
      await tab.keyboard.press("Enter")
      await see(expected)
      await tab.keyboard.press("Escape")
      await tab.getByRole("dialog").waitFor({ state: "detached" })
    }
  })
}

export const search: Suite = (start) => [values, ids].forEach((suite) => suite(start))
