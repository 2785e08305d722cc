/** A tuple space follows its store's changes only while something waits. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Schema, Stream } from "effect"
import { TestClock } from "effect/testing"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { idleMillis } from "../src/internal/SpaceWatcher.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"

it.effect("a space stops its change feed when nothing waits, and restarts it for the next wait", () => {
  let following = 0
  const layer = Layer.sync(Backend, () => {
    const { sync: _, ...backend } = MemoryBackend.make()
    return Backend.of({
      ...backend,
      changes: (request) =>
        Stream.unwrap(
          Effect.map(
            Effect.acquireRelease(
              Effect.sync(() => void following++),
              () => Effect.sync(() => void following--)
            ),
            () => backend.changes(request)
          )
        )
    })
  })
  const settle = Effect.repeat(Effect.yieldNow, { times: 100 })
  const pass = (millis: number) => Effect.repeat(Effect.andThen(TestClock.adjust(millis / 10), settle), { times: 9 })
  return Effect.gen(function* () {
    const spaces = Array.from({ length: 5 }, () => StoreTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.Int]) }))
    for (const space of spaces) {
      const taker = yield* Effect.forkChild(space.take([1]))
      yield* settle
      yield* space.out([1])
      yield* pass(100)
      assert.deepStrictEqual(taker.pollUnsafe()?._tag, "Success")
    }
    assert.isAtLeast(following, 5)
    yield* pass(3 * idleMillis)
    assert.strictEqual(following, 0)
    // The next wait starts it again.
    const reader = yield* Effect.forkChild(spaces[0]!.read([2]))
    yield* settle
    yield* spaces[1]!.out([2])
    yield* pass(100)
    assert.deepStrictEqual(reader.pollUnsafe()?._tag, "Success")
  }).pipe(Effect.provide(Store.layer(layer)))
})
