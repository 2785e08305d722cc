/**
 * Controls what a transaction does after a conflict. A policy is a `Schedule` whose input is the `Conflict`, or a
 * function that builds one.
 *
 * By default, transactions retry forever. After a conflict within the process they queue, without a delay. After a
 * conflict with another process they back off with jitter.
 *
 * Your own schedule decides after every conflict, in this process or with another. Its delay replaces the backoff, and the
 * transaction holds nothing meanwhile. Afterwards the transaction takes its turn as by default, and gets priority if it
 * keeps conflicting. The schedule starts over after each `Tx.retry`.
 *
 * A body also runs again if Weft's own cache was stale, or a Schema has changed. That is not a conflict, so no policy
 * applies.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import { checkOptions } from "../backend/input/knownOptions.ts"
import { ProgramPolicy } from "./client/Policy.ts"
import { scheduleOf } from "./contention/policies.ts"
import type { Conflict, Policy } from "./kernel/TransactOptions.ts"

export type { Builder, Conflict, Policy } from "./kernel/TransactOptions.ts"

/**
 * Sets the policy of all transactions that have no `retry` option, including single operations such as `map.modify`.
 * Provide it to a program, to a part of one, or to the Layer of a store. The program's policy takes precedence.
 *
 * On the Layer of a store, it applies to all users of that store, because Effect builds that Layer once. If a program
 * uses the Layer in several places, only the first one counts. So provide the policy where you define the store's
 * Layer.
 *
 * A Layer can't add an error to their types. So when this policy ends, a transaction fails with `StoreError`: the reason
 * is `Unavailable`, and its `cause` is `RetriesExhausted`. Heartbeats and the store's other background work ignore it.
 */
export const layer = (policy: Policy): Layer.Layer<never> => {
  checkOptions("RetryPolicy.layer", { retry: policy }, { retry: true })
  return Layer.succeed(ProgramPolicy, policy)
}

/** Retries at most `retries` times, without adding a delay. */
export const times = (retries: number): Policy => Schedule.recurs(retries)

/** Waits 10 ms, 20 ms and so on, up to 100 ms, between attempts. Never gives up unless `times` is given. */
export const linear = (options?: { readonly times?: number | undefined }): Policy => {
  checkOptions("RetryPolicy.linear", options, { times: true })
  const grow = Schedule.addDelay(Schedule.forever, ({ attempt }) => Effect.succeed(Math.min(10 * attempt, 100)))
  return options?.times === undefined ? grow : Schedule.upTo(grow, { times: options.times })
}

/** Returns the schedule of a policy. */
export const toSchedule = (policy: Policy): Schedule.Schedule<unknown, Conflict> => scheduleOf(policy)
