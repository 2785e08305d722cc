/**
 * Decides what follows a *crash* of an item, a tuple, a job or a message: its process has died while a handler had it.
 *
 * If one piece of work kills its process, all other work of that process crashes, too. If all of it started again
 * together, it would keep crashing together. So it gets random backoffs. The innocent work then runs apart from the
 * culprit, and completes.
 *
 * Each count of crashes here includes the latest one.
 */
import { murmur3 } from "../../core/keys/murmur3.ts"

const maxCrashes = 10

/** The error that is stored for a crash. */
export const crashMessage = "the process that handled it ended, or sent no heartbeat for its lease"

/** Whether work has crashed so often that it may be what kills its processes. */
export const isSuspect = (crashes: number): boolean => crashes >= maxCrashes / 2

/**
 * Whether work is dead because of its crashes. `suspects` counts those of the dead process, of all kinds and including
 * this one. If there are several, any of them may be the culprit, so all are retried.
 */
export const isCulprit = (crashes: number, suspects: number): boolean => crashes >= maxCrashes && suspects <= 1

/**
 * Returns a number above 0 and up to 1 that looks random, but follows from `seed`. An operation may run several times
 * and must give the same result, so it can't use real randomness.
 */
export const fractionOf = (seed: string): number => (murmur3(seed) + 1) / 2 ** 32

/**
 * Returns a random backoff in milliseconds: none after the first crash, at most 4 seconds after the second, and 4 times
 * as long after each further one, up to 18 hours or `maxMillis`.
 */
export const backoffAfterCrash = (crashes: number, seed: string, maxMillis = Infinity): number =>
  crashes < 2 ? 0 : Math.min(maxMillis, 1_000 * 4 ** (Math.min(crashes, maxCrashes - 1) - 1)) * fractionOf(seed)
