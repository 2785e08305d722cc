/** What it costs to interrupt many takers that wait in a store. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { assert, it } from "vitest"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { withoutSyncMethods } from "@weft/domain/test/CollectionSuite"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"

const takers = 200

it("many takers that are interrupted together do not each scan all tickets for their own", async () => {
  let rangesChecked = 0
  const layer = Layer.effect(
    Backend,
    Effect.map(Backend, (backend) =>
      Backend.of({
        ...backend,
        commit: (requests) => {
          for (const { ranges } of requests) rangesChecked += ranges.length
          return backend.commit(requests)
        }
      })
    )
  ).pipe(Layer.provide(withoutSyncMethods(MemoryBackend.layer())))
  const program = Effect.gen(function* () {
    const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int, Schema.Int]) })
    const numbers = Array.from({ length: takers }, (_, i) => i)
    const fibers = yield* Effect.forEach(numbers, (i) => Effect.forkChild(space.take([i, 0])))
    while ((yield* space.interests).length < takers) yield* Effect.yieldNow
    // A search reads a range.
    rangesChecked = 0
    yield* Fiber.interruptAll(fibers)
    assert.isBelow(rangesChecked, takers / 2)
    assert.deepStrictEqual(yield* space.interests, [])
  })
  await Effect.runPromise(Effect.provide(program, Store.layer(layer)))
})
