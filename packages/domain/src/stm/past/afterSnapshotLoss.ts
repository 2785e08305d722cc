/**
 * Decides what an attempt does when the version that it holds is no longer readable (`snapshotErrors.ts` has the
 * reasons). The attempt can check its reads at a newer version, start over, or fail.
 */
import type { StoreError } from "../../backend/StoreError.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Restart } from "../kernel/AbortReason.ts"
import { restart, type Bailout } from "../kernel/bailouts.ts"
import type { Past } from "./Past.ts"
import type { SnapshotLoss } from "./snapshotErrors.ts"

export interface EngineWithPast extends StoreClient {
  readonly past: Past
}

const lostSnapshot: Restart = { _tag: "Restart", reason: "it had lost its snapshot" }

/**
 * Whether the previous attempt has lost its version. If so, this attempt starts the stream of changes as soon as it
 * holds a version.
 */
export const followsSnapshotLoss = ({ transaction }: Attempt): boolean => transaction.lastAbortReason === lostSnapshot

/**
 * Whether the attempt can continue at a newer version, provided that its reads are unchanged. `readOnly` keeps no read
 * set.
 */
export const mayCheckReads = ({ transaction }: Attempt, loss: SnapshotLoss): boolean =>
  transaction.options.readOnly !== true && loss.cause !== "other store"

/**
 * Ends an attempt that has lost its snapshot, and returns what its operation must throw. The transaction starts over if
 * the next attempt has a better chance:
 * - The transaction writes, so it needs no snapshot.
 * - The attempt began to hold its version only after a while, when the store may have discarded that version already.
 * - The store has moved or begun a new epoch. Or the stream of changes had a gap, and the previous attempt had not lost
 *   its snapshot: a very busy store may discard a version before the stream has begun. Neither case applies under
 *   `readOnly`, which asks for one snapshot.
 *
 * In any other case the operation fails with the error of the loss.
 */
export const endAfterSnapshotLoss = (attempt: Attempt, loss: SnapshotLoss): StoreError | Bailout => {
  const { transaction } = attempt
  const mayRetryHelp = loss.cause === "other store" || (loss.cause === "gap" && !followsSnapshotLoss(attempt))
  const { isWriter, keepsSnapshot, options } = transaction
  const startsOver = isWriter || !keepsSnapshot || (mayRetryHelp && options.readOnly !== true)
  if (!startsOver) return loss.error
  transaction.keepsSnapshot = !isWriter
  attempt.abort(lostSnapshot)
  return restart
}
