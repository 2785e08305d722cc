/**
 * `live.mutate` against two real servers: a browser client's queued mutations (edits) take effect once and in order.
 * The progress is the server's record of which mutations have ended, and the client subscribes to it as a live query.
 * Each edit appends a letter to the stored string `log`. `browser/atoms.test.ts` tests a change of the logged-in user.
 */
import { Clock, Effect, Equal, Exit, Fiber, Latch, Redacted, Schema, type Scope, Stream } from "effect"
import { expect, it } from "vitest"
import { Backup, DMap, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { unavailable } from "@weft/domain/internal/errors"
import * as FarStore from "@weft/domain/test/FarStore"
import { until } from "@weft/domain/test/until"
import { withoutReports } from "@weft/domain/test/withoutReports"
import type * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { maxSentMutations, maxWaitingMutations, mutationExpiryMillis } from "../../src/protocol/live/mutations.ts"
import { permissions } from "../../src/Permissions.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { run } from "../support/served.ts"
import { world } from "./world.ts"

class Refused extends Schema.TaggedError<Refused>()("Refused", {}) {}

const texts = DMap.make("texts", { key: Schema.String, value: Schema.String })
const stored = Effect.map(texts.get("log"), (found) => (found._tag === "Some" ? found.value : ""))
const append = (letter: string) =>
  Effect.flatMap(stored, (log) => Effect.as(texts.set("log", log + letter), log.length))

/** Makes a server function that runs `first`, appends its letter to the log, and returns the letter's position. */
const appending = <R>(name: string, first: Effect.Effect<unknown, any, R>, timeout?: number) =>
  ServerFunction.make(name, {
    payload: { letter: Schema.String },
    success: Schema.Int,
    error: Refused,
    timeout,
    run: ({ letter }) => Effect.andThen(first, append(letter))
  })

const functions = {
  one: appending("one", Effect.void),
  other: appending("other", Effect.void),
  refused: appending("refused", Effect.fail(new Refused())),
  faulty: appending("faulty", Effect.fail(unavailable("A bug", { code: "ServerFault" }))),
  interrupted: appending("interrupted", Effect.interrupt),
  hung: appending("hung", Effect.never, 10),
  whenOpen: appending("whenOpen", Effect.flatMap(texts.has("open"), Tx.check))
}
let runs = 0
const countRun = Effect.sync(() => runs++)
const api = {
  ...functions,
  texts,
  log: ServerQuery.make("log", { payload: {}, success: Schema.String, run: () => Effect.tap(stored, countRun) })
}
const remote = Collections.remote(api)
const log = remote.log.with({})
const hour = 3_600_000
const upTo = (length: number) => Array.from({ length }, (_, i) => i)

const start = Effect.fnUntraced(function* (servers: Parameters<typeof world>[1] = {}, options: Client.Options = {}) {
  const real = yield* Clock.Clock
  const skipped = { servers: 0, page: 0 }
  const clockOf = (side: keyof typeof skipped): Clock.Clock =>
    Object.assign(Object.create(real), {
      currentTimeMillisUnsafe: () => real.currentTimeMillisUnsafe() + skipped[side]
    })
  const { client, holdEnds, local } = yield* Effect.provideService(
    withoutReports(world(api, servers)),
    Clock.Clock,
    clockOf("servers")
  )
  yield* local(permissions.set("ada", { functions: ["log", "one"] }))
  const page = yield* Effect.provideService(client(options), Clock.Clock, clockOf("page"))
  const { live, use, valueOf } = page
  live.subscribe(log)
  yield* until(() => valueOf(log) === "")

  /** What the client has shown: the real log, and then the letters of its pending mutations. */
  const shown: Array<string> = []
  const pending = new Set<{ readonly letter: string }>()
  const render = () => {
    const text = (valueOf(log) ?? "(old)") + Array.from(pending, ({ letter }) => letter).join("")
    if (text !== (shown.at(-1) ?? "")) shown.push(text)
  }
  live.onSnapshot(render)
  const calls: Array<Fiber.Fiber<unknown>> = []
  const edit = (name: keyof typeof functions, letter: string, idempotencyKey?: string) => {
    const payload = { letter }
    pending.add(payload)
    render()
    const call = live.mutate(use(remote[name](payload, { idempotencyKey })), () => pending.delete(payload))
    const fiber = Effect.runFork(
      Effect.catch(call, (error) => Effect.succeed(("reason" in error ? error.reason : error)._tag))
    )
    calls.push(fiber)
    return fiber
  }
  return {
    ...page,
    client,
    edit,
    holdEnds,
    local,
    shown,
    skipped,
    outcomes: Effect.suspend(() => Effect.forEach(calls, Fiber.join)),
    untilStored: (text: string) => until(local(stored), (now) => now === text),
    goOffline: Effect.andThen(
      page.disconnect,
      until(() => live.snapshot().connection !== "connected")
    )
  }
})

const test = (name: string, body: () => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => run(Effect.gen(body)))

test("edits of several functions outlast the timeout offline, and take effect in order", function* () {
  const { edit, failOver, goOffline, outcomes, shown, use } = yield* start({}, { timeout: 200 })
  yield* goOffline
  for (const i of upTo(4)) edit(i % 2 === 0 ? "one" : "other", String(i))
  expect(yield* Effect.flip(use(remote.one({ letter: "x" })))).toMatchObject({ reason: { _tag: "Unavailable" } })
  yield* failOver
  expect(yield* outcomes).toEqual(upTo(4))
  expect(shown).toEqual(["0", "01", "012", "0123"])
})

test("a function that interrupts itself, or hangs until its timeout, blocks no later edit", function* () {
  const { edit, shown } = yield* start()
  const [interrupted, hung, later] = [edit("interrupted", "x"), edit("hung", "y"), edit("one", "a")]
  expect(yield* Effect.catchDefect(Fiber.join(interrupted), Effect.succeed)).toMatchObject({ _tag: "ServerDefect" })
  expect(yield* Effect.forEach([hung, later], Fiber.join)).toEqual(["TransactionTimeout", 0])
  expect(shown.at(-1)).toBe("a")
})

test("edits whose responses are lost are shown once, and get their outcomes after a failover", function* () {
  const { edit, failOver, link, outcomes, shown, untilStored } = yield* start()
  link.losesResponses = true
  edit("one", "a")
  edit("refused", "x")
  edit("other", "b")
  yield* Effect.andThen(untilStored("ab"), failOver)
  expect(yield* outcomes).toEqual([0, "Refused", 1])
  expect(shown).toEqual(["a", "ax", "axb", "ab"])
})

test("edits are retried during an overload, and keep their order", function* () {
  const { edit, outcomes } = yield* start({ maxCalls: 6, viewOf: (store) => FarStore.remote(store) })
  for (const i of upTo(20)) edit(i % 2 === 0 ? "one" : "other", "a")
  expect(yield* outcomes).toEqual(upTo(20))
})

test("no edit overtakes an earlier one whose read from the store has failed", function* () {
  let failures = 0
  const viewOf = (store: Backend["Service"]): Backend["Service"] => ({
    ...FarStore.uncached(store),
    read: (request) =>
      request.keys.some((key) => key.includes("open")) && failures++ < 3
        ? Effect.fail(unavailable("Down"))
        : store.read(request)
  })
  const { edit, local, outcomes } = yield* start({ viewOf })
  yield* local(texts.set("open", ""))
  for (const name of ["whenOpen", "refused", "one"] as const) edit(name, "a")
  expect(yield* outcomes).toEqual([0, "Refused", 1])
})

test("a burst of edits shares commits, and a single edit costs one commit", function* () {
  let commits = 0
  const viewOf = (store: Backend["Service"]): Backend["Service"] => ({
    ...FarStore.uncached(store),
    read: store.read,
    commit: (requests) => {
      if (requests.some(({ writes }) => writes.length > 0)) commits++
      return Effect.andThen(Effect.replicateEffect(Effect.yieldNow, 100), store.commit(requests))
    }
  })
  const { edit, outcomes } = yield* start({ viewOf })
  yield* Fiber.join(edit("one", "a"))
  commits = 0
  yield* Fiber.join(edit("one", "a"))
  expect(commits).toBe(1)
  for (const _ of upTo(2 * maxSentMutations)) edit("one", "a")
  expect(yield* outcomes).toEqual(upTo(2 * maxSentMutations + 2))
  expect(commits).toBeLessThan(maxSentMutations / 2)
})

test("clients that edit still share the runs of their query", function* () {
  const { client } = yield* start()
  const pages = [yield* client(), yield* client(), yield* client()]
  for (const { follow } of pages) yield* follow(log)
  runs = 0
  for (const { live, use } of pages) yield* live.mutate(use(remote.one({ letter: "a" })))
  yield* until(() => pages.every(({ valueOf }) => valueOf(log) === "aaa"))
  expect(runs).toBe(3)
})

test("an edit that fails without a stored outcome blocks no other edit", function* () {
  const { edit, outcomes } = yield* start()
  for (const name of ["one", "faulty", "other"] as const) edit(name, "a")
  expect(yield* outcomes).toEqual([0, "Unavailable", 1])
})

test("a denied edit blocks no other, and following the progress needs no permission", function* () {
  const token = Redacted.make("a")
  const { edit, outcomes, shown } = yield* start({ users: { ada: token } }, { token })
  for (const name of ["other", "one", "other", "one"] as const) edit(name, "a")
  expect(yield* outcomes).toEqual(["Denied", 0, "Denied", 1])
  expect(shown.join()).not.toContain("old")
})

test("an edit that waits for data is overtaken, stays shown, and takes effect once after a failover", function* () {
  const { edit, failOver, local, outcomes, shown } = yield* start()
  edit("whenOpen", "w")
  yield* Fiber.join(edit("one", "a"))
  yield* failOver
  yield* Fiber.join(edit("one", "b"))
  yield* local(texts.set("open", ""))
  expect(yield* outcomes).toEqual([2, 0, 1])
  expect(shown).toEqual(["w", "wa", "aw", "awb", "abw"])
})

test("edits that wait for data have a limit of their own, so other edits still run", function* () {
  const { edit } = yield* start()
  for (const _ of upTo(maxWaitingMutations)) edit("whenOpen", "w")
  expect(yield* Fiber.join(edit("whenOpen", "w"))).toBe("LimitExceeded")
  expect(yield* Fiber.join(edit("one", "a"))).toBe(0)
})

test("edits beyond maxPendingMutations fail, and an edit stays queued if its caller is interrupted", function* () {
  const { edit, failOver, goOffline, untilStored } = yield* start({}, { maxPendingMutations: 2 })
  yield* goOffline
  yield* Fiber.interrupt(edit("one", "a"))
  const second = edit("one", "b")
  expect(yield* Fiber.join(edit("one", "x"))).toBe("Overloaded")
  yield* Effect.andThen(failOver, Fiber.join(second))
  edit("one", "c")
  yield* untilStored("abc")
})

for (const [millis, outcome] of [
  [mutationExpiryMillis - hour, 0],
  [mutationExpiryMillis + 3 * hour, "CommitUnknown"]
] as const)
  test(`after ${millis / hour} hours offline, a sent edit gives ${outcome}, and an unsent edit runs`, function* () {
    const { edit, failOver, goOffline, link, outcomes, shown, skipped, untilStored } = yield* start()
    link.losesResponses = true
    edit("one", "a")
    yield* Effect.andThen(untilStored("a"), goOffline)
    edit("other", "b")
    skipped.page = skipped.servers = millis
    yield* failOver
    expect(yield* outcomes).toEqual([outcome, 1])
    expect(shown).toEqual(["a", "ab"])
  })

test("after a restore rolls back the progress, a client resends its unacknowledged edits", function* () {
  const { edit, failOver, goOffline, link, local, outcomes, shown, untilStored } = yield* start()
  yield* Fiber.join(edit("one", "a"))
  const backup = yield* local(Stream.runCollect(Backup.stream()))
  yield* Fiber.join(edit("one", "x"))
  link.losesResponses = true
  edit("one", "b")
  yield* Effect.andThen(untilStored("axb"), goOffline)
  edit("other", "c")
  yield* Effect.andThen(local(Backup.restore(Stream.fromIterable(backup), { replace: true })), failOver)
  expect(yield* outcomes).toEqual([0, 1, 1, 2])
  expect(shown).toEqual(["a", "ax", "axb", "axbc", "abc"])
})

test("a client whose clock is ahead loses no edit, even if it misses the first refusal", function* () {
  const { edit, failOver, link, outcomes, skipped } = yield* start()
  skipped.page = 2 * hour
  link.losesResponses = true
  edit("one", "a")
  edit("other", "b")
  yield* failOver
  expect(yield* outcomes).toEqual([0, 1])
})

test("after a failover, no result is shown until the progress has been read, so no edit shows twice", function* () {
  const mayRespond = Latch.makeUnsafe(true)
  // The second server is slow to read outcomes and the progress.
  const viewOf = (store: Backend["Service"], server: number): Backend["Service"] => ({
    ...FarStore.uncached(store),
    read: (request) =>
      server === 1 && request.keys.some((key) => /weft\.(calls|pipelines)/.test(key))
        ? mayRespond.whenOpen(store.read(request))
        : store.read(request)
  })
  const { client, edit, failOver, goOffline, holdEnds, link, live, outcomes, shown, untilStored } = yield* start({
    viewOf
  })
  link.losesResponses = true
  edit("one", "a")
  yield* Effect.andThen(untilStored("a"), goOffline)
  // Another subscriber makes the second server have the query's result already.
  const other = yield* client()
  yield* Effect.andThen(other.failOver, other.follow(log))
  yield* Effect.all([mayRespond.close, failOver, failOver])
  yield* until(Effect.map(holdEnds.release, () => live.snapshot().connection === "connected"))
  yield* Effect.andThen(mayRespond.open, outcomes)
  expect(shown).toEqual(["a"])
})

test("a slow query shows no result from before an edit that has ended", function* () {
  const [mayEnd, begun] = [Latch.makeUnsafe(true), new Array<string>()]
  const pause = (text: string) =>
    Effect.andThen(
      Effect.sync(() => begun.push(text)),
      mayEnd.await
    )
  const slow = ServerQuery.make("slow", { payload: {}, success: Schema.String, run: () => Effect.tap(stored, pause) })
  const { client, holdEnds, local } = yield* world({ ...api, slow })
  const { follow, live, use, valueOf } = yield* client()
  const query = Collections.remote({ slow }).slow.with({})
  yield* Effect.all([follow(query), mayEnd.close, holdEnds.open, local(append("z")), until(() => begun.includes("z"))])
  const seen = new Set<unknown>()
  live.onSnapshot((snapshot) => seen.add(snapshot.latest(query)))
  yield* live.mutate(use(remote.one({ letter: "a" })))
  yield* Effect.andThen(
    mayEnd.release,
    until(() => begun.includes("za"))
  )
  // This call returns after a frame.
  yield* use(remote.texts.set("other", ""))
  yield* Effect.andThen(
    mayEnd.open,
    until(() => valueOf(query) === "za")
  )
  expect([...seen]).toEqual([Exit.succeed(""), Exit.succeed("za")])
})

test("if the server refuses the progress query, results still arrive, but count as stale", function* () {
  const { edit, live, local, shown } = yield* start({ maxCalls: 2 })
  edit("one", "a")
  yield* local(append("z"))
  yield* until(() => shown.at(-1) === "(old)a" && Equal.equals(live.snapshot().latest(log), Exit.succeed("z")))
})

test("edits with a repeated idempotency key, and a map's `remove`, also take effect in order", function* () {
  const { edit, live, outcomes, use } = yield* start()
  edit("one", "a", "key")
  edit("one", "a", "key")
  const removal = Effect.runFork(live.mutate(use(remote.texts.remove("log"))))
  edit("one", "b")
  expect(yield* outcomes).toEqual([0, 0, 0])
  yield* Fiber.join(removal)
})
