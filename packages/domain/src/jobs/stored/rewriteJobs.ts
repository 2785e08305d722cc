/** Rewrites the old values of jobs. Their records and their positions in the lists stay as they are. */
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { checkRoomToGrow } from "../../transaction/run/refusals.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import { JobCells, maxRecordBytes } from "./JobCells.ts"
import { decodeJob, encodeJob } from "./JobValue.ts"

/** Prepares `migrate`'s rewrite of some jobs, and returns the function that writes them. */
export const prepareJobRewrite = (base: Collection<any>, tx: TxView, items: ReadonlyArray<Item>): (() => void) => {
  const jobs = base.values.convertAll(items, ({ key, value: stored }) => {
    const { record, value } = decodeJob(stored)
    // Only a `used` record has no value. Its schema number is 0, so `migrate` never passes it here.
    const next = base.values.reencode(tx, value!, key)
    checkRoomToGrow(tx, key, next, maxRecordBytes)
    return { record, value: next }
  })
  const cells = new JobCells(base.name)
  // The entry of a job may hold a copy of the old value. So a job is written by `replace`, which also rewrites its
  // entry. A next job has no entry.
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
