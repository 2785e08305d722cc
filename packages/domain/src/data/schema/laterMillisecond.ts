/** Helps to find the migrations and defaults that read the time: they give another result in a later millisecond. */

/** Ends the wait if a test has stopped the clock. */
const maxClockReads = 200_000

/** Such code runs outside the caller's fiber, so it reads the process's own clock, and never Effect's. */
export const wallMillis = (): number => Date.now()

/** Blocks until `wallMillis` no longer returns `millis`. */
export const waitPast = (millis: number): void => {
  let reads = 0
  while (wallMillis() === millis && reads < maxClockReads) reads++
}
