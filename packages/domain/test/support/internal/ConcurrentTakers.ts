/**
 * Measures the extra work when many fibers take items from one queue at the same time, each in a transaction of its
 * own. The result counts attempts and commits instead of time, so it is the same on every machine.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"

const queue = DQueue.make("queue", { value: Schema.Int })
const taken = DMap.make("taken", { key: Schema.Int, value: Schema.Int })

export interface TakeCost {
  /** Attempts of a transaction for each item taken. 1 means that no transaction had to be retried. */
  readonly attemptsPerItem: number
  /** Transactions that the store commits together, on average. */
  readonly transactionsPerCommit: number
}

/** Lets each fiber take `itemsPerFiber` items. Dies if one is lost, taken twice, or out of order within a fiber. */
export const measureTakes = (fibers: number, itemsPerFiber: number): Effect.Effect<TakeCost, StoreError, Store> =>
  Effect.gen(function* () {
    const { stats } = (yield* Store).engine
    const offerItems = (count: number) => queue.offerAll(Array.from({ length: count }, (_, i) => i))
    // The first use of a collection registers its schema.
    yield* offerItems(1)
    yield* Effect.flatMap(queue.take, (item) => taken.set(item, -1))
    yield* offerItems(fibers * itemsPerFiber)
    const before = { ...stats }
    const takeItems = (name: number) =>
      Effect.gen(function* () {
        let lastItem = -1
        for (let i = 0; i < itemsPerFiber; i++) {
          const item = yield* Tx.transact(Effect.tap(queue.take, (item) => taken.set(item, name)))
          if (item <= lastItem) return yield* Effect.die(new Error(`${item} was taken after ${lastItem}`))
          lastItem = item
        }
      })
    yield* Effect.all(
      Array.from({ length: fibers }, (_, i) => takeItems(i)),
      { concurrency: "unbounded", discard: true }
    )
    const after = { ...stats }
    const size = yield* taken.size
    if (size !== fibers * itemsPerFiber)
      return yield* Effect.die(new Error(`${size} of ${fibers * itemsPerFiber} items were taken`))
    return {
      attemptsPerItem: (after.attempts - before.attempts) / size,
      transactionsPerCommit: (after.batchedRequests - before.batchedRequests) / (after.batches - before.batches)
    }
  })
