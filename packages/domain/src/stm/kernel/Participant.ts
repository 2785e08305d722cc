/**
 * How a feature takes part in a transaction. The feature makes a *participant*, which has the hooks that it needs and its
 * own state for that transaction. The participant joins by `RunningTransaction.join`, and stays for all attempts:
 *
 * - An operation lets it join at its first use: `transaction.find(Mine.is) ?? transaction.join(new Mine())`.
 * - Whoever starts a transaction lets it join before the first attempt, or passes the option `participant`.
 *
 * The hooks are called in the order of joining, and only for whole attempts, not for their branches. The model is the set of
 * life-cycle handlers in ScalaSTM's `Txn`.
 */
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Attempt } from "./Attempt.ts"
import { type AbortReason, type OutdatedRead, oldTime, type Restart } from "./AbortReason.ts"

/**
 * An effect that a hook wants to run within the attempt, usually made by `Attempt.perform`. If it fails, that counts as
 * a failure of the body. A hook that has nothing to do returns `undefined`.
 */
export type Work = Effect.Effect<void, StoreError> | undefined

export interface Participant {
  /** An attempt begins. This is also the place to forget what belonged to the attempt before. */
  beforeBody?(attempt: Attempt): Work
  /**
   * Called after each operation has returned or failed, once the attempt has read the store's time (`nowMillis`). If
   * this hook calls `attempt.abort`, the body does not get the operation's result or error.
   */
  afterTimedOperation?(attempt: Attempt): void
  /**
   * Called when the body has returned (`hasSucceeded`), failed or asked to wait, unless the attempt is aborted. If any
   * participant returns work, the run loop runs it, and then calls this hook of all participants again. So return each
   * piece of work only once, even if it fails.
   */
  afterBody?(attempt: Attempt, hasSucceeded: boolean): Work
  /**
   * The attempt is about to commit. Unless it `isWriting`, it only returns its result or error. This hook may add to the
   * read set, or call `attempt.abort`. If the attempt is writing, the hook may also add writes. It runs again if the commit
   * had to wait.
   */
  beforeCommit?(attempt: Attempt, isWriting: boolean): void
  /**
   * Called when something in the read set has changed. If the participant has added that read itself, the conflict is
   * not the caller's doing, and the participant may return a restart instead.
   */
  onConflict?(conflict: OutdatedRead): Restart | undefined
  /** The commit has failed. If the store has refused the participant's own writes, it may turn the error into a restart. */
  onFailedCommit?(error: StoreError): Restart | undefined
  /** Wraps all that the transaction does between an abort and its next attempt. */
  aroundWait?(wait: Effect.Effect<void, unknown>, abortReason: AbortReason): Effect.Effect<void, unknown>
  /** The transaction has ended, in whatever way. */
  afterEnd?(exit: Exit.Exit<unknown, unknown>): void
}

const inOrder = (first: Work, second: Work): Work =>
  first === undefined || second === undefined ? (first ?? second) : Effect.andThen(first, second)

export const workBeforeBody = (attempt: Attempt): Work => {
  const { participants } = attempt.transaction
  let work: Work
  for (let i = 0; i < participants.length; i++) work = inOrder(work, participants[i]!.beforeBody?.(attempt))
  return work
}

/** Returns whether the body may get the outcome of an operation. `root` is the outermost attempt. */
export const mayReturn = (root: Attempt): boolean => {
  if (root.clockPoint === undefined) return true
  const { participants } = root.transaction
  for (let i = 0; i < participants.length && root.abortReason === undefined; i++)
    participants[i]!.afterTimedOperation?.(root)
  return root.abortReason === undefined
}

export const workAfterBody = (attempt: Attempt, hasSucceeded: boolean): Work => {
  if (!attempt.active || attempt.abortReason !== undefined) return undefined
  const { participants } = attempt.transaction
  let work: Work
  for (let i = 0; i < participants.length; i++)
    work = inOrder(work, participants[i]!.afterBody?.(attempt, hasSucceeded))
  return work
}

/** Makes the checks that precede every commit, whoever sends it. Returns whether the attempt may commit. */
export const mayCommit = (attempt: Attempt, isWriting: boolean): boolean => {
  const { participants } = attempt.transaction
  if (isWriting) attempt.checkEpoch()
  if (isWriting && attempt.hasOldTime === true) attempt.abort(oldTime)
  for (let i = 0; i < participants.length && attempt.abortReason === undefined; i++)
    participants[i]!.beforeCommit?.(attempt, isWriting)
  return attempt.abortReason === undefined
}

/** Aborts an attempt whose commit has failed, if a participant asks for a restart. Returns whether one has. */
export const restartsAfter = (attempt: Attempt, error: StoreError): boolean => {
  for (const participant of attempt.transaction.participants) {
    const restart = participant.onFailedCommit?.(error)
    if (restart === undefined) continue
    attempt.abort(restart)
    return true
  }
  return false
}
