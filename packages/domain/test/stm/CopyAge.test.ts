/** `CopyAge` lets the readers of an old view wait until it is current again. `view.test.ts` tests it through views. */
import { assert, it } from "@effect/vitest"
import { Clock, Effect, Exit, Latch, Scheduler } from "effect"
import { TestClock } from "effect/testing"
import { CopyAge } from "../../src/stm/live/CopyAge.ts"

it.effect("a reader continues when the copy is renewed, wherever its fiber has yielded", () =>
  Effect.gen(function* () {
    const start = Effect.forkChild({ startImmediately: true })
    for (let steps = 3; steps < 20; steps++) {
      const age = new CopyAge(Effect.never, 1000, yield* Clock.Clock, yield* Effect.scope)
      for (let yields = 0; yields < 10; yields++) {
        yield* TestClock.adjust(2000)
        const response = Latch.makeUnsafe()
        yield* start(age.whileReading(response.await))
        const reader = yield* start(Effect.provideService(age.untilRecent, Scheduler.MaxOpsBeforeYield, steps))
        yield* Effect.replicateEffect(Effect.yieldNow, yields)
        response.openUnsafe()
        yield* Effect.replicateEffect(Effect.yieldNow, 30)
        assert.deepStrictEqual(reader.pollUnsafe(), Exit.void, `after ${yields} yields, one every ${steps} steps`)
      }
    }
  })
)
