/**
 * Implements `follow` of an index. The obvious way is to follow the index cells in the store's change stream. But an
 * entry can change without a change of its index cells, and that stream would miss it. So this runs a live query, and
 * compares each result with the previous result.
 */
import type * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Version } from "../../../../core/commits/Version.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import type { Value } from "../../../../core/values/Value.ts"
import { hasSameContent } from "../../../../core/values/ValueMetadata.ts"
import { liveQuery } from "../../../../stm/live/liveQuery.ts"
import type { StoreKey } from "../../../../stm/engine/StoreKey.ts"
import type { Difference, Snapshot } from "../../base/Changes.ts"

/** An entry as it is stored, and as this process reads it. */
export interface Row<K, V> {
  /** The stored value. `undefined` if this process can't compute the entry's index keys. */
  readonly stored: Value | undefined
  readonly key: K
  readonly value: Result.Result<V, StoreError>
}

/** The rows in the order of the index, each under the key of its cell in the map. */
export type Rows<K, V> = ReadonlyMap<Key, Row<K, V>>

const snapshotOf = <K, V>(rows: Rows<K, V>, version: Version): Snapshot<K, V> => {
  const all = [...rows.values()]
  return {
    _tag: "Snapshot",
    version,
    entries: all.flatMap(({ key, value }) => (Result.isSuccess(value) ? [[key, value.success] as const] : [])),
    unreadable: all.flatMap(({ key, value }) => (Result.isFailure(value) ? [{ key, error: value.failure }] : []))
  }
}

const isSameRow = ({ stored: a }: Row<unknown, unknown>, { stored: b }: Row<unknown, unknown>): boolean =>
  a === b || (a !== undefined && b !== undefined && hasSameContent(a, b))

const differenceOf = <K, V>(
  before: Row<K, V> | undefined,
  after: Row<K, V> | undefined,
  version: Version
): Difference<K, V> => {
  const { key, value: last } = (after ?? before)!
  if (Result.isFailure(last))
    return { _tag: "Unreadable", key, version, isPresent: after !== undefined, error: last.failure }
  if (after === undefined) return { _tag: "Deleted", key, version, oldValue: last.success }
  return before === undefined || Result.isFailure(before.value)
    ? { _tag: "Added", key, version, value: last.success }
    : { _tag: "Updated", key, version, value: last.success, oldValue: before.value.success }
}

const differencesOf = <K, V>(before: Rows<K, V>, after: Rows<K, V>, version: Version): Array<Difference<K, V>> => {
  const differences: Array<Difference<K, V>> = []
  for (const [cellKey, row] of before) if (!after.has(cellKey)) differences.push(differenceOf(row, undefined, version))
  for (const [cellKey, row] of after) {
    const old = before.get(cellKey)
    if (old === undefined || !isSameRow(old, row)) differences.push(differenceOf(old, row, version))
  }
  return differences
}

/** Streams the rows that `read` returns, then how they change. */
export const followIndex = <K, V>(
  read: Effect.Effect<Rows<K, V>, StoreError, any>,
  store: StoreKey<any>,
  label: string
): Stream.Stream<Snapshot<K, V> | Difference<K, V>, StoreError, any> =>
  Stream.mapAccum(
    liveQuery(read, store, { label, equivalence: () => false }),
    (): Rows<K, V> | undefined => undefined,
    (before, { value, version }): readonly [Rows<K, V>, ReadonlyArray<Snapshot<K, V> | Difference<K, V>>] => [
      value,
      before === undefined ? [snapshotOf(value, version)] : differencesOf(before, value, version)
    ]
  )
