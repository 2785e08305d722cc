/**
 * Decides the idempotency key of a job that is added under an id of the caller. A key stands for one value: a service
 * that remembers keys would take a new value under an old key for a repeated call, and ignore it.
 *
 * So a value that must be told from the earlier ones of its id gets a unique mark. It is stored as the end of
 * the job's `prefix`, and not in a field of its own. Workers of every release put the prefix before the key, and keep
 * it in retries and exports, so they all make the same key.
 */
import * as Result from "effect/Result"
import { looksSame } from "../../../backend/content.ts"
import { fromBytes } from "../../../core/keys/Key.ts"
import type { Value } from "../../../core/values/Value.ts"
import { withSchemaNumber } from "../../../core/values/ValueCodec.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDone } from "../stored/JobCells.ts"
import type { Given, StoredJob } from "../stored/JobKeys.ts"
import { uniqueSeed } from "../stored/newJob.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import { decodeValue, type JobIds, type JobQueue } from "./JobQueue.ts"

/** A store's prefix has no dot. */
const markPattern = /v\..*$/

const withMark = (prefix: string | undefined, mark: string | undefined): string | undefined =>
  prefix === undefined || mark === undefined ? (prefix ?? mark) : `${prefix}:${mark}`

/**
 * Whether the options say that the id gets a series of values. Each then needs a mark, since the store forgets a job
 * that is done. An id that is unique forever gets only one value.
 */
const isSeries = ({ metadata: { added, uniqueUntil = added } }: Given, { onDuplicate = "keep" }: AddOptions): boolean =>
  onDuplicate !== "keep" || (uniqueUntil > added && uniqueUntil < Number.MAX_VALUE)

const textOf = (value: Value): string => fromBytes(withSchemaNumber(value.bytes, 0))

const hasSameSize = (last: StoredJob, { value }: Given): boolean =>
  (last.metadata.valueBytes ?? last.value?.size) === value.size

const hasSameBytes = ({ cells }: JobIds, tx: TxView, last: StoredJob, job: Given): boolean => {
  // The size spares the read of a large value.
  const stored = hasSameSize(last, job) ? cells.getValue(tx, last) : undefined
  return stored !== undefined && textOf(stored) === textOf(job.value)
}

/** Equal values differ in their bytes if they are encrypted, or if the Schema has changed. */
const decodesSame = (queue: JobIds | JobQueue<unknown>, tx: TxView, last: StoredJob, job: Given): boolean => {
  if (!("base" in queue)) return false
  const both = Result.all([decodeValue(queue, tx, last), decodeValue(queue, tx, job)])
  return Result.isSuccess(both) && looksSame(...both.success, "asStored")
}

/**
 * Returns the prefix of a new job, whose metadata has the store's prefix. `last` is the newest job of its id, if the
 * store still has one.
 */
export const keyPrefixOf = (
  queue: JobIds,
  tx: TxView,
  job: Given,
  last: StoredJob | undefined,
  options: AddOptions
): string | undefined => {
  const { prefix } = job.metadata
  const newMark = () => withMark(prefix, `v.${uniqueSeed(tx)}`)
  // A plain id names one piece of work. Unless its value is known to have changed, adding it again is a repetition.
  const isPlain = !isSeries(job, options)
  if (last === undefined || last.metadata.state === "used") return isPlain ? prefix : newMark()
  if (isDone(last.metadata) && !isPlain) return newMark()
  // A series gets many values, so it decodes only those of the same size.
  const mayBeEqual = isPlain || hasSameSize(last, job)
  if (!hasSameBytes(queue, tx, last, job) && !(mayBeEqual && decodesSame(queue, tx, last, job))) return newMark()
  // A job that is not done may have sent its key already. After one that is done, the store's prefix may be new.
  return isDone(last.metadata) ? withMark(prefix, last.metadata.prefix?.match(markPattern)?.[0]) : last.metadata.prefix
}
