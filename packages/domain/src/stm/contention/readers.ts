/**
 * Decides what follows when another commit changes what an attempt has read, if that attempt belongs to a *reader*: a
 * transaction that has not written so far. A reader can always finish by holding its version. So it never needs
 * priority, and its conflicts don't count for the caller's Schedule.
 *
 * But each writer begins as a reader, and to hold a version, the process may have to follow the store's changes. So
 * after its first conflict, a short attempt is simply retried, like that of a writer. A reader thus needs at most three
 * attempts, and a long one two.
 */
import type { Journal } from "../../core/commits/Journal.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { OutdatedRead } from "../kernel/AbortReason.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { hasPolicy } from "./policies.ts"

/** An attempt with more keys, ranges and entries than this is *long*. */
export const maxShortReads = 16

/** Whether a journal has more than `max` keys, ranges and entries of ranges. Cost: O(max). */
export const readsMoreThan = ({ entries, ranges }: Journal, max: number): boolean => {
  let count = entries.length
  for (let i = 0; count <= max && i < (ranges?.length ?? 0); i++) count += ranges![i]!.entries.length + 1
  return count > max
}

/**
 * Whether an attempt is a reader's, and has read so much that it should rather continue at its version than run again.
 */
export const isLongReader = ({ journal, transaction }: Attempt): boolean =>
  !transaction.isWriter && readsMoreThan(journal, maxShortReads)

/**
 * Whether an attempt has not written, and its caller has given a Schedule. A conflict counts for that Schedule only if
 * the transaction writes, which only the rest of the body can tell. So the attempt continues at its version if it can.
 */
export const isReaderWithPolicy = (engine: StoreClient, { transaction }: Attempt): boolean =>
  !transaction.isWriter && hasPolicy(engine, transaction)

/** Whether the current attempt holds its version from its first read on. */
export const holdsFromStart = ({ isWriter, keepsSnapshot }: RunningTransaction): boolean => keepsSnapshot && !isWriter

/** Whether the attempt after a conflict or a stale read holds its version from its first read on. */
export const needsSnapshot = (engine: StoreClient, attempt: Attempt, { _tag }: OutdatedRead): boolean => {
  const { isWriter, keepsSnapshot, lastAbortReason } = attempt.transaction
  if (isWriter) return false
  const hasConflictedBefore = lastAbortReason?._tag === "Conflict" || lastAbortReason?._tag === "StaleRead"
  if (keepsSnapshot || hasConflictedBefore || isLongReader(attempt)) return true
  return _tag === "Conflict" && isReaderWithPolicy(engine, attempt)
}
