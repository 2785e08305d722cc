/** Lists, counts and questions tell the operator what a click will hit. */
import { Array, Effect, Schema } from "effect"
import type { Page as Tab } from "playwright-core"
import { describe, expect, it } from "vitest"
import { Coordination, DJobs, DQueue, DSet, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import { addDeadMails, chargesView, failItems, mails, quietly, startCharges, uploads } from "../incidents.ts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const question = (tab: Tab) => tab.getByRole("alertdialog").getByRole("paragraph").first().innerText()

const Letter = Schema.Struct({
  body: Schema.String,
  channel: Schema.String,
  recipient: Schema.Struct({ country: Schema.String, customerId: Schema.Int })
})
const letterTo = (customerId: number) => ({
  body: "Dear customer, your parcel is late. ".repeat(20),
  channel: "mail",
  recipient: { country: "NO", customerId }
})
const wrapped = new Error("The handler has given up. ".repeat(6), { cause: new Error("ECONNREFUSED") })

const rows: Suite = (start) => {
  it("a click on a child's row opens the child, and Remove then hits it", async () => {
    const { press, see, service, tab, visit } = await start()
    const digests = DJobs.make("digests", { value: Schema.String })
    const add = [mails.add("child", { id: "1" }), digests.add("parent", { id: "1", children: [mails.ref("1")] })]
    await service.runPromise(Tx.transact(Effect.all(add)))
    await visit("jobs?queue=digests&job=1")
    await tab.getByRole("row", { disabled: false }).getByRole("cell", { name: "child", exact: true }).click()
    await see("mails: job 1")
    await press("Remove")
    expect(await question(tab)).toBe("Remove the job “1” of mails permanently?\nValue: “child”")
    await press("Yes")
    await see("Removed the job “1” of mails.")
  })

  it("a list of jobs begins with what identifies a value, and with the root cause of an error", async () => {
    const { service, tab, visit } = await start()
    const letters = DJobs.make("letters", { value: Letter })
    const fail = quietly(Effect.flip(letters.process(() => Effect.fail(wrapped))))
    for (const id of [17, 18])
      await service.runPromise(Effect.andThen(letters.add(letterTo(id), { maxAttempts: 1 }), fail))
    await visit("jobs?queue=letters")
    await tab.getByRole("cell", { name: /^recipient.customerId: 18, / }).waitFor()
    await tab
      .getByRole("cell", { name: /^Error: ECONNREFUSED · Error: The handler/ })
      .nth(1)
      .waitFor()
    await photographer(tab)("identifying fields of jobs")
  })

  it("a dead letter's row and question have what tells it from the others, and its root cause", async () => {
    const { service, tab, visit } = await start()
    const letters = DQueue.make("letters", { value: Letter, maxDeliveries: 1 })
    const fail = quietly(Effect.flip(letters.process(() => Effect.fail(wrapped))))
    for (const id of [17, 18]) await service.runPromise(Effect.andThen(letters.offer(letterTo(id)), fail))
    await visit("data?name=letters&section=dead")
    const row = tab.getByRole("row", { name: "18" })
    await row.getByRole("button", { name: "Remove" }).click()
    expect(await question(tab)).toMatch(/^Remove “recipient.customerId: 18, .*\nLast error: “Error: ECONNREFUSED”$/)
    expect(await row.getByRole("cell").first().innerText()).toContain("18")
    expect(await row.locator(".error").innerText()).toMatch(/^Error: ECONNREFUSED/)
    await photographer(tab)("identifying fields of dead letters")
  })

  it("Clients counts a waiter apart from the holder, and its question tells namesakes apart", async () => {
    const { process, see, tab, visit } = await start()
    const [lock, permit] = [Lock.write("/exports"), Coordination.semaphore("bank", { permits: 1 }).take(1)]
    process("web").runFork(lock.withLock(permit.withLock(Effect.never)))
    await visit("locks")
    await see("bank")
    process("web").runFork(Effect.all([lock.withLock(Effect.never), permit.withLock(Effect.never)], { concurrency: 2 }))
    await visit("clients")
    await tab.getByRole("row", { name: "web administrator 2 0 0" }).waitFor()
    await tab.getByRole("row", { name: "web administrator 0 2 0" }).getByRole("button").click()
    expect(await question(tab)).toMatch(/Session “.+” holds 0 locks and 0 items/)
    await photographer(tab)("clients")
  })
}

const counts: Suite = (start) => {
  it("a question counts more than 1,000 matching jobs, also on a later page", async () => {
    const { follow, press, see, service, tab, visit } = await start()
    for (const some of Array.chunksOf(Array.range(1, 1_300), 500))
      await service.runPromise(mails.addMany(some.map((i) => ({ value: i <= 1_234 ? "digest" : "welcome" }))))
    await visit("jobs?queue=mails&value=digest")
    await press("Cancel all")
    expect(await question(tab)).toBe("Cancel 1,234 matching jobs of mails (waiting, value “digest”)?")
    await press("No")
    await follow("Next page")
    await see("First page")
    await press("Remove all")
    expect(await question(tab)).toContain("Remove 1,234 matching jobs")
  })

  it("a question counts neither schedules nor delays that it leaves alone", async () => {
    const { press, service, tab, visit } = await start()
    const scans = DQueue.make("scans", { value: Schema.String, redeliverAfter: () => "1 day" })
    await service.runPromise(
      Effect.all([
        mails.add("later", { delay: "1 day" }),
        mails.repeat("nightly", "1 day", "digest"),
        failItems(scans, ["a", "b"]),
        scans.offer("later", { delay: "1 day" })
      ])
    )
    await visit("jobs?queue=mails&state=planned")
    await press("Remove all")
    expect(await question(tab)).toBe("Remove 1 delayed job of mails permanently?")
    await visit("data?name=scans&section=delayed")
    await press("Retry all")
    expect(await question(tab)).toContain("End 2 backoffs of scans now?")
  })

  it("a question counts the executions of a key", async () => {
    const started = await start()
    const { fail } = await startCharges(started)
    for (const order of ["A-17", "A-18"]) await fail(order)
    await started.visit(`${chargesView}&key=ada`)
    await started.press("Interrupt all of this key")
    expect(await question(started.tab)).toBe("Undo and end 2 executions of Charge with the key “ada”?")
  })

  it("the tab above a search says how many of its jobs match", async () => {
    const { follow, see, service, visit } = await start()
    await service.runPromise(addDeadMails("ada", "adam", "bob"))
    await visit("jobs?queue=mails&value=ada")
    await see("dead 2 of 3")
    await follow("Show all")
    await see("3 dead jobs")
  })

  const names = Array.makeBy(51, (i) => `n${100 + i}`)
  const tags = DSet.make("tags", { value: Schema.String })
  it.each([
    [
      "data?name=uploads&section=dead",
      failItems(uploads, names),
      Effect.flatMap(uploads.deadLetters(), (all) => uploads.removeDeadLetters([all[50]!.stamp]))
    ],
    ["data?name=tags", Effect.forEach(names, (name) => tags.add(name)), tags.remove("n150")],
    ["jobs?queue=mails", Effect.forEach(names, (id) => mails.add(id, { id })), mails.remove("n150")]
  ] as const)("an emptied second page of %s does not say that the list is empty", async (view, fill, empty) => {
    const { follow, see, service, visit } = await start()
    await service.runPromise<unknown, unknown>(fill)
    await visit(view)
    await follow("Next page")
    await see("n150")
    await service.runPromise<unknown, unknown>(empty)
    await see("This page has no more rows")
    await follow("First page")
    await see("n100")
  })
}

export const subjects: Suite = (start) => {
  describe("rows", () => rows(start))
  describe("counts", () => counts(start))
}
