/**
 * The limits and types of mutations that browser clients and servers share. The client's mutations in one store form
 * one pipeline (`callOrder.ts`), the client's queue. docs/internals/LIVE.md has the design.
 */

/**
 * A mutation that was sent longer ago than this never runs, because its stored outcome may have expired. In
 * milliseconds.
 */
export const mutationExpiryMillis = 86_400_000

/**
 * The maximum number of mutations of one queue that are in flight. After an overload, the client resends at most this
 * many.
 */
export const maxSentMutations = 100

/**
 * The maximum number of mutations of one queue that wait in `Tx.retry`. They count as in flight, so this must be below
 * `maxSentMutations`.
 */
export const maxWaitingMutations = 50

/** The progress of a queue of mutations at one version of the store. */
export interface Progress {
  /** The number of the last mutation that the server has tried, or 0. */
  readonly last: number
  /** The mutations that began to wait for data when they were tried, and may still take effect. */
  readonly waiting: ReadonlyArray<number>
}

/** Whether the version with this progress includes all changes that mutation `number` will ever make. */
export const includes = ({ last, waiting }: Progress, number: number): boolean =>
  number <= last && !waiting.includes(number)

/** The live query of a queue's `Progress`. Its payload is `{ pipeline }`. No name in an API equals this one. */
export const progressTag = (store: string): string => `mutations of ${store}`

export const isProgressTag = (tag: string): boolean => tag.startsWith(progressTag(""))
