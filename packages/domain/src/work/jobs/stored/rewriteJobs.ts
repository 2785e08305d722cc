/**
 * The hooks by which `Migrations` checks and rewrites the old values of jobs. A job's state and its position in its
 * list stay as they are.
 */
import type { Collection, Examiner } from "../../../data/collections/base/Collection.ts"
import { checkRoomToGrow } from "../../../stm/kernel/refusals.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { JobCells, maxMetadataBytes } from "./JobCells.ts"

/** Rewrites some entries and large values for `migrate`. */
export const rewriteJobs = (base: Collection<any>, tx: TxView, items: ReadonlyArray<Item>): void => {
  const cells = new JobCells(base.name)
  base.values.convertAll(items, (item) => {
    const job = item.key.startsWith(cells.entries) ? cells.jobAt(item) : undefined
    // An entry without a value has the schema number 0, so `migrate` never passes it here.
    const value = base.values.reencode(tx, job === undefined ? item.value : job.value!, item.key)
    checkRoomToGrow(tx, item.key, value, maxMetadataBytes)
    // The new value may be too large for its entry, so `replace` writes it.
    if (job === undefined) tx.set(item.key, value)
    else cells.replace(tx, job, { ...job, value })
  })
}

/** `Hooks.examiner` of a job queue. */
export const jobExaminer = (base: Collection<any>, tx: TxView): Examiner => {
  const cells = new JobCells(base.name)
  return (item) =>
    base.values.examine(tx, item.key.startsWith(cells.entries) ? cells.jobAt(item).value! : item.value, item.key)
}
