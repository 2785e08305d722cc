/**
 * The mark of an import that is not complete, in the `History` of a collection. `ImportMarks.ts` writes it together
 * with `isDropping` and `isReset`. So no process opens the collection, and all continue afterwards. A version of Weft
 * that doesn't know the mark sees an unfinished reset.
 */
import * as Effect from "effect/Effect"
import { hasCode } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Value } from "../../../core/values/Value.ts"
import { reopen, type WriteFence } from "../../../stm/fences/writeFences.ts"
import { asAttempt, type Attempt } from "../../../stm/kernel/Attempt.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import { type History, historyKey, readStored, storedOf } from "./SchemaCells.ts"

/** Whether a drop or a reset has begun and not ended. */
export const isBeingDropped = ({ importing, isDropping }: History): boolean => isDropping && importing === undefined

/** Whether the cell of a collection's history has the mark. */
export const hasImportMark = (name: string, value: Value): boolean =>
  storedOf([{ key: historyKey(name), value }], name).history.importing !== undefined

/**
 * Called after each operation that has only read. If its snapshot has the mark, the transaction opens the collection
 * again, which fails until the import is complete. The mark comes and goes with a new revision, so the history is read
 * once for each revision.
 *
 * A known revision stays out of the read set, where it would make a waiting transaction follow the whole collection. But
 * the store must confirm it with cached reads: a key that is absent in the cache may have been set since, and then
 * removed by an import.
 */
export const checkWhole = (tx: TxView, name: string, fence: WriteFence): void => {
  const { root, snapshot } = asAttempt(tx)
  const { key, whole } = fence
  if (snapshot.version < 0) return
  if (hasKnownRevision(root, fence)) {
    if (snapshot.needsCheck && root.journal.find(key)?.read !== true) root.journal.addRead(key, whole.revision)
    return
  }
  const isNew = tx.versionOf(key) !== (whole.revision?.version ?? 0)
  if (isNew && readStored(tx, name).history.importing !== undefined) reopen(tx, fence)
  Object.assign(whole, { revision: root.journal.find(key)!.base, upTo: snapshot.version })
}

/** A revision only rises. So a snapshot has the known one if a later state in this process's memory still has it. */
const hasKnownRevision = ({ engine, version }: Attempt, { key, whole }: WriteFence): boolean => {
  const since = whole.revision?.version ?? 0
  if (version < since) return false
  if (version <= whole.upTo) return true
  const { readCache, sync } = engine.backend
  const latest = sync?.version ?? readCache?.version() ?? -1
  const cell = version <= latest ? (sync ?? readCache)!.cell(key) : "unknown"
  if (cell === "unknown" || (cell?.version ?? 0) !== since) return false
  whole.upTo = latest
  return true
}

/**
 * Called if a collection that is in use fails to open again. After an unfinished reset, each further operation must
 * open it, because most reads don't notice a reset.
 */
export const forgetOpenedAfter = (error: StoreError, store: StoreKey<any>): Effect.Effect<void, never, any> =>
  hasCode(error, "Resetting") ? Effect.map(store, ({ engine }) => engine.forgetOpened()) : Effect.void
