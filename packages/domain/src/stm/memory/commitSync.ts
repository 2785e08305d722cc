/** Commits to a store in memory. A commit is one synchronous call, so nothing can interrupt it or run in between. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { refusedError } from "../../backend/refusedError.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Reply } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { itemsTakenBy } from "../../core/commits/TakenItems.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import { isHeldBack } from "../contention/checks.ts"
import type { ContendedEngine } from "../contention/Contender.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { conflictOn, tooOld } from "../kernel/AbortReason.ts"
import { committed, type Committer } from "../kernel/EngineParts.ts"
import { mayCommit, restartsAfter } from "../kernel/Participant.ts"
import { afterYield, isPauseNear } from "../interop/withoutYield.ts"

const none: ReadonlyArray<never> = []

/**
 * Commits the writes of a journal, if its reads are still valid. `version` is that of its snapshot. It is -1 if the
 * journal has read nothing, or has read cells at different versions.
 */
const sendCommit = (engine: StoreClient, journal: Journal, version: Version): Reply => {
  const sync = engine.sync!
  const sequence = ++engine.sequence
  // If there was no commit since the snapshot, all reads are valid and need no check.
  const isCurrent = version === sync.version
  const reply = sync.commitOne({
    id: { client: engine.clientId, sequence },
    resolvedBelow: sequence,
    base: version < 0 ? sync.version : version,
    atMillis: engine.nowMillis(),
    reads: isCurrent ? none : journal.readChecks(),
    ranges: isCurrent ? none : journal.rangeChecks(version),
    writes: journal.writes()
  })
  if (reply._tag === "Committed") engine.recordCommit(reply.version)
  return reply
}

/**
 * Commits an attempt. Returns the error if the transaction fails. After a conflict, aborts the attempt instead. An
 * attempt without writes needs no check: its snapshot was the store's current state at some moment of the transaction.
 */
export const commitSync = (engine: StoreClient, attempt: Attempt): StoreError | undefined => {
  const { journal } = attempt
  if (!journal.hasWrites) {
    engine.stats.readOnly++
    engine.metrics.counted()
    return undefined
  }
  const reply = sendCommit(engine, journal, attempt.version)
  if (reply._tag === "Committed") {
    engine.stats.commits++
    engine.metrics.counted()
    attempt.transaction.committedAt = reply.version
    attempt.transaction.reply = reply
    return undefined
  }
  if (reply._tag === "Refused") return refusedError(reply)
  if (reply._tag === "TooOld") engine.noticeEpoch(reply.version)
  attempt.abort(reply._tag === "TooOld" ? tooOld : conflictOn(reply, engine.isLocalSince(attempt.version)))
  return undefined
}

export class SyncCommitter implements Committer {
  private readonly engine: ContendedEngine

  constructor(engine: ContendedEngine) {
    this.engine = engine
  }

  commit(attempt: Attempt, exit: Exit.Exit<unknown, unknown>): Effect.Effect<boolean, StoreError> {
    // The body has failed, so nothing is written, and reads from memory need no check. `committed` only says that the
    // caller may get the failure.
    if (Exit.isFailure(exit)) return committed
    // Effect's scheduler pauses a fiber after a number of steps. If it did so right after the commit, an interruption
    // could lose the items that the commit has taken, or skip the `onCommit` hooks. So if such a pause is near, the
    // fiber yields now, before the commit.
    if (isPauseNear(attempt.transaction.fiber) && (attempt.hooks !== undefined || itemsTakenBy(attempt) !== undefined))
      return afterYield(attempt.transaction.fiber, () =>
        mayCommit(attempt, attempt.journal.hasWrites) ? this.commitNow(attempt) : Exit.succeed(false)
      )
    return this.commitNow(attempt)
  }

  private commitNow(attempt: Attempt): Effect.Effect<boolean, StoreError> {
    const { engine } = this
    engine.sharedPriority.refreshSync()
    if (isHeldBack(engine, attempt)) {
      attempt.transaction.contender?.releaseKeys()
      return Effect.as(engine.localPriority.changed, false)
    }
    const failure = commitSync(engine, attempt)
    if (failure !== undefined && !restartsAfter(attempt, failure)) return Exit.fail(failure)
    if (attempt.abortReason !== undefined) return Exit.succeed(false)
    // Close the attempt immediately, because the scheduler may pause this fiber before the transaction ends. If a
    // forked fiber or a promise wrote to the attempt during that pause, the write would seem to succeed, but be lost.
    attempt.active = false
    return committed
  }
}

/** Commits a write of the engine itself. Returns its version, or `undefined` after a conflict. */
export const commitJournalSync = (
  engine: StoreClient,
  journal: Journal
): Effect.Effect<Version | undefined, StoreError> => {
  const reply = sendCommit(engine, journal, -1)
  if (reply._tag === "Refused") return Effect.fail(refusedError(reply))
  return Effect.succeed(reply._tag === "Committed" ? reply.version : undefined)
}
