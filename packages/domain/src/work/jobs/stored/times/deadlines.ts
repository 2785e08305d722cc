/**
 * Computes and checks the two times by which a job should start. `startBy` is its deadline, from the option
 * `startWithin`. `dueBy` is the time beyond which no debounce delays it, from the option `maxWait`.
 */
import { isDone } from "../JobCells.ts"
import type { JobMetadata } from "../JobValue.ts"

/** Whether a job may not start at this time. A job with a checkpoint has begun in time, and continues. */
export const missesDeadline = ({ checkpoint, startBy }: JobMetadata, millis: number): boolean =>
  startBy !== undefined && Math.floor(millis) > startBy && checkpoint === undefined

/**
 * Whether a job has *expired*: it has yet to start, and can no longer do so by its deadline. A job that is delayed only
 * because a process could not read it (`setAside`) can be taken at any time, so its delay does not count.
 */
export const isExpired = (metadata: JobMetadata, nowMillis: number): boolean => {
  const { ready, setAside, state } = metadata
  if (state === "active" || isDone(metadata)) return false
  return missesDeadline(
    metadata,
    state === "delayed" && setAside === undefined ? Math.max(nowMillis, ready) : nowMillis
  )
}

/** Returns the `failure` of a job that has missed its deadline. */
export const missedDeadline = ({ failure, startBy }: JobMetadata): string =>
  `It did not start by ${new Date(startBy!).toISOString()}, the end of its \`startWithin\`${failure === undefined ? "" : `. Its last error: ${failure}`}`

/**
 * Whether an unstarted job has reached its start time. Its group, its children or an earlier job with its id may still
 * block it.
 */
export const isDue = ({ follows, isHeld, state }: JobMetadata): boolean =>
  follows === undefined ? state !== "delayed" || isHeld === true : follows.isDelayed !== true

/** Gives a new job another time. Its deadline counts from there. */
export const withTime = (metadata: JobMetadata, ready: number): JobMetadata => ({
  ...metadata,
  ready,
  startBy:
    metadata.startBy === undefined ? undefined : metadata.startBy - Math.floor(metadata.ready) + Math.floor(ready)
})

/**
 * Returns the metadata of a debounced job. It is due no later than its own `dueBy`, or the `dueBy` of the job that it
 * `replaces`.
 */
export const debounced = (metadata: JobMetadata, replaces: JobMetadata | undefined): JobMetadata => {
  if (metadata.dueBy === undefined) return metadata
  const dueBy = Math.min(metadata.dueBy, replaces?.dueBy ?? Number.POSITIVE_INFINITY)
  const ready = Math.min(metadata.ready, dueBy)
  // That time may have passed long ago. The deadline of the new value must not count from before it was added.
  return { ...withTime(metadata, Math.max(ready, metadata.added)), ready, dueBy }
}
