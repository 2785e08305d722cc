/**
 * Keeps tenants from sharing an engine by accident. An engine stays on the store that it was built on. If it was built
 * outside the tenants, they would all use the same executions, and get each other's results. Partitions count as
 * tenants.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { Store } from "../../stm/store/Store.ts"
import { tenantOf } from "../../stm/store/tenantOf.ts"
import type { Shared } from "./run/RunState.ts"
import { CurrentRun } from "./run/WorkflowRun.ts"

const refusalOf = ({ isShared, store }: Shared, context: Context.Context<never>): string | undefined => {
  const caller = Context.getOrUndefined(context, Store)
  if (isShared || caller === undefined || caller.engine === store.engine) return undefined
  const tenant = tenantOf(caller)
  if (tenant === undefined || tenant === tenantOf(store)) return undefined
  return `The ${tenant} uses a workflow engine on another store, so it would share executions with others. Nothing was done. Put WeftWorkflow.layer() into the option layer of the tenants or partitions. To share on purpose, use WeftWorkflow.layer({ shared: true })`
}

/** Runs `self`, unless the caller's `Store` is a tenant's, and the engine is not. */
export const ifOwnEngine = <A, E, R>(
  shared: Shared,
  self: Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError, R> =>
  Effect.withFiber(({ context }): Effect.Effect<A, E | StoreError, R> => {
    const refusal = refusalOf(shared, context)
    return refusal === undefined ? self : invalidInput(refusal)
  })

/**
 * Like `ifOwnEngine`, for the methods of Effect's engine, which have no typed errors. A workflow that calls one stops as
 * failed, because a defect would undo its steps.
 */
export const ifOwnEngineOrDie = <A, E, R>(shared: Shared, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const refusal = refusalOf(shared, fiber.context)
    if (refusal === undefined) return self
    return Effect.die(invalidInput(fiber.getRef(CurrentRun)?.refuse(refusal) ?? refusal))
  })
