/** A bulk action changes no more than what was confirmed, and the page tells how it has ended. */
import { Array, Effect, Schedule, Schema } from "effect"
import type { Page as Tab } from "playwright-core"
import { expect, it } from "vitest"
import { DJobs, DQueue } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import {
  addDeadMails,
  chargesView,
  failItems,
  holdCalls,
  mails,
  quietly,
  type Started,
  startCharges
} from "../incidents.ts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const scans = DQueue.make("scans", { value: Schema.String, redeliverAfter: () => "1 day" })

interface Bulk {
  readonly tag: string
  readonly view: string
  readonly button: string
  readonly done: string
  /** Returns a function that adds one more thing for the button to change. */
  readonly prepare: (started: Started) => Promise<(name: string) => Promise<unknown>>
}

const failCharges: Bulk["prepare"] = async (started) => (await startCharges(started)).fail

const bulks: ReadonlyArray<Bulk> = [
  {
    tag: "Admin.changeJobs",
    view: "jobs?queue=mails&state=dead",
    button: "Remove all",
    done: "Removed 2 jobs.",
    prepare:
      async ({ service }) =>
      (id) =>
        service.runPromise(addDeadMails(id))
  },
  {
    tag: "Admin.retryDelayed",
    view: "data?name=scans&section=delayed",
    button: "Retry all",
    done: "Ended 2 backoffs.",
    prepare:
      async ({ service }) =>
      (name) =>
        service.runPromise(failItems(scans, [name]))
  },
  {
    tag: "Admin.resumeFailed",
    view: `${chargesView}&state=failed`,
    button: "Resume all failed",
    done: "Resumed 2 executions.",
    prepare: failCharges
  },
  {
    tag: "Admin.interruptKey",
    view: `${chargesView}&key=ada`,
    button: "Interrupt all of this key",
    done: "Interrupted 2 executions.",
    prepare: failCharges
  }
]

/** Shows the question about two things. */
const ask = async (started: Started, { button, prepare, view }: Bulk) => {
  const add = await prepare(started)
  for (const name of ["first", "second"]) await add(name)
  await started.visit(view)
  await started.press(button)
  return add
}

/** Loses each call of an RPC, or only its response. */
const lose = (tab: Tab, tag: string, what: "call" | "response") =>
  tab.route(/\/rpc\b/, async (route) => {
    if (!route.request().postData()!.includes(`"${tag}"`)) return route.fallback()
    if (what === "response") await route.fetch()
    await route.abort()
  })

const many = isFullScale ? 10_000 : 2_000

export const bulkActions: Suite = (start) => {
  it("the buttons wait for a search that is typed, and then name it", async () => {
    const { press, see, service, tab, visit } = await start()
    await service.runPromise(addDeadMails("ada", "bob"))
    await visit("jobs?queue=mails")
    await see("2 dead jobs")
    await tab.getByLabel("Value").fill("bob")
    expect(await tab.locator("button:disabled").allInnerTexts()).toEqual(["Retry all", "Remove all"])
    await press("Find")
    await press("Remove all")
    await see("Remove 1 matching job of mails (dead, value “bob”) permanently?")
    await press("Yes")
    await see("Removed 1 job.")
    expect(await service.runPromise(mails.list("dead"))).toMatchObject([{ id: "ada" }])
  })

  it("a workflow has no button for all its executions beside a typed or listed key", async () => {
    const started = await start()
    const { press, see, tab, visit } = started
    await (await startCharges(started)).fail("A-17")
    await visit(chargesView)
    await tab.getByLabel("Idempotency key").fill("ada")
    expect(await tab.locator("button:disabled").allInnerTexts()).toEqual(["Resume all failed"])
    await press("List by open key")
    await see("Interrupt all of this key")
    expect(await tab.getByText("Resume all failed").count()).toBe(0)
  })

  it.each(bulks)("$tag spares what has come after the question", async (bulk) => {
    const started = await start()
    const { press, see, tab } = started
    const add = await ask(started, bulk)
    await add("latecomer")
    await see("latecomer")
    await press("Yes")
    expect(await tab.locator(".notice span").innerText()).toContain(bulk.done)
  })

  it("Cancel all cancels a job that keeps failing while its question is open", async () => {
    const { press, see, service, tab, visit } = await start()
    const calls = DJobs.make("calls", { value: Schema.String, retry: Schedule.spaced("1 hour") })
    const failCall = quietly(Effect.ignore(calls.process(() => Effect.fail("busy"))))
    await service.runPromise(Effect.andThen(calls.add("hello", { id: "c1" }), failCall))
    await visit("jobs?queue=calls&state=failing")
    await press("Cancel all")
    await see("This includes those whose retry is under way")
    // A poll during the attempt would find the list empty.
    const polls = await holdCalls(tab, "Admin.jobs")
    await polls.isHeld
    await service.runPromise(Effect.andThen(calls.change("c1", { delay: 0 }), failCall))
    await press("Yes")
    await see("Cancelled 1 job.")
  })

  it.each(bulks.slice(0, 3))("$tag warns if a colleague has come first", async (bulk) => {
    const started = await start()
    const { press, tab } = started
    await ask(started, bulk)
    // The colleague sends the same request, just before this one.
    await tab.route(/\/rpc\b/, async (route) => {
      const body = route.request().postData()!
      if (body.includes(`"${bulk.tag}"`)) await route.fetch({ postData: body.replace('"bulkId":"', '"bulkId":"0') })
      await route.fallback()
    })
    await press("Yes")
    expect(await tab.locator(".notice span").innerText()).toContain("Nothing was changed")
  })

  it.each(bulks)("$tag tells its outcome after a lost response, and after a reload", async (bulk) => {
    const started = await start()
    const { press, see, tab } = started
    await ask(started, bulk)
    await lose(tab, bulk.tag, "response")
    await press("Yes")
    await see("The change may have been made")
    await see("finished, 2 changed.")
    await tab.reload()
    await see("finished, 2 changed.")
    await press("Dismiss")
    await tab.getByText("finished").waitFor({ state: "detached" })
  })

  it("the page says so if the server knows nothing of the action", async () => {
    const started = await start()
    await ask(started, bulks[0]!)
    await lose(started.tab, "Admin.changeJobs", "call")
    await started.press("Yes")
    await started.see("the server does not say whether it has finished")
  })

  it(`the removal of ${many} jobs shows that it is at work, and finishes after a reload`, async () => {
    const { press, see, service, tab, visit } = await start()
    for (const some of Array.chunksOf(Array.range(1, many), 500))
      await service.runPromise(mails.addMany(some.map((i) => ({ value: `mail ${i}` }))))
    await visit("jobs?queue=mails")
    // The test relays the request and cuts it, so that no response comes before the reload, however fast the store is.
    const cut = new AbortController()
    const mayArrive = Promise.withResolvers<void>()
    await tab.route(/\/rpc\b/, async (route) => {
      const request = route.request()
      if (!request.postData()!.includes("Admin.changeJobs")) return route.fallback()
      await mayArrive.promise
      const init = { method: "POST", headers: request.headers(), body: request.postData(), signal: cut.signal }
      await fetch(request.url(), init).catch(() => undefined)
    })
    await press("Remove all")
    await press("Yes")
    await see(/waiting jobs of mails: at work/)
    await photographer(tab)("bulk action at work")
    mayArrive.resolve()
    await service.runPromise(until(mails.counts, ({ waiting }) => waiting < many))
    cut.abort()
    await tab.reload()
    await see(`finished, ${many.toLocaleString("en")} changed.`)
    expect(await service.runPromise(mails.counts)).toMatchObject({ waiting: 0 })
  })
}
