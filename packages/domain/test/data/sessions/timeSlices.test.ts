/**
 * `inTimeSlices`: CPU-heavy handlers yield to the heartbeats, so their process keeps its lease. Time is simulated: a
 * handler computes by moving the clock.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Logger from "effect/Logger"
import * as Queue from "effect/Queue"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { describe, expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { isHeartbeat } from "../../../src/core/sessions/keepAliveCalls.ts"
import { DCounter, DJobs, DQueue, Lock, type Store } from "../../../src/index.ts"
import { inTimeSlices } from "../../../src/data/sessions/TimeSlices.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const leaseMillis = 10_000
const upTo = (length: number) => Array.from({ length }, (_, i) => i)

/** A store, and the event loop of its processes. */
class World {
  readonly sim = new Sim()
  readonly warnings: Array<unknown> = []
  private readonly server = MemoryBackend.make()
  private readonly heartbeats: Array<number> = []
  roundTripMillis = 2

  readonly compute = (millis = 1_000) => Effect.sync(() => void (this.sim.elapsedMillis += millis))

  readonly open = Effect.suspend(() => {
    const oneWay = Effect.suspend(() => Effect.sleep(this.roundTripMillis / 2))
    const commit: Backend["Service"]["commit"] = (requests) => {
      if (requests.some(({ writes }) => isHeartbeat(writes))) this.heartbeats.push(this.sim.elapsedMillis)
      return this.server.commit(requests)
    }
    return FarStore.openProcess(FarStore.remote({ ...this.server, commit }, { there: oneWay, back: oneWay }))
  })

  /** The longest time in which the store has received no heartbeat. */
  longestSilence(): number {
    const times = [...this.heartbeats, this.sim.elapsedMillis]
    return Math.max(...times.slice(1).map((time, i) => time - times[i]!))
  }

  run<A, E>(program: Effect.Effect<A, E, Scope.Scope | Store>): Promise<A> {
    return Effect.flatMap(this.open, ({ run }) => run<A, E, Scope.Scope | Store>(program)).pipe(
      Effect.scoped,
      Effect.provide(Logger.layer([Logger.make(({ message }) => this.warnings.push(message))])),
      (self) => this.sim.run(self)
    )
  }
}

const counter = DCounter.make("counter")

/** Runs jobs by workers with 16 handlers in all. Returns how often a handler has started. */
const runJobs = (count: number, handler: Effect.Effect<unknown, unknown, Store>, queueCount = 1) =>
  Effect.gen(function* () {
    let starts = 0
    const queues = upTo(queueCount).map((i) => DJobs.make(`q${i}`, { value: Schema.Int, keepCompleted: "1 day" }))
    for (const jobs of queues) yield* jobs.addMany(upTo(count / queueCount).map((value) => ({ value })))
    const options = { concurrency: 16 / queueCount }
    for (const jobs of queues)
      yield* Effect.forkScoped(
        jobs.worker(() => {
          starts++
          return handler
        }, options)
      )
    for (const jobs of queues) {
      const until = ({ completed }: { completed: number }) => completed === count / queueCount || starts > count
      yield* Effect.repeat(jobs.counts, { schedule: Schedule.spaced(1_000), until })
    }
    return starts
  })

describe("handlers that each compute for a second don't delay the heartbeats", () => {
  const shapes: Record<string, (world: World) => Effect.Effect<unknown, unknown, Store>> = {
    "at their start": ({ compute }) => compute(),
    "after timers that are due together": ({ compute }) => Effect.delay(compute(), 100),
    "before and after a commit": ({ compute }) => Effect.all([compute(10), counter.add(1), compute()]),
    "in steps, between which they yield": ({ compute }) =>
      Effect.replicateEffect(Effect.tap(compute(), Effect.yieldNow), 3),
    "in fibers of their own": ({ compute }) => Effect.flatMap(Effect.forkChild(Effect.delay(compute(), 5)), Fiber.join),
    "under a time limit": ({ compute }) => Effect.timeout(Effect.delay(compute(), 5), "1 hour")
  }
  for (const [name, shape] of Object.entries(shapes)) {
    it.each([1, 8])(`${name}, in %i queues`, async (queues) => {
      const world = new World()
      expect(await world.run(runJobs(32, shape(world), queues))).toBe(32)
      expect(world.longestSilence()).toBeLessThan(leaseMillis / 2)
      expect(world.warnings).toEqual([])
    })
  }

  it("in the calls of a batch worker", async () => {
    const world = new World()
    const jobs = DJobs.make("batches", { value: Schema.Int, keepCompleted: "1 day" })
    await world.run(
      Effect.gen(function* () {
        const added = yield* jobs.addMany(upTo(32).map((value) => ({ value })))
        const work = (batch: ReadonlyArray<unknown>) =>
          Effect.as(
            Effect.delay(world.compute(), 5),
            batch.map(() => Exit.void)
          )
        yield* Effect.forkScoped(jobs.batchWorker(work, { size: 2, concurrency: 16 }))
        for (const { id } of added) yield* jobs.awaitResult(id)
      })
    )
    expect(world.longestSilence()).toBeLessThan(leaseMillis / 2)
  })

  it("in `process` of a queue, and under locks", async () => {
    const world = new World()
    const items = DQueue.make("items", { value: Schema.Int })
    const work = Effect.andThen(world.compute(), Effect.delay(world.compute(), 5))
    const all = (each: (i: number) => Effect.Effect<unknown, unknown, Store>) =>
      Effect.forEach(upTo(16), each, { concurrency: "unbounded" })
    await world.run(
      Effect.all([
        all((i) => items.offer(i)),
        all(() => items.process(() => work)),
        all((i) => Lock.write(`/${i}`).withLock(work))
      ])
    )
    expect(world.longestSilence()).toBeLessThan(leaseMillis / 2)
  })
})

it.each([
  ["handlers that wait", 0, 2_500],
  ["handlers that compute for a second", 1_000, 2_500],
  ["handlers that compute for half a lease", 5_000, 20]
])("%s keep their jobs (%i ms of work, round trips of %i ms)", async (_, millis, roundTripMillis) => {
  const world = new World()
  world.roundTripMillis = roundTripMillis
  expect(await world.run(runJobs(48, Effect.delay(world.compute(millis), "3 seconds")))).toBe(48)
  expect(world.longestSilence()).toBeLessThan(leaseMillis)
  expect(world.warnings).toEqual([])
})

it("a job's timeout does not count the time that its handler has waited for a time slice", async () => {
  const world = new World()
  const jobs = DJobs.make("limited", { value: Schema.Int, result: Schema.Int, timeout: "5 seconds" })
  await world.run(
    Effect.gen(function* () {
      const added = yield* jobs.addMany(upTo(16).map((value) => ({ value })))
      const handler = (value: number) => Effect.as(Effect.andThen(world.compute(), Effect.sleep(1)), value)
      yield* Effect.forkScoped(jobs.worker(handler, { concurrency: 16 }))
      for (const { id } of added) yield* jobs.awaitResult(id)
    })
  )
  expect(world.warnings).toEqual([])
})

it("a handler that waits for its start or for a time slice is interrupted immediately", async () => {
  const world = new World()
  const events: Array<string> = []
  const note = (event: string) => Effect.sync(() => events.push(event))
  await world.run(
    Effect.gen(function* () {
      const gate = Deferred.makeUnsafe<void>()
      const start = (waits: Effect.Effect<unknown>) =>
        Effect.forkChild(inTimeSlices(Effect.onInterrupt(Effect.andThen(waits, note("went on")), () => note("ended"))))
      const started = [yield* start(Deferred.await(gate)), yield* start(Effect.never)]
      yield* Effect.sleep(1)
      yield* inTimeSlices(world.compute())
      const unstarted = yield* Effect.forkChild(inTimeSlices(note("started")), { startImmediately: true })
      yield* Deferred.succeed(gate, undefined)
      for (const fiber of [unstarted, ...started]) fiber.interruptUnsafe()
      yield* Effect.andThen(note("interrupted"), Effect.sleep(1))
    })
  )
  expect(events).toEqual(["ended", "ended", "interrupted"])
})

describe("while other handlers compute, a take that loses a race drops no item", () => {
  const stored = [0, 1].map((i) => DQueue.make(`items ${i}`, { value: Schema.Int }))
  const inMemory = Effect.map(Queue.unbounded<number>(), (queue) => ({
    offer: (item: number) => Queue.offer(queue, item),
    take: Queue.take(queue)
  }))
  type Take = Effect.Effect<number, unknown, Store>
  const races: Record<string, (a: Take, b: Take) => Effect.Effect<unknown, unknown, Store>> = {
    "with a timer": (a) => Effect.raceFirst(a, Effect.sleep(500)),
    "with another take": (a, b) => Effect.raceFirst(a, b)
  }
  for (const kind of ["DQueue", "Queue"]) {
    it.each(Object.keys(races))(`${kind}, %s`, async (name) => {
      const world = new World()
      const taken: Array<number> = []
      await world.run(
        Effect.gen(function* () {
          const queues = kind === "DQueue" ? stored : yield* Effect.replicateEffect(inMemory, 2)
          const [a, b] = queues.map(({ take }): Take => take)
          const note = (item: unknown) => void (typeof item === "number" && taken.push(item))
          const consume = (i: number) => (i % 2 === 0 ? races[name]!(a!, b!) : races[name]!(b!, a!))
          for (const i of upTo(6)) yield* Effect.forkScoped(inTimeSlices(Effect.forever(Effect.map(consume(i), note))))
          const compute = (i: number) => inTimeSlices(Effect.forever(Effect.delay(world.compute(60), i + 1)))
          const computing = yield* Effect.forEach(upTo(2), (i) => Effect.forkScoped(compute(i)))
          for (const item of upTo(20)) {
            yield* Effect.forkScoped(Effect.delay(queues[item % 2]!.offer(item), item % 3))
            if (item % 4 === 3) yield* Effect.sleep(1_000)
          }
          yield* Effect.andThen(Fiber.interruptAll(computing), Effect.sleep(1_000))
        })
      )
      expect(taken.toSorted((a, b) => a - b)).toEqual(upTo(20))
    })
  }
})

it.each([1, 2])(
  "a take that is interrupted while it waits for a time slice leaves the next item to others (%i items)",
  async (count) => {
    const world = new World()
    const items = DQueue.make("items", { value: Schema.Int })
    await world.run(
      Effect.gen(function* () {
        const start = (self: Effect.Effect<unknown, unknown, Store>) =>
          Effect.tap(Effect.forkChild(inTimeSlices(self)), Effect.sleep(10))
        // The two takes share a commit. The first then overruns its time slice, so the second must wait for the next
        // slice.
        const interruptsSecond = Effect.sync(() => queueMicrotask(() => second.interruptUnsafe()))
        yield* start(Effect.all([items.take, world.compute(), interruptsSecond]))
        const second: Fiber.Fiber<unknown, unknown> = yield* start(items.take)
        yield* Effect.all([items.offerAll(upTo(count)), Effect.sleep("2 seconds"), items.offer(2)])
        expect(yield* Effect.timeout(items.take, "1 second")).toBe(count === 1 ? 2 : 1)
      })
    )
  }
)

it("handlers continue while the store does not respond, and endless handlers don't starve each other", async () => {
  const world = new World()
  await world.run(
    Effect.gen(function* () {
      yield* Lock.write("/a").withLock(Effect.void)
      world.roundTripMillis = 60_000
      const steps = yield* Queue.unbounded<number>()
      const loop = (i: number) =>
        inTimeSlices(Effect.forever(Effect.all([world.compute(100), Queue.offer(steps, i), Effect.sleep(1)])))
      yield* Effect.sleep("3 seconds")
      const began = world.sim.elapsedMillis
      const loops = yield* Effect.forEach(upTo(4), (i) => Effect.forkChild(loop(i)))
      expect(new Set(yield* Effect.replicateEffect(Queue.take(steps), 12)).size).toBe(4)
      expect(world.sim.elapsedMillis - began).toBeLessThan(3_000)
      yield* Fiber.interruptAll(loops)
      world.roundTripMillis = 2
    })
  )
})
