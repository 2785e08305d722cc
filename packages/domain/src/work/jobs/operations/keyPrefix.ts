/**
 * Decides the idempotency key of a job that is added under an id of the caller. A key stands for one value: a service
 * that remembers keys would take a new value under an old key for a repeated call, and ignore it.
 *
 * So a value that must be told from the earlier ones of its id gets a unique mark. It is stored as the end of
 * the job's `prefix`, and not in a field of its own. Workers of every release put the prefix before the key, and keep
 * it in retries and exports, so they all make the same key.
 *
 * The first value of a plain id has no mark, because an earlier release may have sent its key. A later value gets one
 * only if the id's job, or else the digest of its last value (`LastValues.ts`), shows that the value has changed.
 */
import * as Result from "effect/Result"
import { looksSame } from "../../../backend/content.ts"
import { fromBytes } from "../../../core/keys/Key.ts"
import { jsonValue } from "../../../core/values/JsonValue.ts"
import type { Value } from "../../../core/values/Value.ts"
import { withSchemaNumber } from "../../../core/values/ValueCodec.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDone } from "../stored/JobCells.ts"
import type { Given, StoredJob } from "../stored/JobKeys.ts"
import { getLastValue, lastValueKey } from "../stored/LastValues.ts"
import { type NewJobOptions, uniqueSeed } from "../stored/newJob.ts"
import { sweepLater } from "../stored/states/sweepLater.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import { decodeValue, type JobIds, type JobQueue } from "./JobQueue.ts"
import { DigestedValue } from "./valueDigests.ts"

/** A store's prefix has no dot. */
const markPattern = /v\..*$/

export const markOf = (prefix: string | undefined): string | undefined => prefix?.match(markPattern)?.[0]

export const newMark = (tx: TxView): string => `v.${uniqueSeed(tx)}`

export const withMark = (prefix: string | undefined, mark: string | undefined): string | undefined =>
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
  if (!("catchUp" in queue)) return false
  const both = Result.all([decodeValue(queue, tx, last), decodeValue(queue, tx, job)])
  return Result.isSuccess(both) && looksSame(...both.success, "asStored")
}

/** Returns the prefix of a new job whose id still has the job `last`. */
const prefixAfter = (queue: JobIds, tx: TxView, job: Given, last: StoredJob, isPlain: boolean): string | undefined => {
  const { prefix } = job.metadata
  // A series gets many values, so it decodes only those of the same size.
  const isSame =
    (isPlain || !isDone(last.metadata)) &&
    (hasSameBytes(queue, tx, last, job) || ((isPlain || hasSameSize(last, job)) && decodesSame(queue, tx, last, job)))
  if (!isSame) return withMark(prefix, newMark(tx))
  // A job that is not done may have sent its key already. After one that is done, the store's prefix may be new.
  return isDone(last.metadata) ? withMark(prefix, markOf(last.metadata.prefix)) : last.metadata.prefix
}

/** Whether the last value of a job's id matters. Weft's own queues, which have no inbox, send no keys. */
export const hasLastValue = (queue: JobIds | JobQueue<unknown>, { id, hasOwnId = id !== undefined }: NewJobOptions) =>
  hasOwnId && (!("catchUp" in queue) || queue.catchUp.isEnabled)

/**
 * Returns the prefix of a new job, whose metadata has the store's prefix, and remembers its value. `last` is the newest
 * job of its id, if the store still has one. `input` is the decoded value, if that is known.
 */
export const keyPrefixOf = (
  queue: JobIds,
  tx: TxView,
  job: Given & { readonly input: unknown },
  last: StoredJob | undefined,
  options: AddOptions
): string | undefined => {
  const { base, cells } = queue
  // A plain id names one piece of work. Unless its value is known to have changed, adding it again is a repetition.
  const isPlain = !isSeries(job, options)
  const isRemembered = hasLastValue(queue, options)
  const known = isRemembered ? getLastValue(tx, cells, job.id) : undefined
  // A series needs no digest, unless its id was plain before, and may be so again.
  const value = isRemembered && (isPlain || known) ? new DigestedValue(tx, queue, job.value, job.input) : undefined
  const prefix =
    last !== undefined && last.metadata.state !== "used"
      ? prefixAfter(queue, tx, job, last, isPlain)
      : withMark(job.metadata.prefix, !isPlain || (known && value!.differsFrom(known)) ? newMark(tx) : known?.mark)
  if (value === undefined) return prefix
  tx.set(lastValueKey(cells, job.id), jsonValue({ ...value.digest, mark: markOf(prefix) }))
  if (base !== undefined) sweepLater(tx, base.store, cells.name)
  return prefix
}

/** Runs the codecs that `keyPrefixOf` will need for these jobs together. Each would otherwise stop the operation. */
export const prepareDigests = (
  queue: JobIds,
  tx: TxView,
  jobs: ReadonlyArray<NewJobOptions>,
  values: ReadonlyArray<Value>,
  inputs: ReadonlyArray<unknown>
): void => {
  if (queue.base?.waitsForCodec !== true) return
  queue.base.values.convertAll([...jobs.entries()], ([i, job]) => {
    if (!hasLastValue(queue, job)) return undefined
    const [value, known] = [new DigestedValue(tx, queue, values[i]!, inputs[i]), getLastValue(tx, queue.cells, job.id!)]
    return [value.digest, known && value.differsFrom(known)]
  })
}
