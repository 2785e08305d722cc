/**
 * Refuses a typed call before it runs, in two cases: the server has lost its store, or the client has seen another
 * store than this server has (`store/StoreCheck.ts`). For the raw store, `store/storeHandlers.ts` makes these checks.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Headers } from "effect/http/Headers"
import type { StoreKey } from "@weft/domain/unstable"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { LostStore } from "./outages/knownPermissions.ts"
import { StoreCheck } from "./store/StoreCheck.ts"

/**
 * Runs a call, unless its client expects another store. With `needsStore`, also refuses it while the server has lost
 * its store.
 */
export const atStore = <A, E, R>(
  store: StoreKey<any> | undefined,
  headers: Headers,
  needsStore: boolean,
  call: Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError, R> =>
  store === undefined
    ? call
    : Effect.withFiber((fiber): Effect.Effect<A, E | StoreError, R> => {
        const error = needsStore && store.key === Store.key ? fiber.getRef(LostStore)() : undefined
        if (error !== undefined) return Effect.fail(error)
        return StoreCheck.of(Context.getUnsafe(fiber.context, store).engine.backend).admit(headers, "typed", call)
      })
