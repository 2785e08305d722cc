/**
 * Delays, rate limits and sessions must stay correct when the wall clock jumps or the machine is suspended. `set(ms)`
 * shifts the wall clock, and `countWaits` counts the waits that watch a clock for such jumps.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { countWaits } from "../../../src/backend/time/timers.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { waitIterations } from "../../support/internal/Interruptions.ts"

const queue = DQueue.make("queue", { value: Schema.String })

/** A clock whose wall time moves only when it is set. Its timers are real. */
const settable = Effect.map(Clock.Clock, (real) => {
  let millis = real.currentTimeMillisUnsafe()
  const now = () => millis
  const asleep = Deferred.makeUnsafe<void>()
  const clock: Clock.Clock = Object.assign(Object.create(real) as Clock.Clock, {
    currentTimeMillisUnsafe: now,
    currentTimeMillis: Effect.sync(now),
    sleep: (duration: Duration.Duration) =>
      Effect.suspend(() => {
        Deferred.doneUnsafe(asleep, Effect.void)
        return real.sleep(duration)
      })
  })
  // Shifts the wall time, but only after some fiber has begun to sleep.
  const set = (by: number) => Effect.map(Deferred.await(asleep), () => void (millis += by))
  return { clock, set }
})

const run = (body: (wall: Effect.Success<typeof settable>) => Effect.Effect<void, unknown, Store>): Promise<void> =>
  Effect.runPromise(
    Effect.flatMap(settable, (wall) =>
      Effect.provide(Effect.provideService(body(wall), Clock.Clock, wall.clock), Store.layerMemory)
    )
  )

it("an item that is due in an hour is taken soon after the machine has slept that long", () =>
  run(({ clock, set }) =>
    Effect.gen(function* () {
      yield* queue.offer("late", { delay: "1 hour" })
      const taken = yield* Effect.forkChild(queue.take)
      yield* set(3_600_000)
      expect(yield* Fiber.join(taken)).toBe("late")
      expect(countWaits(clock)).toBe(0)
    })
  ))

it("a wait on a simulated clock does not watch for jumps in real time, so runs stay replayable", () =>
  Effect.gen(function* () {
    yield* queue.offer("late", { delay: "1 hour" })
    const taken = yield* Effect.forkChild(queue.take)
    yield* waitIterations(20)
    expect(countWaits(yield* Clock.Clock)).toBe(0)
    yield* TestClock.adjust("1 hour")
    expect(yield* Fiber.join(taken)).toBe("late")
  }).pipe(Effect.provide(Layer.provideMerge(Store.layerMemory, TestClock.layer())), Effect.runPromise))

it("a clock that is set back makes no item due too early", () =>
  run(({ set }) =>
    Effect.gen(function* () {
      yield* queue.offer("late", { delay: 100 })
      const taken = yield* Effect.forkChild(queue.take)
      yield* set(-150)
      // The take's timer fires meanwhile.
      yield* Effect.sleep(200)
      expect(taken.pollUnsafe()).toBeUndefined()
      yield* set(250)
      expect(yield* Fiber.join(taken)).toBe("late")
    })
  ))

it("a rate limit does not block jobs after the clock is set back by an hour", () =>
  run(({ set }) =>
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.String, rateLimit: { max: 1, per: 1 } })
      yield* jobs.add("first")
      yield* jobs.process(() => Effect.void)
      yield* Effect.sleep(1)
      yield* set(-3_600_000)
      yield* jobs.add("second")
      expect(yield* jobs.process((value) => Effect.succeed(value))).toBe("second")
    })
  ))

it("a clock that is set back does not prolong a worker's wait for the rate limit", () =>
  run(({ clock, set }) =>
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.String, rateLimit: { max: 1, per: 200 } })
      yield* jobs.add("first")
      yield* jobs.process(() => Effect.void)
      yield* jobs.add("second")
      const second = yield* Effect.forkChild(jobs.process((value) => Effect.succeed(value)))
      while (countWaits(clock) === 0) yield* Effect.yieldNow
      yield* set(-3_600_000)
      expect(yield* Fiber.join(second)).toBe("second")
    })
  ))

it("a parked worker corrects a delay soon after the clock is set back", () =>
  run(({ clock, set }) =>
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.String })
      const id = yield* jobs.add("late", { delay: "1 hour" })
      const readyMillis = Effect.map(jobs.get(id), (job) => Option.getOrThrow(job).readyMillis)
      const wrong = yield* readyMillis
      const worker = yield* Effect.forkChild(jobs.worker(() => Effect.void))
      while (countWaits(clock) === 0) yield* Effect.yieldNow
      yield* set(-7_200_000)
      yield* Tx.transact(Effect.flatMap(readyMillis, (now) => (now === wrong ? Tx.retry : Effect.void)))
      expect(wrong - (yield* readyMillis)).toBeCloseTo(7_200_000, -1)
      yield* Fiber.interrupt(worker)
    })
  ))

it("a session that nobody has removed survives a pause of its process longer than a lease", () =>
  Effect.gen(function* () {
    const { sync: _, ...memory } = MemoryBackend.make()
    const clock = yield* Clock.Clock
    let blockedMillis = 0
    const monotonic = () => clock.monotonicTimeNanosUnsafe() + BigInt(blockedMillis) * 1_000_000n
    const later: Clock.Clock = Object.assign(Object.create(clock) as Clock.Clock, {
      monotonicTimeNanosUnsafe: monotonic,
      monotonicTimeNanos: Effect.sync(monotonic)
    })
    // After the pause, a commit takes as long as over a network.
    const commit: typeof memory.commit = (requests) =>
      blockedMillis === 0 ? memory.commit(requests) : Effect.delay(memory.commit(requests), 20)
    const program = Effect.gen(function* () {
      const session = yield* Sessions.current(Store)
      blockedMillis = 60_000
      yield* Effect.sleep("5 seconds")
      expect(session.isLost()).toBe(false)
      expect(yield* session.longestBlock).toBeGreaterThanOrEqual(60_000)
    })
    const store = Store.layer(Layer.succeed(Backend, { ...memory, commit }))
    const timePasses = Effect.forever(Effect.andThen(TestClock.adjust(100), waitIterations(20)))
    yield* Effect.raceFirst(Effect.provide(Effect.provideService(program, Clock.Clock, later), store), timePasses)
  }).pipe(Effect.provide(TestClock.layer()), Effect.runPromise))
