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
    "This read lost its snapshot, because the store discarded commits before this process could follow them. " +
      "There was a large burst of writes, or the process was paused or disconnected. Nothing was written. Try again, or read less at a time. " +
      forWriters,
    { code: "SnapshotLost" }
  )
})

export const lostInEpoch = (): SnapshotLoss => ({
  cause: "other store",
  error: unavailable(
    "This read lost its snapshot, because the store was moved, restored or emptied, or started a new epoch, " +
      "or this user's permissions changed. Nothing was written. Run the read again.",
    { code: "SnapshotLost" }
  )
})

export const lostAtLimit = (actual: number, max: number): SnapshotLoss => ({
  error: limitExceeded(
    `This read lost its snapshot, because others replaced ${actual} bytes of cells since it started (maxSnapshotBytes is ${max}). ` +
      "Nothing was written. Read less or faster in one transaction or stream, or raise maxSnapshotBytes in the Store.layer of the process that reads. " +
      "If what it reads seldom changes, run it in Tx.transact without readOnly, which needs memory for everything it reads. " +
      forWriters,
    { limit: "maxSnapshotBytes", max, actual }
  )
})
