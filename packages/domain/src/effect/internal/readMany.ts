/** Makes functions that read many entries, or many ranges, of a map in one round trip. `Mailbox.ts` uses them. */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Description from "../../data/collections/base/Description.ts"
import type { DMap } from "../../data/collections/map/DMap.ts"
import { KeyOf } from "../../data/schema/Key.ts"
import { type Range, rangeOf } from "../../data/schema/KeyRange.ts"
import type { Store } from "../../stm/store/Store.ts"

type Read<A> = Effect.Effect<ReadonlyArray<A>, StoreError, Store>

export const readMany = <K, V>(map: DMap<K, V>) => {
  const { base, key } = Description.of(map)!
  const keys = new KeyOf<K>(key!, `map ${JSON.stringify(map.name)}`)
  return {
    /** Returns the value of each key, or `undefined`. */
    get: (wanted: ReadonlyArray<K>): Read<V | undefined> =>
      base.operation("getMany", (tx) => {
        const all = wanted.map((key) => keys.encode(base.items, key))
        tx.prefetch(all, [])
        return all.map((at): V | undefined => {
          const value = base.getLive(tx, at)
          return value === undefined ? undefined : base.values.decode(tx, value, at)
        })
      }),
    /** Returns the entries of each range. */
    ranges: (wanted: ReadonlyArray<Range<K>>): Read<ReadonlyArray<readonly [K, V]>> =>
      base.operation("rangesOf", (tx) => {
        const all = wanted.map((range) => rangeOf(base.items, keys, range))
        tx.prefetch([], all)
        return all.map((range) =>
          tx
            .range(range)
            .map(({ key, value }): readonly [K, V] => [
              keys.decode(key, base.items.length),
              base.values.decode(tx, value, key)
            ])
        )
      })
  }
}
