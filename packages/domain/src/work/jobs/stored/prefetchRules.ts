/** Which jobs a worker may prefetch (`leases/Prefetch.ts`), and which changes take them away from it. */
import type { JobMetadata } from "./JobValue.ts"

/**
 * Whether a job may wait in a worker for a free handler. `priority` may come from the key of its entry.
 *
 * - A crash counts for all prefetched jobs, because nobody can tell which had started. That must not end a job: none
 *   with `maxAttempts`, none whose schedule may limit its attempts, and none that has had a crash.
 * - A group, a priority or a deadline says when a job may start.
 * - Large values would fill the worker's memory.
 */
export const mayPrefetchJob = (job: Partial<JobMetadata>, priority = job.priority): boolean =>
  priority === 0 &&
  (job.maxAttempts ?? job.scheduled ?? job.crashes) === undefined &&
  (job.group ?? job.startBy ?? job.valueBytes ?? job.cancel) === undefined

/** Whether the job, as it is written now, must not wait behind prefetched jobs, or must not start as one of them. */
export const overtakesPrefetched = ({ cancel, priority, state }: JobMetadata): boolean =>
  state === "waiting" ? priority < 0 : state === "active" && cancel !== undefined
