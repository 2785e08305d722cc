/**
 * What a retry schedule has decided, and how that reaches the process that stores it. Clients of a server use this too,
 * so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"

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

export const decisionIn = (cause: Cause.Cause<unknown>, run?: string): Decision | undefined => {
  const decided = Context.getOrUndefined(Cause.annotations(cause), Decided)
  if (decided === undefined || !Object.is(decided.error, Cause.squash(cause))) return undefined
  return (decided.run ?? run) === run ? decided.decision : undefined
}
