/**
 * The interface of an open session, and the check of its lease. They serve both a process's own sessions
 * (`Sessions.ts`), and the sessions that a server holds for clients (`ClientSessions.ts`).
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import { inMillis } from "../../backend/input/durations.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { leaseProblem, timeoutsOf } from "../../core/sessions/Timeouts.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import type { SessionLost } from "./SessionEnd.ts"

/** An open session. */
export interface Session {
  readonly id: string
  /** Lease in milliseconds. */
  readonly leaseMillis: number
  /** Every transaction under the session must read this key. If it is missing, the session has ended. */
  readonly existsKey: Key
  /** The cell at `existsKey`, if this process has written it. It never changes, so a write may assume it. */
  readonly existsCell?: Cell
  readonly isLost: () => boolean
  /** Returns whether the session is lost because the store has begun a new epoch, and so may have lost commits. */
  readonly isOutdated: () => boolean
  /**
   * The origin of the session's fencing tokens (`TokenRules.ts`). The store gets a new origin only in a new epoch, or
   * while it has no session.
   */
  readonly firstToken: number
  /** Returns the fencing token for a grant at a version. `undefined` if the version is of another epoch. */
  readonly tokenAt: (version: Version) => number | undefined
  /**
   * Returns the longest time for which the event loop of this process was blocked during the session, in milliseconds.
   */
  readonly longestBlock: Effect.Effect<number>
  /** Whether another process may have removed the session unnoticed, for example while this process was paused. */
  readonly mayHaveExpired: () => boolean
  /** Returns a name for a cleanup action, unique within the session. */
  readonly uniqueName: () => Key
  /** Waits for the end of the session, then fails. */
  readonly lost: Effect.Effect<never, SessionLost>
  /**
   * Calls `listener` once when the session ends, or immediately if it has ended. The returned function unsubscribes.
   * `listener` must not throw. Until then, it pins the session.
   */
  readonly whenLost: (listener: () => void) => () => void
  /**
   * Keeps the shared session open until the returned function is called, which must happen once. Whatever relies on the
   * session without a cleanup action or `whenLost` needs this, because a session that holds nothing closes.
   */
  readonly pin: () => () => void
  /**
   * Lets workers count the jobs that a process's session may hold, so that it can close without reading the active jobs
   * of all processes. A worker adds before it takes, and subtracts only what the store has confirmed. So the count stays
   * too high after a failure, and is never too low.
   */
  readonly countJobs?: (change: number) => void
  /** Runs work that is interrupted if the session ends. */
  readonly guard: <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E | SessionLost, R>
}

/** The session of the client for which a server works. In its store, it replaces the session of the process. */
export const OfClient = Context.Reference<
  { readonly store: StoreKey<any>; readonly session: Effect.Effect<Session, StoreError, any> } | undefined
>("@weft/domain/Sessions/OfClient", { defaultValue: () => undefined })

/**
 * Returns the lease in milliseconds, or fails with `InvalidInput`. A lease must be finite, or the locks of a dead
 * process would never be released. A lease of 0 would be lost immediately.
 */
export const leaseOf = (
  lease: Duration.Input | undefined,
  failoverMillis: number | undefined
): Effect.Effect<number, StoreError> =>
  Effect.flatMap(inMillis("A lease", lease ?? timeoutsOf(failoverMillis).leaseMillis), (millis) => {
    const message =
      millis > 0 && millis < Number.POSITIVE_INFINITY
        ? leaseProblem(millis, failoverMillis)
        : `A lease must be positive and finite, not ${millis} ms. The session was not opened`
    return message === undefined ? Effect.succeed(millis) : Effect.fail(invalidInput(message))
  })
