/**
 * Delays an item or a job whose handler is interrupted again and again.
 *
 * An interruption does not count as an attempt, so it never makes an item or a job dead. But a handler may always be
 * too slow for its caller's time limit. Without a delay, its item would come first each time, and keep the others from
 * running.
 */

/** From its fourth interruption on, an item or a job waits for 1 second, then twice as long each time, up to a minute. */
export const backoffAfterInterruption = (interruptions: number): number =>
  interruptions < 4 ? 0 : Math.min(60_000, 1_000 * 2 ** (interruptions - 4))
