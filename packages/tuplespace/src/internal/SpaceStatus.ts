/**
 * Returns how many tuples a tuple space in a store has, and which takes wait. It needs only the name of the space, not
 * its definition, so web pages and command lines can show any space.
 */
import type * as Effect from "effect/Effect"
import { Operation } from "@weft/domain/extension"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { SpaceKeys } from "./SpaceKeys.ts"
import { ticketsBelow } from "./TakerTickets.ts"
import type { Interest } from "../TupleSpace.ts"

export interface SpaceStatus {
  /** The number of tuples, at most `maxCounted`. */
  readonly tuples: number
  /** The takes that wait, in the order of their arrival. Reads that wait are known only to their processes. */
  readonly takers: ReadonlyArray<Interest>
}

/** Tuples are counted up to this number, because each is read. */
export const maxCounted = 1_000

export const keysOf = (name: string): SpaceKeys =>
  new SpaceKeys({ items: encode([name, true]), index: encode([name, false]), meta: encode([name, null]) })

/** Returns the state of the space called `name`. An unknown name gives an empty one. */
export const get = (name: string): Effect.Effect<SpaceStatus, StoreError, Store> => {
  const keys = keysOf(name)
  return Operation.make(Store, `${name}.status`, (tx) => ({
    tuples: tx.range({ start: keys.tuples, end: prefixEnd(keys.tuples), limit: maxCounted }).length,
    takers: ticketsBelow(tx, keys.tickets).map(({ record, stamp }) => ({ takes: true, stamp, template: record.shown }))
  }))
}
