/**
 * The errors of a read whose held version is lost, one for each reason. `Past.ts` gives them to the snapshot, and
 * `afterSnapshotLoss.ts` decides whether a transaction fails with them or starts over.
 */
import { limitExceeded, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"

/** Why a version can't be read any more. */
export interface SnapshotLoss {
  readonly error: StoreError
  /** Set if a new snapshot has a better chance. `other store`: the store itself has changed, and not only its cells. */
  readonly cause?: "gap" | "other store" | undefined
}

const forWriters = "If the transaction writes later, let it write first. It then needs no snapshot."

export const lostInGap = (): SnapshotLoss => ({
  cause: "gap",
  error: unavailable(
    "This read has lost its snapshot, because the store has forgotten commits before this process could follow them. " +
      "Others have written very much at once, or the process was paused or cut off. Nothing was written. Try again, or read less at once. " +
      forWriters,
    { code: "SnapshotLost" }
  )
})

export const lostInEpoch = (): SnapshotLoss => ({
  cause: "other store",
  error: unavailable(
    "This read has lost its snapshot, because the store has moved, was restored or emptied, or has begun a new epoch, " +
      "or the rights of this user have changed. Nothing was written. Run the read again.",
    { code: "SnapshotLost" }
  )
})

export const lostAtLimit = (actual: number, max: number): SnapshotLoss => ({
  error: limitExceeded(
    `This read has lost its snapshot, because others have replaced ${actual} bytes of cells since it began (maxSnapshotBytes is ${max}). ` +
      "Nothing was written. Read less or faster in one transaction or stream, or raise maxSnapshotBytes in the Store.layer of the process that reads. " +
      "If what it reads seldom changes, run it in Tx.transact without readOnly, which needs memory for all that it reads. " +
      forWriters,
    { limit: "maxSnapshotBytes", max, actual }
  )
})
