/** Rewrites the old values of jobs. Their records and their positions in the lists stay as they are. */
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { checkRoomToGrow } from "../../transaction/run/refusals.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import { JobCells, maxRecordBytes } from "./JobCells.ts"
import { decodeJob, encodeJob } from "./JobValue.ts"

/** `Collection.prepareRewrite` of a job queue. */
export const prepareJobRewrite = (base: Collection<any>, tx: TxView, items: ReadonlyArray<Item>): (() => void) => {
  const jobs = base.convertAll(items, ({ key, value: stored }) => {
    const { record, value } = decodeJob(stored)
    // A job without a value has no schema number, so it is never old.
    const next = base.upgrade(tx, value!, key)
    checkRoomToGrow(tx, key, next, maxRecordBytes)
    return { record, value: next }
  })
  const cells = new JobCells(base.name)
  // The entry of a job may have a copy of it.
  const listed = items.map(({ key }) =>
    key.startsWith(cells.jobs) ? cells.getJob(tx, decodePart(key, cells.jobs.length).part as string) : undefined
  )
  return () =>
    items.forEach(({ key }, i) => {
      const before = listed[i]
      if (before === undefined) tx.set(key, encodeJob(jobs[i]!))
      else cells.replace(tx, before, { ...before, value: jobs[i]!.value })
    })
}
