/**
 * Commits one attempt of a transaction on a store that answers asynchronously. The commit joins the next batch, and its
 * transaction waits for the outcome, even if its fiber is interrupted.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Write } from "../../core/commits/Commit.ts"
import { itemsTakenBy } from "../../core/commits/TakenItems.ts"
import { prefixes } from "../../core/sessions/SessionCells.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { AsyncReader } from "../engine/AsyncReader.ts"
import type { Attempt } from "./Attempt.ts"
import type { Engine } from "../engine/Engine.ts"
import { PendingCommit, type Resolution, unknownCommit } from "../engine/PendingCommit.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"
import { isSameClock } from "../../backend/hostClock.ts"
import { isOutage, unavailable } from "../../backend/errors.ts"

/** Whether a single read can check a result without writes. That is cheaper than sending a commit without writes. */
export const canCheckByRead = (attempt: Attempt): boolean =>
  attempt.snapshot.state === "cached" && attempt.engine.backend.readCache !== undefined

/** Checks that what an attempt read from memory is still current. If not, sets `attempt.stale`. */
export const checkReads = (attempt: Attempt): Effect.Effect<void, StoreError> => {
  const { reader } = attempt.engine
  return AsyncReader.is(reader) ? reader.fetcher.checkCached(attempt) : Effect.void
}

/** Waits for the outcome of all commits that an attempt has read from. Sets `attempt.stale` if a read is not valid. */
export const awaitDependencies = (engine: Engine, attempt: Attempt): Effect.Effect<void, StoreError> =>
  attempt.snapshot.state !== "speculative" || !AsyncReader.is(engine.reader)
    ? Effect.void
    : engine.reader.fetcher.returnToStore(attempt)

/**
 * The commit was not sent, because it writes what a transaction with priority has read. The caller submits it again
 * when the priorities change.
 */
export interface HeldBack {
  readonly _tag: "HeldBack"
}

/**
 * Whether a commit is the heartbeat of a session. A heartbeat is queued even beyond `maxQueuedRequests`. Otherwise a
 * process that writes too much would lose its locks and jobs.
 */
const isHeartbeat = ([first]: ReadonlyArray<Write>): boolean =>
  first?._tag === "Set" && first.key.startsWith(prefixes.heartbeat)

/**
 * Sends the commit of an attempt, and waits for its outcome.
 *
 * If the caller is interrupted, a commit that is still queued is withdrawn. A commit that was sent may take effect, so
 * the interruption waits for its outcome, at most for `commitGraceMillis`. After that time, `CommitUnknown` is added to
 * the interruption. Items that such a commit took, for example from a queue, are requeued (`eventually.ts`).
 */
export const submit = (
  transaction: RunningTransaction,
  attempt: Attempt,
  writes: ReadonlyArray<Write>,
  exit: Exit.Exit<unknown, unknown>
): Effect.Effect<Resolution | HeldBack> => {
  const { engine } = transaction
  const groupCommit = engine.groupCommit!
  const submitted = Effect.callback<Resolution | HeldBack>((resume) => {
    // This check and `enqueue` are one synchronous step. Otherwise a transaction could get priority in between, and
    // this commit would overwrite its reads.
    if (engine.localPriority.isInUse && engine.localPriority.blocks(transaction, writes)) {
      transaction.releaseKeys()
      resume(Effect.succeed({ _tag: "HeldBack" }))
      return undefined
    }
    const { overload } = groupCommit
    if (overload !== undefined && !isHeartbeat(writes)) {
      resume(Effect.succeed({ _tag: "Failed", error: overload }))
      return undefined
    }
    const clock = transaction.clock()
    const atMillis = isSameClock(clock, engine.clock) ? -1 : engine.nowMillis(clock)
    const pending = groupCommit.enqueue(attempt, writes, atMillis)
    // From here on, other transactions can read this commit's writes speculatively. So those that queue for its keys
    // need not wait for its outcome.
    transaction.releaseKeys()
    if (!PendingCommit.is(pending)) {
      resume(Effect.succeed({ _tag: "Stale", stale: pending }))
      return undefined
    }
    transaction.roundTrips++
    transaction.leaveLine()
    const requeueAtEnd = (): void => {
      const taken = attempt.hooks === undefined ? itemsTakenBy(attempt) : undefined
      if (taken !== undefined) (transaction.progress ?? transaction).interruptedCommit = { pending, taken }
    }
    // The handler of interruptions below also covers the effect that this resumes with.
    pending.observe((resolution) =>
      resume(
        transaction.patience === undefined
          ? Exit.succeed(resolution)
          : untilKnown(transaction, resolution, requeueAtEnd)
      )
    )
    engine.streamStarts.noteCommit(pending)
    engine.reporter?.onCommit?.()
    transaction.options.onQueued?.()
    groupCommit.flush()
    return Effect.suspend(() => {
      if (groupCommit.withdraw(pending)) return Effect.void
      requeueAtEnd()
      return awaitAbandoned(transaction, pending, exit)
    })
  })
  const { speculativeReads } = groupCommit
  // The attempt may have read a version beyond the lineage, perhaps that of a batch in flight. A commit that is queued
  // now is then in no lineage, and other transactions can't read its writes. So if transactions queue for the keys of
  // this one, it waits for the outcome of that batch first.
  const unanswered = transaction.hasQueued ? groupCommit.mayHaveMade(attempt.version) : undefined
  const again = () => submit(transaction, attempt, writes, exit)
  if (unanswered !== undefined) return Effect.flatMap(groupCommit.awaitOutcome(unanswered), again)
  if (attempt.snapshot.state !== "speculative" || speculativeReads.moveToNewest(attempt) !== "impossible")
    return submitted
  return Effect.matchEffect(awaitDependencies(engine, attempt), {
    onSuccess: () =>
      attempt.stale === undefined ? again() : Effect.succeed<Resolution>({ _tag: "Stale", stale: attempt.stale }),
    onFailure: (error) => Effect.succeed<Resolution>({ _tag: "Failed", error })
  })
}

/**
 * If a commit got no response, asks for its outcome until the store answers. It stays unknown if the store can't tell.
 * An interruption also ends the questions of an uninterruptible caller, and then this calls `onInterrupt`.
 */
const untilKnown = (
  transaction: RunningTransaction,
  resolution: Resolution,
  onInterrupt: () => void
): Effect.Effect<Resolution> => {
  if (resolution._tag !== "Failed") return Exit.succeed(resolution)
  const { engine } = transaction
  const { reason } = resolution.error
  if (reason._tag !== "CommitUnknown" || engine.isClosed) return Exit.succeed(resolution)
  const outcome = Effect.suspend(() => {
    transaction.releaseAll()
    return engine.outcome(reason)
  })
  return Effect.match(engine.outages.retry(outcome, isOutage), {
    onFailure: (error) => {
      if (error.isOutage) onInterrupt()
      return resolution
    },
    onSuccess: (known): Resolution => {
      if (known._tag === "Committed") return { _tag: "Committed", version: known.version }
      if (known._tag === "Forgotten") return resolution
      return { _tag: "Failed", error: unavailable("A commit did not reach the store. Nothing was written. Try again.") }
    }
  })
}

/** Waits for the outcome of a commit whose caller was interrupted. */
const awaitAbandoned = (
  transaction: RunningTransaction,
  pending: PendingCommit,
  exit: Exit.Exit<unknown, unknown>
): Effect.Effect<void> => {
  const { engine } = transaction
  if (pending.writes.length === 0) return Effect.void
  const outcome = Effect.map(engine.groupCommit!.awaitOutcome(pending), () => pending.resolution!)
  // The cast hides `CommitUnknown`, which is added to the interruption in the cause. The type of a finalizer can't
  // express an error.
  const unknown = Effect.suspend(() => {
    // The store must remember the outcome until the caller asks for it.
    engine.groupCommit!.unknownSequences.add(pending.sequence)
    return Effect.fail(unknownCommit(engine.clientId, pending.sequence))
  }) as Effect.Effect<never>
  return Effect.flatMap(engine.grace.wait(outcome, unknown), (resolution): Effect.Effect<void> => {
    if (resolution._tag === "Committed") {
      transaction.committedAt = resolution.version
      if (transaction.progress !== undefined) transaction.progress.result = exit
      return transaction.runHooks()
    }
    if (resolution._tag === "Failed") return Effect.fail(resolution.error) as Effect.Effect<never>
    return Effect.void
  })
}
