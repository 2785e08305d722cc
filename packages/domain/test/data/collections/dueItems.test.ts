/** A take from a queue reads a little beyond the delayed items that are due. It must return none of the later ones. */
import { assert, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { TestClock } from "effect/testing"
import { DPriorityQueue, DQueue, Store } from "../../../src/index.ts"

const value = Schema.Int

for (const queue of [DQueue.make("plain", { value }), DPriorityQueue.make("with priorities", { value })])
  it.effect(`each delayed item can be taken exactly when it is due: ${queue.name}`, () =>
    Effect.gen(function* () {
      for (let delay = 1; delay <= 120; delay++) yield* queue.offer(delay, { delay })
      for (let millis = 1; millis <= 120; millis++) {
        yield* TestClock.adjust(1)
        assert.deepStrictEqual(yield* queue.pollUpTo(10), [millis])
      }
    }).pipe(Effect.provide(Store.layerMemory))
  )
