/** The waits of a commit miss no wake-up, wherever a fiber yields between a check and its wait. */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import * as Scheduler from "effect/Scheduler"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Footprint } from "../../../src/core/commits/Footprint.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { raw } from "../support.ts"

/** Opens a store that responds immediately, as a file does, although it has no synchronous methods. */
const open = Effect.suspend(() =>
  FarStore.openProcess({ ...MemoryBackend.make(), sync: undefined }, { reportInterval: 0 })
)

/** Runs a test with many yield budgets. `pause` yields for a different number of iterations in each run. */
const expectToEnd = async (test: (pause: Effect.Effect<unknown>) => Effect.Effect<unknown, unknown, Scope.Scope>) => {
  for (const steps of Arr.range(3, 12)) {
    for (const yields of Arr.range(0, 12)) {
      const hasEnded = test(Effect.replicateEffect(Effect.yieldNow, yields)).pipe(
        Effect.timeout("1 second"),
        Effect.scoped,
        Effect.isSuccess,
        Effect.provideService(Scheduler.MaxOpsBeforeYield, steps)
      )
      expect(await new Sim({ idleIterations: 1 }).run(hasEnded), `${steps} steps, ${yields} yields`).toBe(true)
    }
  }
}

it("each queued commit is sent", () =>
  expectToEnd(
    Effect.fnUntraced(function* (pause) {
      const { run } = yield* open
      const write = Effect.provideService(raw.set("key", 0), Scheduler.MaxOpsBeforeYield, 2048)
      const caller = Effect.replicateEffect(Effect.andThen(pause, write), 4)
      yield* run(Effect.all([Effect.replicateEffect(write, 4), caller], { concurrency: 2 }))
    })
  ))

it("a commit that a priority holds back continues when that ends, although another priority lasts", () =>
  expectToEnd(
    Effect.fnUntraced(function* (pause) {
      const { engine, run } = yield* open
      const [blocking, other] = [0, 1].map(() => ({ reads: new Footprint(), sharedKey: undefined }))
      blocking!.reads.addKey("key")
      for (const priority of [blocking!, other!]) yield* engine.localPriority.acquire(priority, new Footprint())
      const release = Effect.map(pause, () => engine.localPriority.release(blocking!))
      yield* run(Effect.all([raw.set("key", 0), release], { concurrency: 2 }))
    })
  ))
