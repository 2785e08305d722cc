/**
 * The types of what a process computes for an entry in order to index it. `IndexCells.ts` and its callers share them.
 */
import type * as Result from "effect/Result"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"

/** The index cells of an entry, without the key of the entry. */
export type EntryCells = ReadonlySet<Key>

/** A stored entry with its index cells, or the reason why this process can't compute them. */
export interface IndexedEntry {
  /** The key of the entry in the store, without the prefix of the map. */
  readonly entrySuffix: Key
  readonly found: Result.Result<EntryCells, StoreError>
  /** Whether the entry is there, and has not expired. */
  readonly isLive: boolean
}
