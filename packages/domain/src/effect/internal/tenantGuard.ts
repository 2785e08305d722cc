/**
 * Keeps tenants from reading each other's data through a service that was built outside them. Partitions hold the data of
 * one application, so they may share such a service.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { Store } from "../../stm/store/Store.ts"
import { tenantOf } from "../../stm/store/tenantOf.ts"

/**
 * Returns a function that runs an effect, unless the caller's `Store` is a tenant's, and `store` is not. `layer` names the
 * function that has built the service on `store`.
 */
export const tenantGuard =
  (layer: string, store: Store.Shape, isShared = false) =>
  <A, R>(self: Effect.Effect<A, StoreError, R>): Effect.Effect<A, StoreError, R> =>
    Effect.withFiber(({ context }): Effect.Effect<A, StoreError, R> => {
      const caller = Context.getOrUndefined(context, Store)
      if (isShared || caller === undefined || caller.engine === store.engine) return self
      const tenant = tenantOf(caller)
      if (tenant === undefined || tenant === tenantOf(store) || tenant === caller.engine.partition?.label) return self
      return invalidInput(
        `The ${tenant} uses ${layer} on another store, so it would share data with others. Nothing was done. Put that Layer into the option layer of the tenants. To share on purpose, use ${layer}({ shared: true })`
      )
    })
