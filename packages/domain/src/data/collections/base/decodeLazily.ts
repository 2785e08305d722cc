/** For the commands of `weft` that print many values. Their bytes are outside the heap, but their decoded forms are not. */
import type * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../backend/StoreError.ts"
import { Value } from "../../../core/values/Value.ts"
import type { Item } from "../../../stm/kernel/TxView.ts"
import type { Collection } from "./Collection.ts"

/** A local list or queue. `streamValues` is like `values`, but decodes each item only when it is pulled. */
export interface StreamsValues<Options, R = any> {
  streamValues(options: Options): Stream.Stream<unknown, StoreError, R>
}

export const decodeLazily = <A>(
  base: Collection<A>,
  read: Effect.Effect<ReadonlyArray<Item>, StoreError, any>
): Stream.Stream<A, StoreError, any> =>
  Stream.fromIterableEffect(read).pipe(
    Stream.rechunk(1),
    // A `Value` keeps what it has decoded to, so this decodes a copy.
    Stream.mapEffect(({ key, value }) =>
      base.operation("values", (tx) => base.values.decode(tx, new Value(value.bytes), key))
    )
  )
