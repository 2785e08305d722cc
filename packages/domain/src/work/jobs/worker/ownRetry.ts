/** Runs the `retry` of a worker of jobs. Clients of a server use this too, so it imports nothing of the engine. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import type { Decision } from "../../../data/leases/Decided.ts"
import { type AnyPolicy, WorkerRetries } from "../../../data/leases/WorkerPolicy.ts"
import type { Attempt } from "./decisions.ts"

/** Returns `undefined` if the queue's `retry` must decide. `isRefusal` says that the error is that of a bad result. */
export type OwnRetry = (
  job: { readonly id: string; readonly name?: string | undefined; readonly value: unknown },
  attempt: Attempt,
  cause: Cause.Cause<unknown>,
  isRefusal: boolean
) => Effect.Effect<Decision | undefined>

/** The Schedule gets the services of the caller, even if a run ends in the background. */
export const makeOwnRetry = (
  label: string,
  retry: AnyPolicy["retry"]
): Effect.Effect<OwnRetry | undefined, never, any> =>
  Effect.map(Effect.context<any>(), (context): OwnRetry | undefined => {
    if (retry === undefined) return undefined
    const retries = new WorkerRetries(label, retry)
    // The end of a run may be repeated, which must run no further step.
    const decided = new WeakMap<Cause.Cause<unknown>, { readonly run: string; readonly made: Decision | undefined }>()
    return (job, { failures = 0, isLast, now, firstFailed = now, run, series }, cause, isRefusal) => {
      if (isLast) return Effect.undefined
      if (decided.get(cause)?.run === run) return Effect.succeed(decided.get(cause)!.made)
      const { id, name, value } = job
      const isTyped = Cause.hasFails(cause) && !isRefusal && !Predicate.isTagged(Cause.squash(cause), "JobTimedOut")
      const failed = { key: `${series} ${id}`, cause, isTyped, failures: failures + 1, firstFailed, now }
      const decision = Effect.provideContext(retries.decide({ ...failed, value, named: { id, name } }), context)
      return Effect.tap(decision, (made) => Effect.sync(() => decided.set(cause, { run, made })))
    }
  })
