/** What the benchmarks of jobs need of each queue. */
import type { Counts } from "../support/counts.ts"

export interface Mail {
  readonly to: string
  readonly id: number
  readonly addedAt: number
}

export interface Jobs {
  readonly add: (mail: Mail) => Promise<unknown>
  readonly addMany: (mails: ReadonlyArray<Mail>) => Promise<unknown>
  readonly work: (handler: (mail: Mail) => void) => void
  /** Runs two calls at a time. Only Weft has batches of this kind. */
  readonly workInBatches?: (handler: (mail: Mail) => void, size: number) => void
  /** Jobs that wait or run, or have failed. */
  readonly unfinished: () => Promise<number>
  readonly counts: () => Counts
}
