/** A server reserves the times of jobs when their call arrives, and adds them later. */
import { assert, it } from "@effect/vitest"
import { Clock, Effect, Option, Schema } from "effect"
import { TestClock } from "effect/testing"
import { DJobs, Store } from "../../../src/index.ts"
import { reserveJobTimes, withReservedTime } from "../../../src/work/jobs/stored/newJob.ts"

const mails = DJobs.make("mails", { value: Schema.Int })
const hourMillis = 3_600_000

it.effect.each([
  { passedMillis: 5000, countsFrom: "the reservation" },
  { passedMillis: hourMillis, countsFrom: "the present" },
  { passedMillis: -hourMillis, countsFrom: "the present" }
])("$passedMillis ms after a reservation, a delay counts from $countsFrom", ({ countsFrom, passedMillis }) =>
  Effect.gen(function* () {
    yield* TestClock.setTime(10 * hourMillis)
    const { engine } = yield* Store
    const times = reserveJobTimes(engine, 1, undefined)
    yield* TestClock.setTime(10 * hourMillis + passedMillis)
    const now = yield* Clock.currentTimeMillis
    const job = yield* Effect.flatMap(mails.add(1, withReservedTime({ delay: hourMillis }, times, 0)), mails.get)
    const since = countsFrom === "the present" ? now : times.sinceMillis
    assert.strictEqual(Option.getOrThrow(job).readyMillis, since + hourMillis)
    assert.isBelow(reserveJobTimes(engine, 1, times).startMillis, now + 1)
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a reserved job is not delayed further if the clock was set back before the reservation", () =>
  Effect.gen(function* () {
    yield* TestClock.setTime(hourMillis)
    const { engine } = yield* Store
    yield* mails.add(0)
    const before = reserveJobTimes(engine, 1, undefined)
    yield* TestClock.setTime(hourMillis - 30_000)
    for (const times of [reserveJobTimes(engine, 1, undefined), reserveJobTimes(engine, 1, before)]) {
      const job = yield* Effect.flatMap(mails.add(1, withReservedTime({ delay: 1000 }, times, 0)), mails.get)
      assert.strictEqual(Math.floor(Option.getOrThrow(job).readyMillis), hourMillis - 29_000)
    }
  }).pipe(Effect.provide(Store.layerMemory))
)
