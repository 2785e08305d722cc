/** Rewrites the old values of jobs. Their records and their positions in the lists stay as they are. */
import { checkRoomToGrow } from "../../transaction/run/refusals.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../Collection.ts"
import { maxRecordBytes } from "../jobs/JobCells.ts"
import { decodeJob, encodeJob } from "../jobs/JobValue.ts"

/** `Collection.prepareRewrite` of a job queue. */
export const prepareJobRewrite = (base: Collection<any>, tx: TxView, items: ReadonlyArray<Item>): (() => void) => {
  const jobs = base.convertAll(items, ({ key, value: stored }) => {
    const { record, value } = decodeJob(stored)
    // A job without a value has no schema number, so it is never old.
    const next = base.upgrade(tx, value!, key)
    checkRoomToGrow(tx, key, next, maxRecordBytes)
    return encodeJob({ record, value: next })
  })
  return () => items.forEach(({ key }, i) => tx.set(key, jobs[i]!))
}
