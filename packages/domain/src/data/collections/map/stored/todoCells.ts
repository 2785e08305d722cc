/**
 * Finds the `todo` cells of an index. An entry has one if it is pending for all processes, and one after the marker
 * `forNewerRelease` if it is pending only for those that know all its fields.
 */
import type { Range } from "../../../../core/commits/Commit.ts"
import { forNewerRelease } from "../../../../core/commits/Generations.ts"
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { Collection } from "../../base/Collection.ts"

interface Index {
  readonly base: Collection<any>
  readonly changedEntries: Key
}

/** Returns the range of the `todo` cells of the entries that are pending for this process. */
export const pendingRange = ({ base, changedEntries: start }: Index, tx: TxView): Range => ({
  start,
  end: base.values.hasNewerSchema(tx) ? start + forNewerRelease : prefixEnd(start)
})

/** Returns the suffix of an entry from what follows the prefix in the key of its `todo` cell. */
export const entryOf = (suffix: Key): Key => (suffix.startsWith(forNewerRelease) ? suffix.slice(1) : suffix)

/** Leaves out the entries that have a `todo` cell after one of these markers. */
export const unlessPending = (
  index: Index,
  tx: TxView,
  entrySuffixes: ReadonlyArray<Key>,
  markers: ReadonlyArray<Key>
) => {
  const todosOf = (entrySuffix: Key) => markers.map((marker) => index.changedEntries + marker + entrySuffix)
  tx.prefetch(entrySuffixes.flatMap(todosOf), [])
  return entrySuffixes.filter((entrySuffix) => todosOf(entrySuffix).every((todo) => tx.get(todo) === undefined))
}
