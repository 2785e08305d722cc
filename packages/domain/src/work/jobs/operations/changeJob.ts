/** Implements `change` of a `DJobs` queue: gives a job that has not started another time or priority. */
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

/**
 * Gives a job the new `metadata`, with the state and the time of `time`. If the job was due, the new time must be in
 * the future. The job then leaves its group, because it would otherwise block the group's other jobs until that time.
 */
const reschedule = (tx: TxView, cells: JobStates, job: StoredJob, metadata: JobMetadata, time: JobMetadata): void => {
  const { delayedAt, ready, state } = time
  const follows = metadata.follows && { ...metadata.follows, isDelayed: state === "delayed" || undefined }
  const moved = { ...metadata, state, ready, delayedAt, follows, setAside: undefined }
  if (!isDue(job.metadata)) return cells.move(tx, job, moved)
  const outside: JobMetadata = { ...moved, ...Groups.outside, state: follows === undefined ? state : "blocked" }
  Groups.leave(tx, cells, job, (leaving) => cells.replace(tx, leaving, { ...job, metadata: outside }))
}

export const changeJob = <A>(queue: JobQueue<A>, tx: TxView, id: string, change: JobChange): boolean => {
  const { cells } = queue
  checkCallOptions("A change", change, changeOptionNames)
  const first = findAddedJob(queue, tx, id)
  const given = newJob(tx, { ...change, id }).metadata
  if (first?.metadata.schedule !== undefined)
    throw invalidJobInput(`The id ${JSON.stringify(id)} belongs to a schedule. \`repeat\` changes a schedule`)
  const job = first && (cells.nextOf(tx, first) ?? first)
  if (job === undefined || isDone(job.metadata) || job.metadata.state === "active" || job.metadata.cancel !== undefined)
    return false
  const { priority, startBy, startWithin } = job.metadata
  const hasTime = (change.at ?? change.delay) !== undefined
  const metadata = {
    ...job.metadata,
    priority: change.priority ?? priority,
    startBy: hasTime && startWithin !== undefined ? finiteMillis(Math.floor(given.ready) + startWithin) : startBy
  }
  if (hasTime && (given.state === "delayed" || !isDue(metadata))) reschedule(tx, cells, job, metadata, given)
  else cells.replace(tx, job, { ...job, metadata })
  return true
}
