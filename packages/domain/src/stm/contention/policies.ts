/**
 * Asks the caller's Schedules what to do after a conflict.
 *
 * A *policy* is such a Schedule. It comes from the option `retry` of a transaction or of a nested one, or else from the
 * default of the program. `Contender.ts` asks the policies before it does anything else about a conflict.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import { unavailable } from "../../backend/errors.ts"
import { ProgramPolicy } from "../client/Policy.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { Conflict, Policy } from "../kernel/TransactOptions.ts"
import { NestedLimits, type PolicyState } from "./NestedLimits.ts"
import { RetriesExhausted } from "./TxError.ts"

export const scheduleOf = (policy: Policy): Schedule.Schedule<unknown, Conflict> =>
  Schedule.isSchedule(policy) ? policy : policy((schedule) => schedule)

const programPolicyOf = (engine: StoreClient, { context }: RunningTransaction): Policy | undefined => {
  const policy = Context.get(context, ProgramPolicy) ?? engine.retryPolicy
  return policy === "default" ? undefined : policy
}

const nestedWithPolicy = (transaction: RunningTransaction) =>
  transaction.find(NestedLimits.is)?.open.filter(({ options }) => options.retry !== undefined) ?? []

/** Whether any policy applies to the transaction or to its nested calls. */
export const hasPolicy = (engine: StoreClient, transaction: RunningTransaction): boolean =>
  (transaction.options.retry ?? programPolicyOf(engine, transaction)) !== undefined ||
  nestedWithPolicy(transaction).length > 0

/** Returns the delay that a policy gives after a conflict, or nothing if it gives up. */
const nextDelay = Effect.fnUntraced(function* (state: PolicyState, policy: Policy, conflict: Conflict) {
  state.policyStep ??= yield* Schedule.toStep(scheduleOf(policy))
  // As in `Effect.retry`, a Schedule runs by the process's own clock.
  const now = yield* Clock.currentTimeMillis
  return Option.map(yield* Effect.option(state.policyStep(now, conflict)), ([, delay]) => delay)
})

/**
 * Asks the policies of a transaction and of its nested ones. The effect returns the longest delay, and fails if the
 * transaction's own policy gives up. Returns `undefined` if there is no policy.
 */
export const askPolicies = (
  engine: StoreClient,
  transaction: RunningTransaction,
  state: PolicyState,
  conflict: Conflict
): Effect.Effect<Duration.Duration, unknown> | undefined => {
  const nested = nestedWithPolicy(transaction)
  const policy = transaction.options.retry ?? (nested.length === 0 ? programPolicyOf(engine, transaction) : undefined)
  if (policy === undefined && nested.length === 0) return undefined
  return Effect.gen(function* () {
    const own = policy === undefined ? Option.some(Duration.zero) : yield* nextDelay(state, policy, conflict)
    if (Option.isNone(own)) {
      const cause = new RetriesExhausted({ label: transaction.label, conflict })
      const isErrorInType = transaction.options.retry !== undefined
      return yield* Effect.fail(isErrorInType ? cause : unavailable(cause.message, { cause, code: "Contended" }))
    }
    let delay = own.value
    for (const call of nested) {
      const next = yield* nextDelay(call, call.options.retry!, conflict)
      if (Option.isSome(next)) delay = Duration.max(delay, next.value)
      else call.failure = new RetriesExhausted({ label: call.options.label, conflict })
    }
    return delay
  })
}
