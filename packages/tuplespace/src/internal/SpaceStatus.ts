/**
 * Returns how old the tuples of a space in a store are, and which takes wait. It needs only the name of the space, not
 * its definition, so web pages and command lines can show any space.
 */
import type * as Effect from "effect/Effect"
import { isExpiredNow, Operation, type TxView } from "@weft/domain/unstable"
import { type Key, type Stamp } from "@weft/domain/core/keys/Key"
import { encode, encodePart } from "@weft/domain/core/keys/KeyCodec"
import { decodeFrom } from "@weft/domain/core/keys/KeyDecode"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { maskPrefix, rangeOf, SpaceKeys, stampOf } from "./SpaceKeys.ts"
import { ticketsBelow } from "./TakerTickets.ts"
import type { Interest } from "../TupleSpace.ts"

export const keysOf = (name: string): SpaceKeys =>
  new SpaceKeys({ items: encode([name, true]), index: encode([name, false]), meta: encode([name, null]) })

/** Returns the takes that wait, in the order of their arrival. Reads that wait are known only to their processes. */
export const takersOf = (name: string): Effect.Effect<ReadonlyArray<Interest>, StoreError, Store> =>
  Operation.make(Store, `${name}.status`, (tx) =>
    ticketsBelow(tx, keysOf(name).tickets).map(({ content, stamp }) => ({
      takes: true,
      stamp,
      template: content.shown
    }))
  )

export const hasTakers = (name: string): Effect.Effect<boolean, StoreError, Store> =>
  Operation.make(Store, `${name}.status`, (tx) => tx.peek(rangeOf(keysOf(name).tickets, 1)).length > 0)

/**
 * Returns the stamps of some tuples that begin with `first`. It uses the indexes that cover the first field, whose
 * masks are odd. So it finds none if no template has ever had a value there.
 */
const stampsBy = (tx: TxView, keys: SpaceKeys, first: string, limit: number): ReadonlyArray<Key> => {
  const ranges = tx
    .peek(rangeOf(keys.masks))
    .map(({ key }) => decodeFrom(key, keys.masks.length).map(Number))
    .filter(([, mask = 0]) => mask % 2 === 1)
    .map(([arity, mask]) => rangeOf(keys.entries + maskPrefix(arity!, mask!) + encodePart(first), limit))
  tx.prefetch([], ranges)
  return [...new Set(ranges.flatMap((range) => tx.peek(range).map(({ key }) => stampOf(key))))].sort().slice(0, limit)
}

/**
 * Returns the versions at which up to `limit` tuples were added, the oldest first. With `first`, only of those that begin
 * with this string. The reads stay out of the read set.
 */
export const versionsOf = (
  name: string,
  first: string | undefined,
  limit: number
): Effect.Effect<ReadonlyArray<number>, StoreError, Store> =>
  Operation.make(Store, `${name}.status`, (tx) => {
    const keys = keysOf(name)
    const ranges =
      first === undefined
        ? [rangeOf(keys.tuples, limit)]
        : stampsBy(tx, keys, first, limit).map((stamp) => rangeOf(keys.tuples + stamp, 1))
    tx.prefetch([], ranges)
    const tuples = ranges.flatMap((range) => tx.peek(range)).filter(({ value }) => !isExpiredNow(tx, value))
    // The cast is right, because the key of a tuple ends with its stamp.
    return tuples.map(({ key }) => (decodeFrom(stampOf(key), 0)[0] as Stamp).version)
  })
