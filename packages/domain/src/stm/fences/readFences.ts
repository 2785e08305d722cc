/**
 * Keeps a transaction from reading a part of an import. An import marks its collections (`importMark.ts`), and the mark
 * comes and goes with a new revision. So a reader compares the revision, and looks for the mark once in each.
 */
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { reopen, type WriteFence } from "./writeFences.ts"

/**
 * Called after each operation that has only read. If its snapshot has the mark, the transaction opens the collection
 * again, which fails until the import is complete.
 *
 * A known revision stays out of the read set, where it would make a waiting transaction follow the whole collection. But
 * the store must confirm it with cached reads: a key that is absent in the cache may have been set since, and then
 * removed by an import.
 */
export const checkWhole = (tx: TxView, fence: WriteFence, isImporting: (tx: TxView) => boolean): void => {
  const { root, snapshot } = asAttempt(tx)
  const { key, whole } = fence
  if (snapshot.version < 0) return
  if (hasKnownRevision(root, fence)) {
    if (snapshot.needsCheck && root.journal.find(key)?.read !== true) root.journal.addRead(key, whole.revision)
    return
  }
  const isNew = tx.versionOf(key) !== (whole.revision?.version ?? 0)
  if (isNew && isImporting(tx)) reopen(tx, fence)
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
