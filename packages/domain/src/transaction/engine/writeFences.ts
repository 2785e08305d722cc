/**
 * Makes a commit check that the collections which it writes have not been migrated or dropped since this process opened
 * them (`schema/generation.ts`).
 *
 * Each collection has one cell for that, which the process has read when it opened the collection. The commit names that
 * version, so the check costs no read. The cell joins the read set only at the commit. A transaction that waits would
 * otherwise follow all changes of the collection.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { SyncLane } from "../../backend/Backend.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Stale } from "./PendingCommit.ts"

/** What a process knows of its right to write to one collection. */
export interface WriteFence {
  readonly key: Key
  /** The cell as it was when the process opened the collection. */
  readonly cell: Cell | undefined
  /** Why the process must not write. */
  refusal: StoreError | undefined
  /**
   * Set while the process knows of no Schema in the collection. Another process may then create it with any kind or Schema,
   * which begins no generation. `key` is a cell that this would change, and `version` its version at the opening. `isOwn`
   * says whether a value of the cell is this process's Schema.
   */
  firstSchema: { readonly key: Key; readonly version: Version; readonly isOwn: (value: Value) => boolean } | undefined
  /** Opens the collection again, after the cell has changed. Later operations then get a new fence. */
  readonly renew: Effect.Effect<void, StoreError, any>
}

/**
 * Set while a process finishes what it has begun, for example when it acknowledges or requeues an item (`eventually.ts`).
 * If `migrate` has fenced the process off meanwhile, a refusal would lose the item, or keep it leased. So such a write
 * passes, as long as it stores no value under the old Schema.
 */
export const IsReleasing = Context.Reference<boolean>("@weft/domain/IsReleasing", { defaultValue: () => false })

/** The part of an attempt that `checkWriteFences` uses. */
interface Fenced {
  readonly journal: Journal
  readonly writeFences: ReadonlyArray<WriteFence> | undefined
  stale: Stale | undefined
}

/**
 * Adds the checks of an attempt's fences to its read set. A store in memory is asked at once instead. Sets
 * `attempt.stale` if a cell is known to have changed.
 */
export const checkWriteFences = (attempt: Fenced, sync?: SyncLane): void => {
  const { journal, writeFences } = attempt
  if (writeFences === undefined) return
  for (let i = 0; i < writeFences.length; i++) {
    const { cell, key } = writeFences[i]!
    if (sync === undefined && journal.find(key)?.read !== true) {
      journal.addRead(key, cell)
      continue
    }
    const actual = (sync === undefined ? journal.find(key)!.base : sync.cell(key))?.version ?? 0
    const expected = cell?.version ?? 0
    if (actual !== expected) attempt.stale ??= { keys: [{ key, expected, actual }], ranges: [], local: false }
  }
}
