/** Workers in many processes, 1 ms away from their store, in simulated time: what a job costs, and who is woken. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Scheduler from "effect/Scheduler"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs, Store, Tx } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

const far = <A, E>(call: () => Effect.Effect<A, E>) =>
  Effect.tap(Effect.delay(Effect.suspend(call), 1), () => Effect.sleep(1))

/** Starts a producer and idle workers, each with a store of its own. A job takes 20 ms. */
const start = Effect.fnUntraced(function* (count: number, { hidesTaken = false } = {}) {
  const server = MemoryBackend.make()
  const started: Array<number> = []
  const open = Effect.gen(function* () {
    const calls = { roundTrips: 0, isDead: false }
    const call = <A, E>(send: () => Effect.Effect<A, E>) =>
      Effect.suspend(() => (calls.isDead ? Effect.never : (calls.roundTrips++, far(send))))
    const backend = Backend.of({
      ...server,
      sync: undefined,
      read: (request) => call(() => server.read(request)),
      commit: (requests) =>
        Effect.map(
          call(() => server.commit(requests)),
          (replies) => (hidesTaken ? replies.map((reply) => ({ ...reply, taken: undefined })) : replies)
        )
    })
    const context = yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))
    const { engine } = yield* Effect.provideContext(Store, context)
    return { calls, engine, run: Effect.provideContext(context) }
  })
  const producer = yield* open
  const handler = (n: number) => Effect.suspend(() => (started.push(n), Effect.sleep(20)))
  const workers = yield* Effect.forEach(upTo(count), () =>
    Effect.gen(function* () {
      const process = yield* open
      const fiber = yield* Effect.forkScoped(process.run(jobs.worker(handler, { concurrency: 4, grace: 0 })))
      yield* Effect.sleep(30)
      return { ...process, fiber }
    })
  )
  const sum = (of: (worker: (typeof workers)[number]) => number) => workers.reduce((all, each) => all + of(each), 0)
  const counts = () => ({
    roundTrips: sum(({ calls }) => calls.roundTrips),
    wakeUps: sum(({ engine }) => engine.waiters.wakeUps),
    conflicts: sum(({ engine }) => engine.stats.foreignConflicts)
  })
  const before = counts()
  const perJob = (name: keyof typeof before) => (counts()[name] - before[name]) / started.length
  return { producer, workers, started, perJob }
})

const simulate = (self: Effect.Effect<void, unknown, Scope.Scope>) => {
  const sim = new Sim({ taskMillis: 0.001 })
  return Effect.scoped(self).pipe(
    Effect.provide(Logger.layer([])),
    Effect.provideService(Clock.Clock, sim.clock),
    Effect.provideService(Scheduler.Scheduler, sim),
    Effect.runPromise
  )
}

it.each([1, 16])("%i workers start a backlog in order, without conflicts, with less than a round trip each", (count) =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(count)
      const all = upTo(32 * count)
      yield* producer.run(Tx.transact(Effect.forEach(all, (n) => jobs.add(n))))
      yield* Effect.sleep(8 * 22 + 10)
      expect(started).toEqual(all)
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("roundTrips")).toBeLessThan(1)
    })
  )
)

it.each([1, 16])("a job wakes one of %i idle workers", (count) =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(count)
      for (const n of upTo(16)) yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(40))
      expect(started).toEqual(upTo(16))
      expect(perJob("wakeUps")).toBe(1)
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("roundTrips")).toBeLessThan(5)
    })
  )
)

it("workers don't race for delayed jobs", () =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(8)
      for (const n of upTo(8)) yield* producer.run(jobs.add(n, { delay: 100 + 50 * n }))
      yield* Effect.sleep(100 + 50 * 7 + 30)
      expect(started).toEqual(upTo(8))
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("wakeUps")).toBeLessThan(3)
    })
  ))

it("a worker finds its jobs if the reply does not name them", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started } = yield* start(2, { hidesTaken: true })
      for (const n of upTo(8)) yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(40))
      expect(started).toEqual(upTo(8))
    })
  ))

it("a worker that stops passes its wake-up on, and so does a scheduler its role", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(3)
      yield* Effect.all([producer.run(jobs.add(1)), Fiber.interrupt(workers[0]!.fiber)], { concurrency: 2 })
      yield* Effect.sleep(50)
      expect(started).toEqual([1])
      yield* Fiber.interrupt(workers[2]!.fiber)
      yield* producer.run(jobs.add(2, { delay: 100 }))
      yield* Effect.sleep(130)
      expect(started).toEqual([1, 2])
    })
  ))

it("a job that has woken a dead worker starts before that one's lease ends", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(2)
      workers[0]!.calls.isDead = true
      yield* producer.run(jobs.add(1))
      yield* Effect.sleep(100)
      expect(started).toEqual([])
      yield* Effect.sleep("2500 millis")
      expect(started).toEqual([1])
    })
  ))
