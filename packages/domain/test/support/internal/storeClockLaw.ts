/** Tests that processes follow the clock of a store that has one. */
import { strict as assert } from "node:assert"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { wrongClock } from "./wrongClock.ts"

const hourMillis = 3_600_000

const jobs = DJobs.make("timed", { value: Schema.Int })

/** Adds a job with a delay. Returns by how many hours the time from which its delay counts is ahead of the host's. */
export const hoursAhead = Effect.gen(function* () {
  const { id } = yield* jobs.submit(1, { delay: 10 * hourMillis })
  return Math.round((Option.getOrThrow(yield* jobs.get(id)).readyMillis - Date.now()) / hourMillis) - 10
})

/** A process whose clock is wrong uses the store's time from its first operation on, also after a jump, and warns once. */
export const followsStoreClock = <E>(layer: Layer.Layer<Backend, E>) =>
  Clock.clockWith((host) => {
    let aheadMillis = 2 * hourMillis
    const logs: Array<string> = []
    const process = Effect.gen(function* () {
      assert.equal(yield* hoursAhead, 0)
      aheadMillis = -3 * hourMillis
      assert.equal(yield* hoursAhead, 0)
      assert.equal(logs.filter((line) => line.startsWith("The clock of this process is")).length, 1)
    })
    return process.pipe(
      Effect.provide(Store.layer(layer)),
      Effect.provideService(
        Clock.Clock,
        wrongClock(host, () => aheadMillis)
      ),
      Effect.provide(Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))]))
    )
  })
