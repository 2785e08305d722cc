/** What a transaction does when it has lost the version that it held. */
import type { StoreError } from "../../backend/StoreError.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Restart } from "../kernel/Ending.ts"
import { restart, type Bailout } from "../kernel/bailouts.ts"
import type { Past } from "./Past.ts"
import type { SnapshotLoss } from "./snapshotErrors.ts"

export interface EngineWithPast extends StoreClient {
  readonly past: Past
}

const lostSnapshot: Restart = { _tag: "Restart", reason: "it had lost its snapshot" }

/** Whether the previous attempt has lost its version. This one then follows the changes from its start. */
export const followsSnapshotLoss = ({ transaction }: Attempt): boolean => transaction.lastEnding === lostSnapshot

/** Whether the attempt can go on at a newer version, provided that its reads are unchanged. `readOnly` keeps no read set. */
export const mayCheckReads = ({ transaction }: Attempt, loss: SnapshotLoss): boolean =>
  transaction.options.readOnly !== true && loss.cause !== "other store"

/**
 * For an attempt that can't go on. Aborts it if the next one has a better chance, and returns what its operation must throw.
 * That is so if the attempt has begun to hold its version only after a while, when the store may have forgotten it already.
 * A writer always starts over, because it needs no snapshot.
 *
 * A transaction also outlives a move or a new epoch, and one gap, because a very busy store may forget a version before the
 * stream of changes has begun. That is not so if its caller has asked for one snapshot by `readOnly`.
 */
export const endAfterSnapshotLoss = (attempt: Attempt, loss: SnapshotLoss): StoreError | Bailout => {
  const { transaction } = attempt
  const mayOutlive = loss.cause === "other store" || (loss.cause === "gap" && !followsSnapshotLoss(attempt))
  const { isWriter, keepsSnapshot, options } = transaction
  const startsOver = isWriter || !keepsSnapshot || (mayOutlive && options.readOnly !== true)
  if (!startsOver) return loss.error
  transaction.keepsSnapshot = !isWriter
  attempt.abort(lostSnapshot)
  return restart
}
