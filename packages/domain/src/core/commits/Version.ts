/**
 * The version of a commit: its position in the order of all commits of a store.
 *
 * A version packs an epoch and a number into one safe integer, `epoch * 2^43 + number`. A new epoch begins when the
 * store may have lost acknowledged commits. So versions compare as numbers, even across epochs. `none` (0) is the
 * version of a cell that was never written.
 *
 * An epoch has 2^43 - 1 numbers. After the last one, the next epoch begins automatically. There are 2^10 epochs.
 *
 * A store can also lose the commit that began an epoch, as when the same backup is put back twice. The store then
 * begins that epoch a second time, and counting from 0 would give out the same versions again. So the first number of a
 * new epoch comes from the wall time, which rises faster than commits are made. The repeated epoch then starts above
 * all numbers that were used the first time.
 */

/** An epoch and a number, packed as `epoch * 2^43 + number`. 0 for a cell that was never written. */
export type Version = number

/** Highest number in an epoch. */
export const maxNumber = 2 ** 43 - 1

/** Highest epoch. */
export const maxEpoch = 2 ** 10 - 1

/** The version of a cell that was never written, and of an empty store. */
export const none: Version = 0

const epochSize = 2 ** 43

/** Packs an epoch and a number. Throws `RangeError` if one is out of range. */
export const make = (epoch: number, number: number): Version => {
  if (!(Number.isInteger(epoch) && epoch >= 0 && epoch <= maxEpoch)) {
    throw new RangeError(`epoch ${epoch} is not an integer from 0 to ${maxEpoch}`)
  }
  if (!(Number.isInteger(number) && number >= 0 && number <= maxNumber)) {
    throw new RangeError(`commit number ${number} is not an integer from 0 to ${maxNumber}`)
  }
  return epoch * epochSize + number
}

/** The epoch. It is raised whenever a store may have lost acknowledged commits. */
export const epochOf = (version: Version): number => Math.floor(version / epochSize)

/** The number within the epoch. It rises by one with each commit that changes something. */
export const numberOf = (version: Version): number => version % epochSize

/** The next version. After the last number of an epoch, that is the first of the next epoch. */
export const next = (version: Version): Version => version + 1

/** The first number of an epoch rises by this much per millisecond of wall time: 100,000 per second. */
export const numbersPerMilli = 100

/**
 * The first numbers of epochs wrap around to 0 every 1,000 days, because higher numbers would not fit into an epoch.
 */
export const cycleMillis = 1000 * 24 * 60 * 60 * 1000

/**
 * The version from which a store restarts after it has lost commits: the one before the first commit of the next epoch.
 * `nowMillis` is the wall time.
 */
export const nextEpoch = (version: Version, nowMillis = 0): Version =>
  make(epochOf(version) + 1, (Math.floor(Math.abs(nowMillis)) % cycleMillis) * numbersPerMilli)

/** More commits than one failure can lose. A store in its last epoch skips this many versions after a loss. */
export const maxLostCommits = 2 ** 24

/** Formats a version for messages: `17` in epoch 0, `2:17` in later ones. */
export const format = (version: Version): string =>
  epochOf(version) === 0 ? String(version) : `${epochOf(version)}:${numberOf(version)}`
