/** A process that only reads a queue, a tuple space or a job queue recovers the work of dead consumers. */
import { Effect, Fiber, Logger, Option, Schema, Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DPriorityQueue, DQueue, Lock, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { sessionOps } from "@weft/domain/internal"
import * as Sessions from "@weft/domain/internal/Sessions"
import { denied } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Sim from "@weft/domain/testing/Sim"
import { Operation } from "@weft/domain/unstable"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

const value = Schema.Int
const tuple = Schema.Tuple([Schema.Int])
const queue = DQueue.make("queue", { value })
const slowQueue = DQueue.make("slow", { value, redeliverAfter: "1 day" })
const lastQueue = DPriorityQueue.make("last", { value, maxDeliveries: 1 })
const fullQueue = DQueue.make("full", { value, capacity: 1, timeToLive: "5 seconds" })
const space = StoreTupleSpace.make("space", { tuple })
const lastSpace = StoreTupleSpace.make("lastSpace", { tuple, maxDeliveries: 1 })
const copies = StoreTupleSpace.make("copies", { tuple })
const jobs = DJobs.make("jobs", { value })
const parents = DJobs.make("parents", { value })

const hang = () => Effect.never
const itemIn = (h: DQueue.DQueue<number>): Step => Effect.andThen(h.offer(1), h.process(hang))
const tupleIn = (h: typeof space): Step => Effect.andThen(h.out([1]), h.process([any], hang))
const job: Step = Effect.andThen(jobs.add(1, { id: "a", group: "g", maxAttempts: 1 }), jobs.process(hang))
const isAny = (found: number | { readonly length: number }) => (typeof found === "number" ? found : found.length) > 0

/** What a consumer holds when it dies, and a read that says whether that was recovered. */
const looks: Record<string, readonly [consume: Step, look: Step<boolean>]> = {
  size: [itemIn(queue), Effect.map(queue.size, isAny)],
  peek: [itemIn(queue), Effect.map(queue.peek, Option.isSome)],
  delayed: [itemIn(slowQueue), Effect.map(slowQueue.delayed(), isAny)],
  "dead letters of a queue": [itemIn(lastQueue), Effect.map(lastQueue.deadLetters(), isAny)],
  count: [tupleIn(space), Effect.map(space.count([any]), isAny)],
  "a read that does not wait": [
    tupleIn(space),
    Tx.transact(Tx.orElse(Effect.as(space.read([any]), true), () => Effect.succeed(false)))
  ],
  readAll: [tupleIn(space), Effect.map(space.readAll([1]), isAny)],
  readIfPresent: [tupleIn(space), Effect.map(space.readIfPresent([any]), Option.isSome)],
  "dead letters of a space": [tupleIn(lastSpace), Effect.map(lastSpace.deadLetters(), isAny)],
  "counts of jobs": [job, Effect.map(jobs.counts, ({ dead }) => dead > 0)],
  "counts of a group": [job, Effect.map(jobs.group("g").counts, ({ active }) => active === 0)],
  "get of a job": [
    job,
    Effect.map(
      jobs.get("a"),
      Option.exists(({ state }) => state === "dead")
    )
  ],
  "list of jobs": [job, Effect.map(jobs.list("dead"), isAny)],
  "failures of a job": [job, Effect.map(jobs.failures("a"), isAny)]
}

const threeLeases = "30 seconds"

const makeWorld = (sim: Sim.Sim) => {
  const server = MemoryBackend.make()
  const logs: Array<unknown> = []
  const open = Effect.fnUntraced(function* (connect = FarStore.remote, backend: Backend["Service"] = server) {
    const state = { calls: 0, isDead: false }
    const there = Effect.suspend(() => {
      state.calls++
      return state.isDead ? Effect.never : Effect.sleep(1)
    })
    const { run } = yield* FarStore.openProcess(connect(backend, { there }), { reportInterval: 0 })
    /** Returns how many calls this process makes during a step. */
    const callsIn = Effect.fnUntraced(function* (step: Step) {
      const before = state.calls
      yield* run(step)
      return state.calls - before
    })
    return { state, run, callsIn }
  })
  /** Runs a step in a process that then dies. */
  const dieIn = Effect.fnUntraced(function* (step: Step) {
    const { run, state } = yield* Effect.provide(Scope.provide(open(), Scope.makeUnsafe()), Logger.layer([]))
    yield* Effect.forkDetach(Effect.provide(run(step), Logger.layer([])))
    yield* Effect.sleep(500)
    state.isDead = true
  })
  return { server, sim, logs, open, dieIn }
}

const inWorld = (test: (world: ReturnType<typeof makeWorld>) => Effect.fn.Return<void, unknown, Scope.Scope>) => {
  const sim = Sim.make({ idleIterations: 1 })
  const world = makeWorld(sim)
  const logger = Logger.make(({ message }) => world.logs.push(message))
  return sim.run(Effect.provide(Effect.scoped(Effect.gen(() => test(world))), Logger.layer([logger])))
}

const endsInTime = (fiber: Fiber.Fiber<unknown, unknown>) => Effect.timeout(Fiber.join(fiber), threeLeases)

describe.each(Object.entries(looks))("%s", (_, [consume, look]) => {
  it.each([
    ["alone", look],
    ["in a transaction", Tx.transact(look)]
  ])("shows the work three leases after one look %s", (_, first) =>
    inWorld(function* ({ dieIn, open }) {
      yield* dieIn(consume)
      const { run } = yield* open()
      expect([yield* run(first), yield* Effect.delay(run(look), threeLeases)]).toEqual([false, true])
    })
  )
})

describe("a wait ends although its consumer comes and dies an hour after it has begun", () => {
  const deadLetter = Effect.map(lastQueue.deadLetters(), isAny)
  const later = { id: "a", maxAttempts: 1, delay: "1 hour" } as const
  const flow = Effect.andThen(jobs.add(1, later), parents.add(1, { id: "p", children: [jobs.ref("a")] }))
  // The parent is dead once the cancelled run of its child has ended.
  const cancelledRun = jobs.process(() =>
    Effect.uninterruptible(Effect.andThen(jobs.cancel("a"), Effect.sleep("1 minute")))
  )

  it.each<readonly [string, prepare: Step, wait: Step, consume: Step]>([
    ["Tx.retry", Effect.void, Tx.transact(Effect.flatMap(deadLetter, Tx.check)), itemIn(lastQueue)],
    ["a live query", Effect.void, Stream.runHead(Stream.filter(Tx.live(deadLetter), Boolean)), itemIn(lastQueue)],
    ["awaitResult", jobs.add(1, later), Effect.flip(jobs.awaitResult("a")), jobs.process(hang)],
    ["awaitResult of a parent", flow, Effect.flip(parents.awaitResult("p")), cancelledRun]
  ])("%s", (_, prepare, wait, consume) =>
    inWorld(function* ({ dieIn, open }) {
      const { callsIn, run } = yield* open()
      yield* run(prepare)
      const waiting = yield* Effect.forkScoped(run(wait))
      yield* Effect.sleep("1 minute")
      expect(yield* callsIn(Effect.sleep("1 hour"))).toBe(0)
      yield* dieIn(consume)
      yield* endsInTime(waiting)
    })
  )
})

it.each<readonly [string, consume: Step, wait: Step]>([
  ["read", tupleIn(space), space.read([any])],
  ["read in a transaction", tupleIn(space), Tx.transact(space.read([any]))],
  ["take in a transaction", tupleIn(space), Tx.transact(space.take([any]))],
  [
    "a loop of copyCollect",
    tupleIn(space),
    Effect.repeat(Effect.delay(space.copyCollect([any], copies), 5_000), { until: isAny })
  ],
  ["a loop of isFull", itemIn(fullQueue), Effect.repeat(Effect.delay(fullQueue.isFull, 2_000), { while: Boolean })],
  ["awaitResult", job, Effect.flip(jobs.awaitResult("a"))]
])("%s ends if its consumer has died before", (_, consume, wait) =>
  inWorld(function* ({ dieIn, open }) {
    yield* dieIn(consume)
    const { run } = yield* open()
    yield* endsInTime(yield* Effect.forkScoped(run(wait)))
  })
)

it("a read is not misled by its read cache, although the consumer has changed nothing that it returns", () =>
  inWorld(function* ({ dieIn, open }) {
    const { run } = yield* open()
    yield* run(Effect.andThen(lastQueue.offer(1), Effect.repeat(lastQueue.deadLetters(), { times: 2 })))
    yield* dieIn(lastQueue.process(hang))
    yield* run(lastQueue.deadLetters())
    expect(yield* Effect.delay(run(lastQueue.deadLetters()), threeLeases)).toHaveLength(1)
  }))

it("a writer that looks does not conflict with an acknowledgement", () =>
  inWorld(function* ({ open }) {
    const [consumer, { run }] = [yield* open(), yield* open()]
    yield* consumer.run(Effect.andThen(space.out([1]), space.count([2])))
    yield* run(copies.out([0]))
    yield* Effect.forkScoped(consumer.run(space.process([1], () => Effect.sleep(500))))
    let runs = 0
    const body = Effect.all([space.count([2]), Effect.sync(() => runs++), Effect.sleep(1_000), copies.out([1])])
    yield* Effect.delay(run(Tx.transact(body)), 100)
    expect(runs).toBe(1)
  }))

describe("with nothing in flight", () => {
  it.each([
    ["with a read cache", FarStore.remote, { size: 1, peek: 1, count: 1, get: 1, counts: 1 }],
    ["without one", FarStore.uncached, { size: 2, peek: 2, count: 3, get: 1, counts: 1 }]
  ])("a look %s makes no call for the recovery, and sets no timer", (_, connect, expected) =>
    inWorld(function* ({ open, sim }) {
      const [other, { callsIn, run }] = [yield* open(), yield* open(connect)]
      yield* other.run(Effect.all([queue.offer(1), space.out([1]), jobs.add(1)]))
      const reads = {
        size: queue.size,
        peek: queue.peek,
        count: space.count([any]),
        get: jobs.get("a"),
        counts: jobs.counts
      }
      yield* Effect.andThen(run(Effect.all(reads)), Effect.sleep("1 minute"))
      const calls: Record<string, number> = {}
      for (const [name, read] of Object.entries<Step>(reads)) calls[name] = yield* callsIn(read)
      expect([calls, sim.timers]).toEqual([expected, 0])
    })
  )

  it("a live query makes no call while other processes hold locks", () =>
    inWorld(function* ({ open }) {
      const [other, { callsIn, run }] = [yield* open(), yield* open()]
      yield* Effect.forkScoped(other.run(Lock.write("/a").withLock(Effect.never)))
      yield* Effect.forkScoped(run(Stream.runDrain(Tx.live(queue.size))))
      expect(yield* Effect.delay(callsIn(Effect.sleep("1 minute")), 1_000)).toBe(0)
    }))

  it("a process is idle again after the recovery, and after its wait", () =>
    inWorld(function* ({ dieIn, open }) {
      yield* dieIn(itemIn(queue))
      const { callsIn, run } = yield* open()
      yield* run(Tx.transact(Effect.flatMap(queue.size, (size) => Tx.check(size > 0))))
      yield* Effect.sleep(threeLeases)
      yield* dieIn(queue.process(hang))
      expect(yield* callsIn(Effect.sleep("1 minute"))).toBe(0)
    }))
})

describe("a process that may only read", () => {
  const endOwnSession = Effect.flatMap(Sessions.current(Store), ({ id }) =>
    Effect.sync(() => Operation.make(Store, "end", (tx) => sessionOps.close(tx, id)))
  )

  it("recovers nothing, gets no error and no log, and stops watching", () =>
    inWorld(function* ({ dieIn, logs, open, server }) {
      // The store has a dead session, a cleanup action whose session has ended, and a reminder that is due.
      yield* dieIn(Effect.andThen(slowQueue.offer(1, { timeToLive: 1 }), itemIn(queue)))
      yield* dieIn(
        Effect.andThen(
          space.out([1]),
          space.process([any], () => Effect.andThen(Effect.flatten(endOwnSession), Effect.never))
        )
      )
      const readOnly: Backend["Service"] = {
        ...server,
        commit: (requests) =>
          requests.some(({ writes }) => writes.length > 0) ? denied("No.") : server.commit(requests)
      }
      const { callsIn, run } = yield* Effect.delay(open(FarStore.remote, readOnly), "10 minutes")
      const look = Effect.all([queue.size, space.count([any])])
      for (let i = 0; i < 3; i++) expect(yield* Effect.tap(run(look), Effect.sleep(threeLeases))).toEqual([0, 0])
      expect([yield* callsIn(Effect.sleep("1 minute")), logs]).toEqual([0, []])
      // A wait keeps the process on call, which must not start the watch again either.
      yield* Effect.forkScoped(run(Tx.transact(Effect.flatMap(queue.size, (size) => Tx.check(size > 0)))))
      yield* Effect.sleep("1 second")
      expect(yield* callsIn(Effect.sleep("10 minutes"))).toBe(0)
    }))
})
