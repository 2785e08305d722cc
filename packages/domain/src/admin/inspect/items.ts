/**
 * Reads the first items of a queue or a tuple space, so that `weft problems` can find late work and dead letters. It
 * decodes no value, so it needs no Schema. Consumers change these cells all the time, so the reads stay out of the read
 * set.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { isExpiredNow } from "../../data/collections/base/Collection.ts"
import { type Key, prefixEnd, type Stamp } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { decodeFrom } from "../../core/keys/KeyDecode.ts"
import { failureOf } from "../../core/values/ValueMetadata.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { Store } from "../../stm/store/Store.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"

export interface Found {
  /** The version of the commit that has added it. */
  readonly version: number
  /** Only of a delayed item. */
  readonly dueMillis?: number | undefined
  readonly failure?: string | undefined
}

export interface Items {
  readonly waiting: ReadonlyArray<Found>
  readonly inFlight: ReadonlyArray<Found>
  readonly dead: ReadonlyArray<Found>
}

export const none: Items = { waiting: [], inFlight: [], dead: [] }

type Read = Effect.Effect<Items, StoreError, Store>

/** Most dead letters that are read. */
export const maxItems = 50

const first = (start: Key, limit: number) => ({ start, end: prefixEnd(start), limit })

const foundOf = ({ key, value }: Item): Found => ({
  // The cast is right, because the stamp is the only object in the key of an item.
  version: (decodeFrom(key, 0).findLast((part) => typeof part === "object") as Stamp).version,
  failure: failureOf(value)
})

const unexpired = (tx: TxView, items: ReadonlyArray<Item>) => items.filter(({ value }) => !isExpiredNow(tx, value))

/**
 * Returns the first ready, delayed and in-flight item of a queue, and its first dead letters. The layout of the keys is
 * that of `QueueCells`.
 */
export const ofQueue = (name: string): Read =>
  inSmallSteps(maxItems, (limit) =>
    Operation.make(Store, "inspect.items", (tx) => {
      const section = (part: string, most = 1) => first(encode([name, false, part]), most)
      const [ready, delayed] = [first(encode([name, true]), 1), section("delayed")]
      const [inFlight, dead] = [section("inFlight"), section("dead", limit)]
      tx.prefetch([], [ready, delayed, inFlight, dead])
      const withTime = (item: Item) => ({
        ...foundOf(item),
        dueMillis: Number(decodeFrom(item.key, delayed.start.length)[0])
      })
      return {
        waiting: [...unexpired(tx, tx.peek(ready)).map(foundOf), ...unexpired(tx, tx.peek(delayed)).map(withTime)],
        inFlight: tx.peek(inFlight).map(foundOf),
        dead: tx.peek(dead).map(foundOf)
      }
    })
  )

/** Like `ofQueue`, for the tuple space with these key prefixes. `waiting` has only the oldest tuple. */
export const ofSpace = (keys: { readonly tuples: Key; readonly inFlight: Key; readonly dead: Key }): Read =>
  inSmallSteps(maxItems, (limit) =>
    Operation.make(Store, "inspect.tuples", (tx) => {
      const [oldest, inFlight, dead] = [first(keys.tuples, 1), first(keys.inFlight, 1), first(keys.dead, limit)]
      tx.prefetch([], [oldest, inFlight, dead])
      return {
        waiting: tx.peek(oldest).map(foundOf),
        inFlight: tx.peek(inFlight).map(foundOf),
        dead: tx.peek(dead).map(foundOf)
      }
    })
  )
