/**
 * What travels so that a job's retry schedule can run where its handler has failed. An error loses its class and its
 * fields on the way out of a thread or a client. So that side gets the `Attempt`, and sends a `Decision` back. Clients
 * of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"

/** What the store knows of a job's attempts before a run. Times are in milliseconds since 1970. */
export interface EarlierAttempts {
  /** When the job's attempts began to count. It tells them from those before a `retry`, or of another job with its id. */
  readonly series: number
  /** `undefined` means 0. */
  readonly failures?: number | undefined
  readonly firstFailed?: number | undefined
  /** Set if the job is dead after this run, whatever its schedule says. */
  readonly isLast?: true | undefined
}

/** A run that has just failed. */
export interface Attempt extends EarlierAttempts {
  /** Identifies the run among those of all jobs and queues. */
  readonly run: string
  /** The store's time. */
  readonly now: number
}

/** The key of a hidden member of each `Run`, by which `JobThreads` gets the `Attempt`. */
export const attemptKey: unique symbol = Symbol.for("@weft/domain/attempt")

export interface WithAttempt {
  readonly [attemptKey]?: { readonly attempt: () => Effect.Effect<Attempt> }
}

/** The backoff in milliseconds, or that the schedule has ended. */
export type Decision = number | "dead"

/** JSON has no infinity, and a server refuses a negative backoff. */
export const sendable = (decision: Decision): Decision =>
  decision === "dead" ? decision : Math.min(Math.max(0, decision), Number.MAX_VALUE)

/**
 * Annotates the `Cause` of a handler whose schedule has run elsewhere. A handler may pass a thread's `Cause` on to
 * other jobs, as in a batch, or replace its error. So a decision holds only for its `error` and its `run`. A server
 * names no run, because no handler sees its `Cause`.
 */
export class Decided extends Context.Service<
  Decided,
  { readonly decision: Decision; readonly error: unknown; readonly run?: string }
>()("@weft/domain/Decided") {}

export const decisionIn = (cause: Cause.Cause<unknown>, run: string): Decision | undefined => {
  const decided = Context.getOrUndefined(Cause.annotations(cause), Decided)
  if (decided === undefined || !Object.is(decided.error, Cause.squash(cause))) return undefined
  return (decided.run ?? run) === run ? decided.decision : undefined
}
