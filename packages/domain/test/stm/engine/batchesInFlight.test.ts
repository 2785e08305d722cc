/**
 * When `GroupCommit` sends a batch while others are in flight, and what happens if one batch overtakes another. In
 * simulated time.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { describe, expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import { commitUnknown, overloaded, storeError, unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import type { Limits } from "../../../src/core/commits/Limits.ts"
import { Value } from "../../../src/core/values/Value.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import { joinable } from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { number, raw, toNumber } from "../support.ts"

type Service = Backend["Service"]
type Call = ReturnType<Service["commit"]>
type Body = (tx: TxView) => unknown

interface Setup {
  /** The latency or failure of the n-th call of `commit`, counted from 1. By default each way takes 100 ms. */
  readonly routes?: Record<number, (call: Call) => Call>
  readonly limits?: Partial<Limits>
  readonly capabilities?: Partial<Service["capabilities"]>
  readonly hasWriterLease?: () => boolean
  /** This many calls of `outcome` fail at first. */
  readonly failingOutcomes?: number
}

const withLatency = (there: number, back: number) => (call: Call) =>
  FarStore.send(() => call, { there: Effect.sleep(there), back: Effect.sleep(back) })
const failsWith = (error: StoreError.StoreError) => () => Effect.delay(Effect.fail(error), 200)
const lost = commitUnknown("The reply was lost.", { client: "", sequence: 0 })
const away = unavailable("The store is away.")
const corrupted = storeError(new StoreError.Corrupt({ message: "A cell is corrupted." }))

/** Opens a process whose reads have no latency. `calls` has the time and the size of each batch. */
const open = Effect.fnUntraced(function* (setup: Setup = {}) {
  const { capabilities, failingOutcomes = 0, hasWriterLease, limits, routes = {} } = setup
  let outcomes = 0
  const server = MemoryBackend.make({ limits })
  const far = FarStore.uncached(server, { there: Effect.void, back: Effect.void })
  const start = yield* Clock.currentTimeMillis
  const now = Effect.map(Clock.currentTimeMillis, (millis) => Math.round(millis - start))
  const calls: Array<readonly [millis: number, size: number]> = []
  const scope = yield* Effect.scope
  const process = yield* FarStore.openProcess({
    ...far,
    capabilities: { ...far.capabilities, ...capabilities },
    hasWriterLease,
    outcome: (id) => Effect.suspend(() => (outcomes++ < failingOutcomes ? Effect.fail(away) : far.outcome(id))),
    commit: (requests) =>
      Effect.flatMap(now, (millis) => {
        const route = routes[calls.push([millis, requests.length])] ?? withLatency(100, 100)
        return route(Effect.suspend(() => server.commit(requests)))
      })
  })
  /** Starts a transaction after some milliseconds. */
  const at = <A>(millis: number, body: (tx: TxView) => A) =>
    Effect.forkIn(Effect.delay(process.run(raw.run(body)), millis), scope)
  /** Runs transactions 10 ms apart, and returns their exits. */
  const inSteps = (bodies: ReadonlyArray<Body>) =>
    Effect.flatMap(
      Effect.forEach(bodies, (body, i) => at(10 * i, body)),
      (fibers) => Fiber.awaitAll(fibers)
    )
  /** Runs transactions in one iteration after some milliseconds, and returns their exits. */
  const inOneBatch = (millis: number, bodies: ReadonlyArray<Body>) =>
    Effect.delay(
      process.run(Effect.forEach(bodies, (body) => Effect.exit(raw.run(body)), { concurrency: "unbounded" })),
      millis
    )
  return { ...process, server, calls, now, at, inOneBatch, inSteps, times: () => calls.map(([millis]) => millis) }
})

const simulate = <A, E>(program: () => Generator<Effect.Effect<any, E, Scope.Scope>, A>) =>
  new Sim().run(Effect.orDie(Effect.scoped(Effect.gen(program))))

const one = number(1)
const set =
  (key: string, n = 1): Body =>
  (tx) =>
    tx.set(key, number(n))
const sets = (count: number) => Array.from({ length: count }, (_, i) => set(`key ${i}`))
const add: Body = (tx) => tx.add("a1", 1)
const append: Body = (tx) => tx.append("a", 0, "", one)
const take: Body = (tx) => tx.take("a", 1, "b", "!")
const copy =
  (from: string, to: string): Body =>
  (tx) =>
    tx.set(to, tx.get(from) ?? one)
const count =
  (to: string): Body =>
  (tx) =>
    tx.set(to, number(tx.range({ start: "a", end: "b" }).length))
const manyRanges: Body = (tx) => Array.from({ length: 70 }, (_, i) => tx.deleteRange(`r${100 + i}`, `r${100 + i}!`))

describe("a commit while a batch is in flight", () => {
  const timesOf = (bodies: ReadonlyArray<Body>, setup?: Setup) =>
    simulate(function* () {
      const { inSteps, times } = yield* open(setup)
      expect((yield* inSteps(bodies)).every(Exit.isSuccess)).toBe(true)
      return times()
    })

  it.each<readonly [string, Body, Body]>([
    ["sets of different keys", set("a1"), set("a2")],
    ["reads of the same key", copy("a1", "x"), copy("a1", "y")],
    ["reads of the same range", count("x"), count("y")],
    ["additions", add, add],
    ["appends", append, append],
    ["takes", take, take],
    ["an append and a take", append, take],
    ["an append and a set of an earlier key", append, set("a")],
    ["a take and a set of a key with another suffix", take, set("b1?")]
  ])("is sent immediately: %s", async (_, a, b) => {
    expect(await timesOf([a, b])).toEqual([0, 10])
    expect(await timesOf([b, a])).toEqual([0, 10])
  })

  it.each<readonly [string, Body, Body]>([
    ["sets of the same key", set("a1"), set("a1")],
    ["a set and a deletion", set("a1"), (tx) => tx.delete("a1")],
    ["a set and a deleted range", set("a1"), (tx) => tx.deleteRange("a", "b")],
    ["a deletion and an addition", (tx) => tx.delete("a1"), add],
    ["a set and a take from its range", set("a1"), take],
    ["a set and a take into its range", set("b1!"), take],
    ["a read and a take", copy("a1", "x"), take],
    ["an addition and a take", add, (tx) => tx.take("a", 1)],
    ["a read and a set", copy("a1", "x"), set("a1")],
    ["a read and an addition", copy("a1", "x"), add],
    ["a range and a set", count("x"), set("a1")],
    ["a range and an append", count("x"), append],
    ["very many ranges", manyRanges, set("r169")]
  ])("waits if the order matters: %s", async (_, a, b) => {
    expect(await timesOf([a, b])).toEqual([0, 200])
    expect(await timesOf([b, a])).toEqual([0, 200])
  })

  it("waits only for the batch that it depends on, and later commits share its batch", async () => {
    expect(await timesOf([set("a"), set("b"), set("a"), set("c")])).toEqual([0, 10, 200])
  })

  it("waits if 8 batches are in flight, or 4 on a store that syncs", async () => {
    expect(await timesOf(sets(9))).toEqual([0, 10, 20, 30, 40, 50, 60, 70, 200])
    expect(await timesOf(sets(12), { capabilities: { durability: "disk" } })).toEqual([0, 10, 20, 30, 200])
  })

  it("waits if the store has a writer lease", async () => {
    expect(await timesOf(sets(2), { hasWriterLease: () => true })).toEqual([0, 200])
  })

  it("waits if the batch in flight is very large", async () => {
    expect(await timesOf([(tx) => tx.set("a", new Value(new Uint8Array(2 ** 20))), set("b")])).toEqual([0, 200])
  })

  it("is sent immediately even if it has read at a version that another process committed", () =>
    simulate(function* () {
      const { at, server, times } = yield* open()
      const other = yield* FarStore.openProcess(server)
      yield* at(0, copy("a", "b"))
      yield* Effect.delay(other.run(raw.set("other", 1)), 5)
      yield* Fiber.join(yield* at(5, copy("c", "d")))
      expect(times()).toEqual([0, 10])
    }))
})

it.each([64, 2048])("%i callers that begin one after the other share few batches", (callers) =>
  simulate(function* () {
    const { calls, run } = yield* open()
    const caller = (i: number) => Effect.delay(Effect.repeat(raw.set(`key ${i}`, 1), { times: 4 }), i % 64)
    yield* run(
      Effect.all(
        Array.from({ length: callers }, (_, i) => caller(i)),
        { concurrency: "unbounded" }
      )
    )
    expect(calls.length).toBeLessThanOrEqual(8 + 5 * 3)
  })
)

describe("a batch that is overtaken by the next one", () => {
  it("takes effect, and the overtaking batch's caller returns only afterwards", () =>
    simulate(function* () {
      const { at, now, stats } = yield* open({ routes: { 1: withLatency(300, 100) } })
      yield* at(0, set("a"))
      yield* Fiber.join(yield* at(10, set("b")))
      expect([yield* now, stats.commits, stats.attempts]).toEqual([400, 2, 2])
    }))

  it("takes effect once if its reply is lost, and no new batch is sent until it is resolved", () =>
    simulate(function* () {
      const losesReply = (call: Call) => Effect.andThen(withLatency(1, 14)(call), Effect.fail(lost))
      const { inSteps, run, times } = yield* open({ routes: { 1: losesReply } })
      expect((yield* inSteps([add, add, add])).every(Exit.isSuccess)).toBe(true)
      expect(times()).toEqual([0, 10, 17, 217])
      expect(yield* run(raw.run((tx) => tx.counter("a1")))).toBe(3)
    }))

  it("needs no retry, because later batches stay within the store's limit outcomesPerClient", () =>
    simulate(function* () {
      const { inSteps, stats } = yield* open({ limits: { outcomesPerClient: 4 }, routes: { 1: withLatency(300, 100) } })
      yield* inSteps(sets(6))
      expect([stats.commits, stats.attempts]).toEqual([6, 6])
    }))

  it("is sent again commit by commit if the store refuses it as a whole", () =>
    simulate(function* () {
      const { at, inOneBatch, calls, run } = yield* open({
        routes: { 2: failsWith(corrupted), 5: failsWith(corrupted) }
      })
      const increment: Body = (tx) => tx.set("n", number(toNumber(tx.get("n")) + 1))
      yield* run(raw.get("n"))
      yield* at(0, set("a"))
      yield* at(20, set("b"))
      const exits = yield* inOneBatch(10, [increment, set("bad"), increment])
      expect(exits.map(Exit.isFailure)).toEqual([false, true, false])
      expect(calls).toEqual([
        [0, 1],
        [10, 3],
        [20, 1],
        [210, 1],
        [410, 1],
        [610, 1]
      ])
    }))

  it("runs again, and takes effect once, if it is lost in a failover", () =>
    simulate(function* () {
      const { at, run, server } = yield* open({ routes: { 1: failsWith(lost) }, failingOutcomes: 3 })
      const fibers = [yield* at(0, add), yield* at(10, add)]
      yield* Effect.delay(server.raiseEpoch!(0), 150)
      yield* Fiber.joinAll(fibers)
      expect(yield* run(raw.run((tx) => tx.counter("a1")))).toBe(2)
    }))

  it("does not cause the overtaking batch to be applied twice after the store has evicted their client", () =>
    simulate(function* () {
      const losesReply = (call: Call) => Effect.andThen(withLatency(1, 1000)(call), Effect.fail(lost))
      const routes = { 1: failsWith(corrupted), 2: losesReply }
      const { at, inOneBatch, run, server } = yield* open({ limits: { clients: 1 }, routes })
      const other = yield* FarStore.openProcess(server)
      const added = yield* at(10, add)
      yield* Effect.forkChild(Effect.delay(other.run(raw.set("other", 1)), 50))
      yield* inOneBatch(0, sets(2))
      yield* Fiber.await(added)
      expect(yield* run(raw.run((tx) => tx.counter("a1")))).toBe(1)
    }))

  it("fails with CommitUnknown when the store closes, while the overtaking batch succeeds", () =>
    simulate(function* () {
      const { at, engine } = yield* open({ routes: { 1: () => Effect.never } })
      const fibers = [yield* at(0, set("a")), yield* at(10, set("b"))]
      yield* Effect.delay(engine.close, 300)
      expect((yield* Effect.flip(Fiber.join(fibers[0]!))).reason._tag).toBe("CommitUnknown")
      yield* Fiber.join(fibers[1]!)
    }))

  it("counts for speculative reads as a change after the version of the overtaking batch", () =>
    simulate(function* () {
      const { at, engine } = yield* open({ routes: { 1: withLatency(300, 100) } })
      const { speculativeReads } = engine.groupCommit!
      yield* at(0, set("a"))
      yield* Fiber.join(yield* at(10, set("z")))
      expect(speculativeReads.mayHaveChanged({ start: "a", end: "b" }, 1, -1)).toBe(true)
      expect(speculativeReads.positionAt(1)).toBe(-1)
      expect(engine.lastVersion).toBe(2)
    }))
})

describe("joinable commits of one batch", () => {
  const job =
    (key: string, more: Body = () => {}): Body =>
    (tx) => {
      tx.get("schema")
      tx.set(key, one)
      tx.add("count", 1)
      tx.take("idle", 1)
      more(tx)
    }
  const jobs = [job("j1"), job("j2"), job("j3")]
  const state = raw.run((tx) => ({
    count: tx.counter("count"),
    keys: tx.range({ start: "i", end: "k" }).map(({ key }) => key)
  }))
  /** The first call of `commit` stores four idle workers. Then the bodies run together. */
  const runAll = Effect.fnUntraced(function* (bodies: ReadonlyArray<Body>, setup?: Setup, mayJoin?: false) {
    const process = yield* open(setup)
    yield* process.run(raw.run((tx) => [1, 2, 3, 4].map((i) => tx.set(`idle${i}`, one))))
    yield* process.run(state)
    const exits = yield* process.run(
      Effect.forEach(bodies, (body) => Effect.exit(mayJoin === false ? raw.run(body) : joinable(raw.run(body))), {
        concurrency: "unbounded"
      })
    )
    const sizes = process.calls.slice(1).map(([, size]) => size)
    const stored = yield* (yield* FarStore.openProcess(process.server)).run(state)
    expect(yield* process.run(state)).toEqual(stored)
    return { ...stored, sizes, succeeded: exits.map(Exit.isSuccess) }
  })
  const all = { count: 3, keys: ["idle4", "j1", "j2", "j3"], succeeded: [true, true, true] }

  it("are one request, with the effects of all", () =>
    simulate(function* () {
      expect(yield* runAll(jobs)).toEqual({ ...all, sizes: [1] })
      expect(yield* runAll(jobs, {}, false)).toEqual({ ...all, sizes: [3] })
    }))

  it.each<[string, Body]>([
    ["reads another key", (tx) => tx.get("other")],
    ["reads a range", (tx) => tx.range({ start: "x", end: "y" })],
    ["appends", (tx) => tx.append("x", 0, "", one)],
    ["takes twice", (tx) => tx.take("x", 1)]
  ])("stay apart if one %s", (_, more) =>
    simulate(function* () {
      const bodies = [job("j1"), job("j2", more), job("j3")]
      const { sizes, ...rest } = yield* runAll(bodies)
      expect(rest).toEqual(all)
      expect(sizes.reduce((a, b) => a + b)).toBe(3)
    })
  )

  it("stay apart if a transaction has read the state between them", () =>
    simulate(function* () {
      const process = yield* open()
      const start = <A>(run: Effect.Effect<A, unknown, any>) =>
        Effect.forkChild(process.run(run), { startImmediately: true })
      const adds = (...keys: Array<string>) => Effect.forEach(keys, (key) => start(joinable(raw.run(set(key)))))
      yield* Fiber.joinAll(yield* adds("j1", "j2", "j3"))
      const first = yield* adds("j4")
      yield* start(Tx.transact(Effect.andThen(raw.run(copy("j4", "copy")), Effect.never)))
      yield* Fiber.joinAll([...first, ...(yield* adds("j5"))])
      yield* Fiber.joinAll(yield* adds("j6", "j7"))
      expect(process.calls.slice(-2).map(([, size]) => size)).toEqual([2, 1])
    }))

  it("take effect once if the reply is lost", () =>
    simulate(function* () {
      const routes = { 2: (call: Call) => Effect.andThen(call, failsWith(lost)()) }
      expect(yield* runAll(jobs, { routes })).toEqual({ ...all, sizes: [1, 1] })
    }))

  it("run again apart if the store refuses their batch", () =>
    simulate(function* () {
      expect(yield* runAll(jobs, { routes: { 2: failsWith(corrupted) } })).toEqual({ ...all, sizes: [1, 3] })
    }))

  it("don't fail with one that the store refuses", () =>
    simulate(function* () {
      const overflows = job("j2", (tx) => tx.add("full", Number.MAX_SAFE_INTEGER))
      const fills = job("j1", (tx) => tx.add("full", 1))
      const { keys, succeeded } = yield* runAll([fills, overflows, job("j3")])
      expect(succeeded).toEqual([true, false, true])
      expect(keys).toEqual(["idle3", "idle4", "j1", "j3"])
    }))
})

describe("on a server", () => {
  const capabilities = { maxQueueMillis: 500 }

  it("the commits in flight never exceed the maximum size of one batch", () =>
    simulate(function* () {
      const { at, inOneBatch, times } = yield* open({ capabilities })
      yield* at(0, set("a"))
      yield* inOneBatch(10, sets(16))
      expect(times()[1]).toBe(200)
    }))

  it("the next batch backs off after the server has refused a batch as overloaded", () =>
    simulate(function* () {
      const busy = overloaded("Busy.", { limit: "maxQueueTime", max: 500 })
      const { inSteps, times } = yield* open({ capabilities, routes: { 1: failsWith(busy) } })
      yield* inSteps([set("a"), set("a")])
      expect(times()).toEqual([0, 250])
    }))
})
