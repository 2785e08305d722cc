/** How the store names cancelled runs (`CancelledRuns.ts`). Clients of a server use this too, so it imports nothing. */

/** The runs of a session that are cancelled and have not ended, at a version of the store. */
export interface Cancellations {
  readonly version: number
  readonly runs: ReadonlyArray<string>
}

/** Names a run among those of its session. */
export const runName = (id: string, started: number): string => `${started} ${id}`
