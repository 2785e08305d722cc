/**
 * `JobQueue`: the parts of a `DJobs` queue that `JobsImpl.ts` passes to each file of this folder. Also has the
 * functions by which those files find a job and decode its value.
 */
import type * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { newerReads } from "../../schema/newerValues.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import type { StoredJob } from "../stored/JobKeys.ts"
import type { JobStates } from "../stored/states/JobStates.ts"

/** The parts that need no Schema. */
export interface JobIds {
  readonly ids: KeyOf<string>
  readonly cells: JobStates
}

/** The rows of an inbox that a call depends on. Default: all of its own queue. */
export interface Subject {
  readonly id?: string | undefined
  readonly queue?: string
}

/** Lets a call see the jobs that SQL has added (`inbox/CatchUp.ts`). */
export interface CatchesUp {
  readonly isEnabled: boolean
  /** Returns the result of `read`, unless rows must be relayed first. Then the transaction starts over. */
  before<A>(tx: TxView, read: () => A, subject?: Subject): A
  /** Like `before`, for a result that the caller may compare with its other reads, or wait on. */
  observe<A>(tx: TxView, read: () => A, subject?: Subject): A
  /** Like `before`, for a call of several transactions. */
  readonly now: Effect.Effect<void, StoreError, any>
}

export interface JobQueue<A> extends JobIds {
  readonly base: Collection<A>
  readonly catchUp: CatchesUp
}

/**
 * Returns the job with an id that comes from a caller. If a second job with this id waits to run after it, this returns
 * the first. Throws `StoreError` (`InvalidInput`) if the id is not valid.
 */
export const findJob = ({ cells, ids }: JobIds, tx: TxView, id: string): StoredJob | undefined => {
  ids.encode(cells.jobs, id)
  return cells.getJob(tx, id)
}

/** Like `findJob`, for an id whose job may still be in the inbox. */
export const findAddedJob = <A>(queue: JobQueue<A>, tx: TxView, id: string): StoredJob | undefined =>
  queue.catchUp.observe(tx, () => findJob(queue, tx, id), { id })

/**
 * When a transaction reads a value that a newer Schema has written, it may see only some of its fields. It notes that
 * under the value's key (`newerReads`). A job's cell moves with its state, so this returns a fixed key for the note.
 */
const sightingKey = ({ jobs }: JobQueue<unknown>["cells"], id: string) => jobs + encodePart(id)

/**
 * Call this when the user removes or replaces the value of a job. Throws `StoreError` (`Undecodable`) if the
 * transaction has seen only a part of that value, and has written a changed copy.
 */
export const noteValueRemoval = ({ cells }: JobIds, tx: TxView, id: string): void =>
  newerReads.noteRemoval(tx, sightingKey(cells, id))

/** Decodes the value of a job. Reads it first if it has a cell of its own. */
export const decodeValue = <A>(
  { base, cells }: JobQueue<A>,
  tx: TxView,
  job: StoredJob
): Result.Result<A, StoreError> => {
  const value = cells.getValue(tx, job)
  if (value !== undefined) return base.values.decodeOrError(tx, value, sightingKey(cells, job.id))
  const message = `The job ${JSON.stringify(job.id)} of ${JSON.stringify(cells.name)} has no value. An import may have lacked its line. Remove the job`
  return Result.fail(undecodable(message, { key: job.id }))
}

/** Returns the fields in which a list shows the value of a job. One value that can't be read must not fail the list. */
export const shownValue = <A>(queue: JobQueue<A>, tx: TxView, job: StoredJob) =>
  Result.match(decodeValue(queue, tx, job), {
    onSuccess: (value) => {
      if (newerReads.isAny)
        queue.base.values.track(tx, queue.cells.getValue(tx, job)!, sightingKey(queue.cells, job.id))
      return { value: Option.some(value) }
    },
    onFailure: ({ message }) => ({ value: Option.none<A>(), unreadable: message })
  })
