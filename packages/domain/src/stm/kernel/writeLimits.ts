/**
 * Checks each write against the limits of the store. A key or a value that is too large fails its operation.
 *
 * The commit checks `requestWrites` and `requestBytes`. Until then, a write may still be overwritten, cleared or undone.
 * But a loop without end must not use up the memory, so a transaction ends at a multiple of these limits. The error is
 * that of the whole transaction, as if its commit had been refused. If only the last operation failed, a body that
 * handles errors would commit a part of its work.
 */
import { limitExceeded } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { defaults } from "../../core/commits/Limits.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Attempt } from "./Attempt.ts"
import { restart } from "./bailouts.ts"
import { restartsAfter } from "./Participant.ts"
import { keyTooLong, valueTooLarge } from "./refusals.ts"

type RequestLimit = "requestWrites" | "requestBytes"

/** Call it before each write. Throws like `Attempt.check`, or `StoreError` (`LimitExceeded`). */
export const checkKey = (attempt: Attempt, key: Key, length: number = key.length): void => {
  attempt.check()
  const max = attempt.engine.limits.keyBytes
  if (length > max) throw keyTooLong(key, length, max)
}

export const checkValue = ({ engine }: Attempt, key: Key, { size }: Value): void => {
  if (size > engine.limits.valueBytes) throw valueTooLarge(key, size, engine.limits.valueBytes)
}

/**
 * A transaction may hold this multiple of each limit, or of its default if that is higher. The writes of a running
 * operation or a branch are often undone, so it may hold more while one is open.
 */
const factors = { ended: 1.5, openWrites: 3, openBytes: 2 }

const checkHeld = (attempt: Attempt, count: number, writesFactor: number, bytes: number, bytesFactor: number): void => {
  const { requestBytes, requestWrites } = attempt.engine.limits
  if (count > writesFactor * Math.max(requestWrites, defaults.requestWrites))
    refuseWrites(attempt, "requestWrites", count)
  if (bytes > bytesFactor * Math.max(requestBytes, defaults.requestBytes)) refuseWrites(attempt, "requestBytes", bytes)
}

/** Call it when an operation or a branch has ended. Aborts the attempt, and throws the bailout, if it holds too much. */
export const checkWrites = (attempt: Attempt): void => {
  const { journal, parent } = attempt
  if (parent === undefined) checkHeld(attempt, journal.writeCount, factors.ended, journal.writeBytes, factors.ended)
}

/** Like `checkWrites`, after each write. `count` and `bytes` are those of values that are encoded, but not written yet. */
export const checkOpenWrites = (attempt: Attempt, count = 0, bytes = 0): void => {
  for (let level: Attempt | undefined = attempt; level !== undefined; level = level.parent) {
    count += level.journal.writeCount
    bytes += level.journal.writeBytes
  }
  checkHeld(attempt, count, factors.openWrites, bytes, factors.openBytes)
}

export const tooManyWrites = ({ engine }: Attempt, limit: RequestLimit, actual: number): StoreError => {
  const max = engine.limits[limit]
  return limitExceeded(
    `The transaction exceeds the limit ${limit}: ${actual} so far, instead of at most ${max}. ` +
      "Nothing was written. Split the transaction, or raise the limit",
    { limit, max, actual }
  )
}

const refuseWrites = ({ root }: Attempt, limit: RequestLimit, actual: number): never => {
  const error = tooManyWrites(root, limit, actual)
  // The excess may be Weft's own, for example after a wrong guess.
  if (!restartsAfter(root, error)) root.abort({ _tag: "TooLarge", error })
  throw restart
}
