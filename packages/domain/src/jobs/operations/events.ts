/**
 * Derives the events of a job queue from the store's stream of changes, so they cost its writers nothing. A commit shows
 * each job before and after, the runs that it began and ended, and the failures that it logged.
 */
import type * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import type { CommitRecord } from "../../core/commits/Commit.ts"
import { prefixEnd } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import * as Changes from "../../collections/base/Changes.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import type { StoredFailure } from "../stored/FailureLog.ts"
import { isDone, type JobCells } from "../stored/JobCells.ts"
import type { JobEvent } from "../types/JobTypes.ts"
import { decodeJob, type JobRecord } from "../stored/JobValue.ts"
import { decodeProgress } from "../stored/reportCodec.ts"

/** What one commit has changed of one job. */
interface JobChange {
  before?: JobRecord | undefined
  after?: JobRecord | undefined
  failure?: StoredFailure
  beginsRun?: boolean
  endsRun?: boolean
}

type Described<E = JobEvent> = E extends unknown ? Omit<E, "id" | "version" | "index" | "origin" | "atMillis"> : never

const changesOf = (cells: JobCells, { changes }: CommitRecord): Map<string, JobChange> => {
  const byJob = new Map<string, JobChange>()
  const note = (id: unknown, change: JobChange) => byJob.set(String(id), { ...byJob.get(String(id)), ...change })
  const recordOf = (cell: (typeof changes)[number]["after"]) => {
    const record = cell && decodeJob(cell.value).record
    return record?.state === "used" ? undefined : record
  }
  for (const { after, before, key } of changes) {
    if (key.startsWith(cells.jobs))
      note(decodePart(key, cells.jobs.length).part, { before: recordOf(before), after: recordOf(after) })
    else if (key.startsWith(cells.failures.prefix) && after !== undefined)
      // The cast is right, because only `FailureLog` writes these cells.
      note(decodePart(key, cells.failures.prefix.length).part, { failure: jsonOf(after.value) as StoredFailure })
    else if (key.startsWith(cells.lists.active) && (before === undefined) !== (after === undefined))
      note(cells.idAt("active", key), after === undefined ? { endsRun: true } : { beginsRun: true })
  }
  return byJob
}

/** Whether `after` is another job than `before`: a job with the same id that has taken its place in this commit. */
const isReplaced = (before: JobRecord, after: JobRecord, { endsRun, failure }: JobChange): boolean => {
  if (after.added !== before.added) return true
  if (endsRun !== true) return false
  if (before.cancel !== undefined) return after.state !== "cancelled"
  // If a run ends without a failure, as after an interruption, its job waits again with the same time. So a waiting job
  // with another time must be a new job, unless the old job has failed or was put off.
  const hasMoved = after.state === "waiting" && after.ready !== before.ready
  return (before.hasNext === true && after.hasNext !== true) || (hasMoved && !failure && before.postponed === undefined)
}

/**
 * Returns the last event of a job that this commit has deleted or replaced. The job's record no longer shows how it
 * ended, so that is deduced from the other changes of the commit.
 */
const lastEvent = ({ cancel }: JobRecord, { endsRun, failure }: JobChange): Described => {
  if (endsRun !== true || cancel === "removed") return { _tag: "Removed" }
  if (cancel === "cancelled") return { _tag: "Cancelled" }
  return failure === undefined ? { _tag: "Completed" } : { _tag: "Dead", message: failure.message }
}

const entered = ({ failure = "", ready, state }: JobRecord): ReadonlyArray<Described> => {
  if (state === "dead") return [{ _tag: "Dead", message: failure }]
  if (state === "delayed") return [{ _tag: "Delayed", readyMillis: ready }]
  if (state === "active" || state === "used") return []
  const tags = { waiting: "Waiting", blocked: "Blocked", completed: "Completed", cancelled: "Cancelled" } as const
  return [{ _tag: tags[state] }]
}

/** Returns the events that follow from comparing a job's record before and after the commit. */
const ofRecords = (id: string, change: JobChange): ReadonlyArray<Described> => {
  const { after, before, endsRun } = change
  if (after === undefined) return before === undefined ? [] : [lastEvent(before, change)]
  // The cast is right, because `changesOf` treats a `used` record as absent.
  const added: Described = { _tag: "Added", state: after.state as Exclude<JobRecord["state"], "used"> }
  if (before === undefined) return [added]
  if (isReplaced(before, after, change)) return endsRun === true ? [lastEvent(before, change), added] : [added]
  const isPutOff = after.state === "delayed" && after.ready !== before.ready
  if (endsRun === true || isPutOff || (after.state !== before.state && after.state !== "active")) return entered(after)
  if (isDone(after) || after.progress === undefined) return []
  const isSame = JSON.stringify(after.progress) === JSON.stringify(before.progress)
  return isSame ? [] : [{ _tag: "Progress", progress: decodeProgress(id, after.progress) }]
}

const eventsOf = (id: string, change: JobChange): ReadonlyArray<Described> => {
  const { beginsRun, endsRun, failure } = change
  const events = [...ofRecords(id, change)]
  // An import also writes the cells of failures. Only a failure in a commit that ends a run has just happened.
  if (failure !== undefined && endsRun === true)
    events.unshift({ _tag: "Failed", attempt: failure.attempt, message: failure.message })
  if (beginsRun === true) events.push({ _tag: "Started" })
  return events
}

/**
 * Streams the events of a job queue. `Changes.commits` needs a commit to have at most one event for each changed key in
 * `ranges`. That holds here.
 */
export const events = (
  base: Collection<any>,
  cells: JobCells,
  options: Changes.Options | undefined
): Stream.Stream<JobEvent | Changes.Gap, StoreError, any> => {
  const prefixes = [cells.failures.prefix, cells.lists.active, cells.jobs].toSorted()
  const ranges = prefixes.map((start) => ({ start, end: prefixEnd(start) }))
  return Changes.commits(base, ranges, options, (record, handledIndex) =>
    base.operation("events", () =>
      [...changesOf(cells, record)]
        .flatMap(([id, change]) => eventsOf(id, change).map((event) => ({ ...event, id })))
        .map((event, index) => ({
          ...event,
          atMillis: record.atMillis,
          version: record.version,
          index,
          origin: record.id
        }))
        .slice(handledIndex + 1)
    )
  )
}
