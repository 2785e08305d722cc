/** Looks at the first items of a queue or a tuple space, without their Schema. The reads stay out of the read set. */
import type * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import { isExpiredNow } from "../../collections/base/Collection.ts"
import { type Key, prefixEnd, type Stamp } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { decodeFrom } from "../../core/keys/KeyDecode.ts"
import { tupleName } from "../../core/reports/Stats.ts"
import { codecBytes, decodeString } from "../../core/values/ValueCodec.ts"
import { failureOf, withoutMetadata } from "../../core/values/ValueMetadata.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import { inSmallSteps } from "../../transaction/StepLimit.ts"
import { Store } from "../../transaction/Store.ts"

export interface Found {
  /** The version of the commit that has added it. */
  readonly version: number
  /** Only of a tuple: as `tupleName` gives it. */
  readonly name?: string | undefined
  /** Only of a delayed item. */
  readonly dueMillis?: number | undefined
  readonly failure: string | undefined
}

export interface Items {
  readonly waiting: ReadonlyArray<Found>
  readonly inFlight: ReadonlyArray<Found>
  readonly dead: ReadonlyArray<Found>
}

type Read = Effect.Effect<Items, StoreError, Store>

/** Most dead letters that are read, and most tuples at each end of a space. */
export const maxItems = 50

const first = (start: Key, limit: number) => ({ start, end: prefixEnd(start), limit })

const foundOf = ({ key, value }: Item): Found => ({
  // The cast is right, because the stamp is the only object in the key of an item.
  version: (decodeFrom(key, 0).findLast((part) => typeof part === "object") as Stamp).version,
  failure: failureOf(value)
})

const unexpired = (tx: TxView, items: ReadonlyArray<Item>) => items.filter(({ value }) => !isExpiredNow(tx, value))

/** The keys are those of `QueueCells`. */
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

const nameOf = ({ value }: Item): string | undefined =>
  Result.getOrUndefined(
    Result.try(() => tupleName(JSON.parse(decodeString(withoutMetadata(value.bytes), codecBytes.json))))
  )

/** The oldest tuples may be data that stays, so this also reads the newest. */
export const ofSpace = (keys: { readonly tuples: Key; readonly inFlight: Key; readonly dead: Key }): Read =>
  inSmallSteps(maxItems, (limit) =>
    Operation.make(Store, "inspect.tuples", (tx) => {
      const [oldest, inFlight, dead] = [first(keys.tuples, limit), first(keys.inFlight, 1), first(keys.dead, limit)]
      const newest = { ...oldest, reverse: true }
      tx.prefetch([], [oldest, newest, inFlight, dead])
      const tuples = new Map([...tx.peek(oldest), ...tx.peek(newest).toReversed()].map((item) => [item.key, item]))
      return {
        waiting: unexpired(tx, [...tuples.values()]).map((item) => ({ ...foundOf(item), name: nameOf(item) })),
        inFlight: tx.peek(inFlight).map(foundOf),
        dead: tx.peek(dead).map(foundOf)
      }
    })
  )
