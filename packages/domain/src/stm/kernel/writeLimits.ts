/**
 * Checks each write against the limits of the store. A key or a value that is too large fails its operation.
 *
 * A transaction ends as soon as its writes pass `requestWrites` or `requestBytes`, so that a loop without end does not
 * use up the memory first. The error is that of the whole transaction, as if its commit had been refused. If only the
 * last operation failed, a body that handles errors would commit a part of its work.
 *
 * The store checks again, and also counts the keys that were read.
 */
import { limitExceeded } from "../../backend/errors.ts"
import { defaults } from "../../core/commits/Limits.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Attempt } from "./Attempt.ts"
import { restart } from "./bailouts.ts"
import { restartsAfter } from "./Participant.ts"
import { keyTooLong, valueTooLarge } from "./refusals.ts"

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
 * The writes of a running operation or a branch may still be undone, so the limits apply only when it ends. Until then,
 * only memory matters: a transaction may hold this multiple of each limit, or of its default if that is higher.
 */
const [writesFactor, bytesFactor] = [3, 2]

/** Call it when an operation or a branch has ended. Aborts the attempt, and throws the bailout, if it has written too much. */
export const checkWrites = (attempt: Attempt): void => {
  if (attempt.parent !== undefined) return
  const { writeBytes, writeCount } = attempt.journal
  const { limits } = attempt.engine
  if (writeCount > limits.requestWrites) refuseWrites(attempt, "requestWrites", writeCount)
  if (writeBytes > limits.requestBytes) refuseWrites(attempt, "requestBytes", writeBytes)
}

/** Like `checkWrites`, after each write. `count` and `bytes` are those of values that are encoded, but not written yet. */
export const checkOpenWrites = (attempt: Attempt, count = 0, bytes = 0): void => {
  for (let level: Attempt | undefined = attempt; level !== undefined; level = level.parent) {
    count += level.journal.writeCount
    bytes += level.journal.writeBytes
  }
  const { requestBytes, requestWrites } = attempt.engine.limits
  if (count > writesFactor * Math.max(requestWrites, defaults.requestWrites))
    refuseWrites(attempt, "requestWrites", count)
  if (bytes > bytesFactor * Math.max(requestBytes, defaults.requestBytes)) refuseWrites(attempt, "requestBytes", bytes)
}

const refuseWrites = ({ engine, root }: Attempt, limit: "requestWrites" | "requestBytes", actual: number): never => {
  const max = engine.limits[limit]
  const error = limitExceeded(
    `The transaction exceeds the limit ${limit}: ${actual} so far, instead of at most ${max}. ` +
      "Nothing was written. Split the transaction, or raise the limit",
    { limit, max, actual }
  )
  // The excess may be Weft's own, for example after a wrong guess.
  if (!restartsAfter(root, error)) root.abort({ _tag: "TooLarge", error })
  throw restart
}
