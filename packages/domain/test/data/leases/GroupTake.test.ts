/** `GroupTake` lets concurrent consumers of a queue share one commit. None of them may be left waiting. */
import { assert, it } from "@effect/vitest"
import { Array, Effect, Exit, Latch, Scheduler } from "effect"
import { TestClock } from "effect/testing"
import { GroupTake } from "../../../src/data/leases/GroupTake.ts"
import { Store } from "../../../src/stm/store/Store.ts"

const sourceOf = (item: Effect.Effect<string>) => ({
  take: () => Effect.map(item, Array.of),
  requeue: () => Effect.void
})

it.effect.each(Array.range(3, 12))(
  "GroupTake serves a taker that joins as the previous group ends (it yields every %i steps)",
  (steps) =>
    Effect.gen(function* () {
      const group = new GroupTake<string>(yield* Store, Store)
      const take = (item: Effect.Effect<string>) => group.take(sourceOf(item)) as Effect.Effect<string>
      const commit = Latch.makeUnsafe()
      yield* Effect.forkChild(take(Effect.as(commit.await, "first")), { startImmediately: true })
      const late = yield* take(Effect.succeed("late")).pipe(
        Effect.provideService(Scheduler.MaxOpsBeforeYield, steps),
        Effect.forkChild({ startImmediately: true })
      )
      commit.openUnsafe()
      yield* Effect.repeat(Effect.yieldNow, { times: 100 })
      assert.deepStrictEqual(late.pollUnsafe(), Exit.succeed("late"))
    }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("the interruption of a taker ends with the commit that took its item, wherever its fiber yields", () =>
  Effect.gen(function* () {
    for (let steps = 3; steps < 20; steps++) {
      const group = new GroupTake<string>(yield* Store, Store)
      const commit = Latch.makeUnsafe()
      const take = group.take.bind(group, {
        take: (_, noteTaken) =>
          Effect.andThen(
            Effect.sync(() => noteTaken(2)),
            Effect.as(commit.await, ["a", "b"])
          ),
        requeue: () => Effect.void
      }) as () => Effect.Effect<string>
      const start = Effect.forkChild({ startImmediately: true })
      yield* start(take())
      const interrupted = yield* start(Effect.provideService(take(), Scheduler.MaxOpsBeforeYield, steps))
      yield* Effect.repeat(Effect.yieldNow, { times: 10 })
      yield* start(take())
      interrupted.interruptUnsafe()
      commit.openUnsafe()
      yield* Effect.repeat(Effect.yieldNow, { times: 100 })
      const hasEnded = interrupted.pollUnsafe() !== undefined
      // Otherwise it waits for the end of its grace period.
      yield* TestClock.adjust("1 minute")
      assert.isTrue(hasEnded, `with a yield every ${steps} steps`)
    }
  }).pipe(Effect.provide(Store.layerMemory))
)
