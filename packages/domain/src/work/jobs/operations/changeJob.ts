/** Implements `change` of a `DJobs` queue: gives a job that has not started a new start time or priority. */
import { checkCallOptions } from "../../../backend/input/knownOptions.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDone } from "../stored/JobCells.ts"
import type { StoredJob } from "../stored/JobKeys.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import * as Groups from "../stored/limits/groups.ts"
import { finiteMillis, invalidJobInput, newJob } from "../stored/newJob.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { isDue } from "../stored/times/deadlines.ts"
import type { JobChange } from "../types/AddTypes.ts"
import { changeOptionNames } from "../types/optionNames.ts"
import { findAddedJob, type JobQueue } from "./JobQueue.ts"

/** When a job can start (`ready`), from when its delay counts, and the state that results. */
type Start = Pick<JobMetadata, "delayedAt" | "ready" | "state">

/**
 * Stores a job with `metadata`, but takes its start time and its state from `start`. If the job was due, the new time
 * must be in the future. The job then leaves its group, or it would block the group's other jobs until that time.
 */
const reschedule = (tx: TxView, states: JobStates, job: StoredJob, metadata: JobMetadata, start: Start): void => {
  const { delayedAt, ready, state } = start
  // A follow-up job stays blocked until its predecessor is done, so `follows` records whether it is also delayed.
  const follows = metadata.follows && { ...metadata.follows, isDelayed: state === "delayed" || undefined }
  // `setAside` would restore the old position of a job that a process could not decode. The new time overrides it.
  const moved = { ...metadata, state, ready, delayedAt, follows, setAside: undefined }
  if (!isDue(job.metadata)) return states.move(tx, job, moved)
  const ungrouped: JobMetadata = { ...moved, ...Groups.noGroupFields, state: follows === undefined ? state : "blocked" }
  Groups.leave(tx, states, job, (leaving) => states.replace(tx, leaving, { ...job, metadata: ungrouped }))
}

/** Returns `false`, and changes nothing, if the job does not exist, is running, is done, or is being cancelled. */
export const changeJob = <A>(queue: JobQueue<A>, tx: TxView, id: string, change: JobChange): boolean => {
  const { cells } = queue
  checkCallOptions("A change", change, changeOptionNames)
  const current = findAddedJob(queue, tx, id)
  const requested = newJob(tx, { ...change, id }).metadata
  if (current?.metadata.schedule !== undefined)
    throw invalidJobInput(`The id ${JSON.stringify(id)} belongs to a schedule. \`repeat\` changes a schedule`)
  // If a follow-up job with the same id was added during a run, the change applies to that job.
  const job = current && (cells.nextOf(tx, current) ?? current)
  if (job === undefined || isDone(job.metadata) || job.metadata.state === "active" || job.metadata.cancel !== undefined)
    return false
  const { priority, startBy, startWithin } = job.metadata
  const hasNewTime = (change.at ?? change.delay) !== undefined
  const metadata = {
    ...job.metadata,
    priority: change.priority ?? priority,
    startBy: hasNewTime && startWithin !== undefined ? finiteMillis(Math.floor(requested.ready) + startWithin) : startBy
  }
  if (hasNewTime && (requested.state === "delayed" || !isDue(metadata))) reschedule(tx, cells, job, metadata, requested)
  else cells.replace(tx, job, { ...job, metadata })
  return true
}
