/**
 * A fiber that is interrupted during a transaction has left it. What its finalizers do is not part of the transaction.
 */
import { assert, describe, it } from "vitest"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as DCounter from "../../src/data/collections/DCounter.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { atEveryMoment } from "../support/internal/Interruptions.ts"

describe("a transaction that is interrupted at any of its operations", () => {
  it("does not roll back the writes of its caller's finalizer", async () => {
    const done = DCounter.make("done")
    const ended = DCounter.make("ended")
    let victims = 0
    const interruptions = await Effect.runPromise(
      Effect.gen(function* () {
        const struck = yield* atEveryMoment((forkInterrupted) =>
          Effect.gen(function* () {
            const begun = { isBegun: false }
            const self = Effect.uninterruptibleMask((restore) => {
              begun.isBegun = true
              return Effect.onExit(restore(Tx.transact(done.increment)), () => Effect.orDie(ended.increment))
            })
            yield* Fiber.await(yield* forkInterrupted(self))
            if (begun.isBegun) victims++
          })
        )
        assert.strictEqual(yield* ended.get, victims)
        return struck
      }).pipe(Effect.provide(Store.layerMemory))
    )
    assert.isAbove(interruptions, 2)
  })
})
