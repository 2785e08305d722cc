/**
 * Ends the sessions of other processes, and runs their cleanup. If one cleanup action fails, the others still run.
 *
 * `SessionWatch.ts` decides when a session is dead, and `cleanup.ts` has what each kind of action does.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { isDenial } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { outsideLocks } from "../../stm/run/eventually.ts"
import { Recovery } from "../leases/Recovery.ts"
import { runAction } from "./cleanup.ts"
import * as sessionOps from "./sessionOps.ts"

/** Cleanup actions to run in one transaction. */
const maxActions = 64

/** Removes a session and runs its cleanup. Returns false if it has sent a heartbeat since, or has ended already. */
export const remove = <Id>(
  store: StoreKey<Id>,
  sid: string,
  heartbeat: number
): Effect.Effect<boolean, StoreError, Id> =>
  Effect.flatMap(
    Operation.make(store, "session.remove", (tx) => sessionOps.remove(tx, sid, heartbeat)),
    (removed) => (removed ? Effect.as(runCleanup(store, sid), true) : Effect.succeed(false))
  )

/**
 * Ends a session although its process may be alive, and runs its cleanup. Returns false if it has ended already. The
 * process can commit nothing more under it, and learns of that by its next heartbeat.
 */
export const endSession = <Id>(store: StoreKey<Id>, sid: string): Effect.Effect<boolean, StoreError, Id> =>
  Operation.make(store, "session.end", (tx) => {
    const isOpen = sessionOps.exists(tx, sid)
    if (isOpen) sessionOps.close(tx, sid)
    return isOpen
  }).pipe(Effect.tap(() => runCleanup(store, sid)))

/**
 * Whether a cleanup has failed because of the cells that it found, and not because the store is unavailable. Trying the
 * same again would not help then.
 */
export const isDataFailure = (cause: Cause.Cause<StoreError>): boolean =>
  Option.match(Cause.findErrorOption(cause), {
    onNone: () => Cause.hasDies(cause),
    onSome: ({ reason }) => ["Corrupt", "Denied", "InvalidInput", "LimitExceeded"].includes(reason._tag)
  })

/**
 * Runs the cleanup of an ended session, in bounded batches. Safe to run by several processes, any number of times. An
 * action that can't run, for example on a corrupt cell, is logged and stays for a later tick.
 * The caller's locks don't fence it, because it may release one of them.
 */
export const runCleanup = <Id>(store: StoreKey<Id>, sid: string): Effect.Effect<void, StoreError, Id> =>
  outsideLocks(Recovery.logging(sid, (recovery) => runBatches(store, sid, maxActions, recovery)))

const runBatches = <Id>(
  store: StoreKey<Id>,
  sid: string,
  max: number,
  recovery: Recovery
): Effect.Effect<void, StoreError, Id> =>
  Effect.matchCauseEffect(
    Operation.make(store, "session.cleanup", (tx) => sessionOps.runCleanup(tx, sid, max, recovery)),
    {
      onSuccess: (count) => (count < max ? Effect.void : runBatches(store, sid, max, recovery)),
      onFailure: (cause) => {
        if (!isDataFailure(cause)) return Effect.failCause(cause)
        // The batch may be too large for one commit, or one action in it may be bad. So this tries half as many, and
        // finally each action alone.
        return max > 1 ? runBatches(store, sid, Math.floor(max / 2), recovery) : runActionsSingly(store, sid, recovery)
      }
    }
  )

/** Runs each action of an ended session in a transaction of its own. */
const runActionsSingly = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>, sid: string, recovery: Recovery) {
  const prefix = Cells.cleanupPrefix(sid)
  let failure: Cause.Cause<StoreError> | undefined
  for (let start = prefix; ;) {
    const next = { start, end: prefixEnd(prefix), limit: 1 }
    const key = yield* Operation.make(store, "session.cleanup", (tx) =>
      sessionOps.exists(tx, sid) ? undefined : tx.peek(next)[0]?.key
    )
    if (key === undefined) break
    yield* Effect.catchCauseIf(runOne(store, key, recovery), isDataFailure, (cause) =>
      // What this process may not write, it leaves to the others.
      Effect.sync(() => void (isDenial(Cause.squash(cause)) || (failure ??= cause)))
    )
    start = successor(key)
  }
  if (failure === undefined) return
  yield* Effect.logWarning(
    `Session ${JSON.stringify(sid)} has ended, but part of what it held can't be released. Everything else was. Weft retries until the collection is repaired`,
    failure
  )
})

/**
 * Runs one cleanup action until it is done. Also removes the action's session, in the same commit, even if its process
 * is alive.
 */
export const endWith = <Id>(store: StoreKey<Id>, key: Key): Effect.Effect<void, StoreError, Id> =>
  outsideLocks(Recovery.logging(Cells.sidOf(key, Cells.prefixes.cleanup), (recovery) => runOne(store, key, recovery)))

const runOne = <Id>(store: StoreKey<Id>, key: Key, recovery: Recovery): Effect.Effect<void, StoreError, Id> =>
  Effect.flatMap(
    Operation.make(store, "session.cleanup", (tx) => {
      const value = tx.get(key)
      if (value === undefined) return "done"
      sessionOps.close(tx, Cells.sidOf(key, Cells.prefixes.cleanup))
      return runAction(tx, key, value, { max: 1, suspects: 1, recovery })
    }),
    (result) => (result === "more" ? runOne(store, key, recovery) : Effect.void)
  )

/**
 * Returns the parts of `all` that belong to none of the sessions `sids`, which must be sorted. A cleanup action there
 * is an *orphan*: its session has ended.
 */
export const orphanRanges = (all: Range, sids: ReadonlyArray<string>): ReadonlyArray<Range> => {
  const prefixes = sids.map(Cells.cleanupPrefix)
  const starts = [all.start, ...prefixes.map(prefixEnd)]
  return starts.map((start, i) => ({ start, end: prefixes[i] ?? all.end, limit: 1 }))
}

/**
 * Runs the cleanup after the sessions of one user of a server. The caller may, for example, run it in a fiber of its
 * own.
 */
export type ForUser<Id> = (
  user: string,
  work: Effect.Effect<unknown, StoreError, Id>
) => Effect.Effect<unknown, never, Id>

/**
 * Runs the cleanup of all ended sessions that have actions in a range. A cleanup that fails does not stop the others,
 * and runs again in a later tick. If `forUser` is given, all sessions of each user are handed to it together.
 */
export const cleanUpOrphans = <Id>(
  store: StoreKey<Id>,
  { end, start }: Range,
  forUser?: ForUser<Id>
): Effect.Effect<void, StoreError, Id> => {
  const { cleanup } = Cells.prefixes
  const next = Operation.make(store, "session.orphans", (tx) => {
    const key = tx.peek({ start, end, limit: 1 })[0]?.key
    const sid = key === undefined ? undefined : Cells.trySidOf(key, cleanup)
    return { key, sid, isOrphan: sid !== undefined && !sessionOps.exists(tx, sid) }
  })
  const from = (key: Key) => Effect.suspend(() => cleanUpOrphans(store, { start: key, end }, forUser))
  return Effect.flatMap(next, ({ isOrphan, key, sid }) => {
    if (sid === undefined) return key === undefined ? Effect.void : from(successor(key))
    const user = Cells.userOf(sid)
    if (user !== undefined && forUser !== undefined) {
      const ofUser = Cells.rangeOf(cleanup, user)
      return Effect.andThen(forUser(user, cleanUpOrphans(store, ofUser)), from(ofUser.end))
    }
    const rest = from(prefixEnd(Cells.cleanupPrefix(sid)))
    return isOrphan ? Effect.andThen(Effect.ignore(runCleanup(store, sid)), rest) : rest
  })
}
