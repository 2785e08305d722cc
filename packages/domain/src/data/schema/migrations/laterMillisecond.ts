/**
 * Busy-waits for the next millisecond. That helps to detect migrations and defaults that read the clock: they give a
 * different result when they run again after the wait.
 */

/** Ends the wait if a test has stopped the clock. */
const maxClockReads = 200_000

/** Migrations and defaults run outside the caller's fiber, so they read the process's own clock, and never Effect's. */
export const wallMillis = (): number => Date.now()

/** Blocks until `wallMillis` no longer returns `millis`. */
export const waitPast = (millis: number): void => {
  let reads = 0
  while (wallMillis() === millis && reads < maxClockReads) reads++
}
