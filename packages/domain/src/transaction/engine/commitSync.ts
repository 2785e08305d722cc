/** Commits to a store in memory. A commit is one synchronous call, so nothing can interrupt it or run in between. */
import * as Effect from "effect/Effect"
import type { Refused, Reply } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import type { Version } from "../../core/commits/Version.ts"
import { denied, invalidInput, limitExceeded, overloaded } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { AttemptState } from "./AttemptState.ts"
import type { StoreClient } from "./StoreClient.ts"
import { checkWriteFences } from "./writeFences.ts"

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
 * Commits an attempt. Returns the error if the transaction fails. After a conflict, sets `attempt.stale` instead. An
 * attempt without writes needs no check: its snapshot was the store's current state at some moment of the transaction.
 */
export const commitSync = (engine: StoreClient, attempt: AttemptState): StoreError | undefined => {
  const { journal } = attempt
  if (!journal.hasWrites) {
    engine.stats.readOnly++
    engine.metrics.counted()
    return undefined
  }
  if (attempt.opened !== engine.opened) {
    attempt.stale = { keys: [], ranges: [], local: false }
    return undefined
  }
  checkWriteFences(attempt, engine.sync)
  if (attempt.stale !== undefined) return undefined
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
  attempt.stale =
    reply._tag === "TooOld"
      ? { keys: [], ranges: [], local: false }
      : { keys: reply.keys, ranges: reply.ranges, local: engine.isLocalSince(attempt.version) }
  return undefined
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

/** Returns the error for a request that the store will never accept. */
export const refusedError = (reply: Refused): StoreError => {
  const { exceeded = { limit: "request", max: 0, actual: 0 }, message, reason } = reply
  const key = reply.key === undefined ? {} : { key: reply.key }
  if (reason === "InvalidInput") return invalidInput(message, key)
  if (reason === "Denied") return denied(message, key)
  if (reason === "Overloaded") return overloaded(message, { limit: exceeded.limit, max: exceeded.max })
  return limitExceeded(message, { ...exceeded, ...key })
}
