/**
 * An interruption is no attempt, so an item or a job never dies of it. But one that is always too slow for its caller's
 * time limit must not keep the others from running.
 */

/** From its fourth interruption on, an item or a job waits for 1 second, then twice as long each time, up to a minute. */
export const backoffAfterInterruption = (interruptions: number): number =>
  interruptions < 4 ? 0 : Math.min(60_000, 1_000 * 2 ** (interruptions - 4))
