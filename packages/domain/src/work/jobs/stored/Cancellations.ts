/**
 * The type and the names by which a worker learns which of its runs were cancelled (`CancelledRuns.ts`). Clients of a
 * server use this too, so it imports nothing.
 */

/** The runs of a session that are cancelled and have not ended, at a version of the store. */
export interface Cancellations {
  readonly version: number
  readonly runs: ReadonlyArray<string>
}

/** Names a run among those of its session. */
export const runName = (id: string, started: number): string => `${started} ${id}`
