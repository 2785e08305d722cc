/**
 * Tests workers of job queues that have nothing to do, whose process dies, or whose store is busy: its queue of commits
 * has reached `maxQueuedRequests`.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import * as Backup from "../../../src/admin/backup/Backup.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { waitIterations } from "../../support/internal/Interruptions.ts"
import { waitUntil } from "../../support/jobs/jobLaws.ts"

const jobs = DJobs.make("busy", { value: Schema.Int })
const others = DMap.make("others", { key: Schema.Int, value: Schema.Int })

/** A store whose commits can be held up. */
const makeStore = () => {
  const memory = MemoryBackend.make()
  let isFree = Deferred.makeUnsafe<void>()
  Deferred.doneUnsafe(isFree, Effect.void)
  const backend = Backend.of({
    ...memory,
    sync: undefined,
    commit: (requests) => Effect.andThen(Deferred.await(isFree), memory.commit(requests))
  })
  const free = Effect.suspend(() => Deferred.succeed(isFree, undefined))
  /** Runs `self` while the queue of commits is full. */
  const whileBusy = <A, E, R>(self: Effect.Effect<A, E, R>) =>
    Effect.gen(function* () {
      isFree = Deferred.makeUnsafe()
      const writing: Array<Fiber.Fiber<unknown, StoreError>> = []
      while (writing.every((fiber) => fiber.pollUnsafe() === undefined)) {
        writing.push(yield* Effect.forkChild(others.set(writing.length, 0)))
        yield* TestClock.adjust(1)
      }
      yield* self
      yield* free
      yield* Fiber.awaitAll(writing)
    })
  const run = (self: Effect.Effect<void, unknown, Store | Scope.Scope>) =>
    Effect.runPromise(
      Effect.andThen(others.set(0, 0), self).pipe(
        Effect.scoped,
        Effect.ensuring(free),
        Effect.provide(
          Layer.merge(Store.layer(Layer.succeed(Backend, backend), { maxQueuedRequests: 2 }), TestClock.layer())
        )
      )
    )
  return { run, whileBusy }
}

it("a worker continues after a busy store has refused its take", () => {
  const { run, whileBusy } = makeStore()
  return run(
    Effect.gen(function* () {
      const done = yield* Deferred.make<number>()
      yield* jobs.add(1, { delay: "1 second" })
      const worker = yield* Effect.forkScoped(jobs.worker((value) => Deferred.succeed(done, value)))
      yield* TestClock.adjust(500)
      yield* whileBusy(TestClock.adjust("2 seconds"))
      expect(worker.pollUnsafe()).toBeUndefined()
      yield* TestClock.adjust("2 seconds")
      expect(yield* Deferred.await(done)).toBe(1)
    })
  )
})

it("a process whose commit queue is full keeps its session, and its handler keeps running", () => {
  const { run, whileBusy } = makeStore()
  return run(
    Effect.gen(function* () {
      let isInterrupted = false
      const isRunning = yield* Deferred.make<void>()
      yield* jobs.add(1)
      const handler = () =>
        Effect.onInterrupt(Effect.andThen(Deferred.succeed(isRunning, undefined), Effect.never), () =>
          Effect.sync(() => void (isInterrupted = true))
        )
      yield* Effect.forkScoped(jobs.process(handler))
      yield* Deferred.await(isRunning)
      // Whenever a heartbeat is due, too many commits wait already.
      for (let i = 0; i < 8; i++) yield* whileBusy(TestClock.adjust("2500 millis"))
      expect(isInterrupted).toBe(false)
    })
  )
})

it("if a handler's process loses its lease in an outage, the warning names the lease", () => {
  const { run, whileBusy } = makeStore()
  const warnings: Array<string> = []
  const logger = Logger.make(({ logLevel, message }) => void (logLevel === "Warn" && warnings.push(String(message))))
  return run(
    Effect.gen(function* () {
      const isRunning = yield* Deferred.make<void>()
      yield* jobs.add(1)
      yield* Effect.forkScoped(jobs.process(() => Effect.andThen(Deferred.succeed(isRunning, undefined), Effect.never)))
      yield* Deferred.await(isRunning)
      yield* whileBusy(TestClock.adjust("11 seconds"))
      yield* TestClock.adjust("1 second")
      expect(warnings.join()).toContain("lost its lease")
    }).pipe(Effect.provide(Logger.layer([logger])))
  )
})

it("if a new epoch interrupts a handler, the warning names the epoch, and not the lease", () => {
  const warnings: Array<string> = []
  const logger = Logger.make(({ logLevel, message }) => void (logLevel === "Warn" && warnings.push(String(message))))
  return makeStore().run(
    Effect.gen(function* () {
      yield* jobs.add(1)
      const isRunning = yield* Deferred.make<void>()
      yield* Effect.forkScoped(jobs.process(() => Effect.andThen(Deferred.succeed(isRunning, undefined), Effect.never)))
      yield* Deferred.await(isRunning)
      yield* Backup.raiseEpoch()
      while (warnings.length === 0) yield* TestClock.adjust("1 second")
      expect(warnings.join()).toContain("began a new epoch while the handler")
      expect(warnings.join()).not.toContain("Sessions.Lease")
    }).pipe(Effect.provide(Logger.layer([logger])))
  )
})

it("a worker that was woken during a pause passes the wake-up on when it stops", () =>
  Effect.gen(function* () {
    let runs = 0
    const worker = jobs.worker(() => Effect.sync(() => void runs++))
    const first = yield* Effect.forkScoped(worker)
    yield* TestClock.adjust(10)
    yield* Effect.forkScoped(worker)
    yield* TestClock.adjust(10)
    yield* Effect.andThen(jobs.pause, jobs.add(1))
    yield* TestClock.adjust(10)
    yield* Fiber.interrupt(first)
    yield* jobs.resume
    // Seconds later, the scheduler would notice the job.
    yield* TestClock.adjust(10)
    expect(runs).toBe(1)
  }).pipe(Effect.scoped, Effect.provide([Store.layerMemory, TestClock.layer()]), Effect.runPromise))

it("an idle worker sleeps until it has something to do, so that tests can skip days", () =>
  Effect.gen(function* () {
    const clock = yield* Clock.Clock
    let sleeps = 0
    const sleep: Clock.Clock["sleep"] = (duration) =>
      Effect.suspend(() => {
        sleeps++
        return clock.sleep(duration)
      })
    const counting: Clock.Clock = Object.assign(Object.create(clock) as Clock.Clock, { sleep })
    const program = Effect.gen(function* () {
      yield* Effect.forkScoped(jobs.worker(() => Effect.void))
      yield* TestClock.adjust("1 day")
      expect(sleeps).toBeLessThan(100)
    })
    yield* program.pipe(
      Effect.scoped,
      Effect.provide(Store.layerMemory),
      Effect.provideService(Sessions.Lease, "1 day"),
      Effect.provideService(Clock.Clock, counting)
    )
  }).pipe(Effect.provide(TestClock.layer()), Effect.runPromise))

/** The session is removed, as if the process had died. All workers continue as those of another process. */
const die = Effect.gen(function* () {
  const session = yield* Sessions.current(Store)
  expect(yield* Sessions.remove(Store, session.id, 0)).toBe(true)
  yield* Sessions.renew(Store, session)
})

/**
 * Runs jobs that take the given seconds (0 means forever). Whenever all `killers` are active, the process dies a second
 * later. Ends when one of those jobs is dead, or after `maxDeaths` deaths.
 */
const runUntilDead = (seconds: ReadonlyArray<number>, killers: ReadonlyArray<string>, maxDeaths = 100) =>
  Effect.gen(function* () {
    for (const [i, value] of seconds.entries()) yield* jobs.add(value, { id: `${i}` })
    const handler = (value: number) => (value === 0 ? Effect.never : Effect.sleep(value * 1_000))
    yield* Effect.forkScoped(jobs.worker(handler, { concurrency: 10, grace: 0 }))
    const readKillers = Effect.map(Effect.forEach(killers, jobs.get), (found) => found.map(Option.getOrThrow))
    for (let deaths = 0; deaths < maxDeaths; deaths++) {
      const found = yield* readKillers
      if (found.some(({ state }) => state === "dead")) break
      const start = Math.ceil(Math.max(...found.map(({ readyMillis }) => readyMillis)))
      if (start > (yield* Clock.currentTimeMillis)) yield* TestClock.setTime(start)
      const areActive = Effect.map(readKillers, (all) => all.every(({ state }) => state === "active"))
      yield* waitUntil("the start of the jobs", Effect.andThen(TestClock.adjust(1), areActive))
      yield* TestClock.adjust("1 second")
      yield* die
    }
    return (yield* jobs.list("dead")).map(({ id }) => id)
  })

const withoutHeartbeats = <A, E>(self: Effect.Effect<A, E, Store | Scope.Scope>) =>
  self.pipe(
    Effect.scoped,
    Effect.provide(Layer.merge(Store.layerMemory, TestClock.layer())),
    Effect.provideService(Sessions.Lease, "1000 days"),
    Effect.runPromise
  )

it("a job that keeps crashing its process becomes dead, and the jobs that ran with it don't", () =>
  withoutHeartbeats(
    Effect.gen(function* () {
      expect(yield* runUntilDead([5, 60, 0, 600, 5], ["2"])).toEqual(["2"])
    })
  ))

it("if two jobs were both running at every crash, neither becomes dead", () =>
  withoutHeartbeats(
    Effect.gen(function* () {
      expect(yield* runUntilDead([0, 0], ["0", "1"], 12)).toEqual([])
    })
  ))

it("an item of a queue that keeps killing its process ends as the only dead letter", () =>
  withoutHeartbeats(
    Effect.gen(function* () {
      const queue = DQueue.make("killed", { value: Schema.Int, maxDeliveries: 5, redeliverAfter: "1 minute" })
      let isRunning = false
      const kill = Effect.suspend(() => {
        isRunning = true
        return Effect.never
      })
      const processNext = queue.process((value) => (value === 0 ? kill : Effect.sleep("5 seconds")))
      yield* queue.offerAll([1, 2, 0, 3])
      for (let i = 0; i < 4; i++) yield* Effect.forkScoped(Effect.forever(Effect.ignore(processNext)))
      for (let deaths = 0; deaths < 5; deaths++) {
        for (isRunning = false; !isRunning; yield* waitIterations(20)) yield* TestClock.adjust("2 seconds")
        yield* die
      }
      expect((yield* queue.deadLetters()).map(({ value }) => value)).toEqual([Option.some(0)])
    })
  ))
