/**
 * Refuses a typed call before it runs, in two cases: the server has lost its store, or the client has seen another
 * store than this server has (`store/StoreCheck.ts`). For the raw store, `store/storeHandlers.ts` makes these checks.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Headers } from "effect/http/Headers"
import type { StoreKey } from "@weft/domain/extension"
import { outsideTransactions } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { callerOf, isGranted } from "../auth/Caller.ts"
import type { Need } from "../auth/needs.ts"
import { StoreCheck } from "./store/StoreCheck.ts"

/** Returns an error while the server has lost `Store` (`storeWatch.ts`). */
export const LostStore = Context.Reference<() => StoreError | undefined>("@weft/server/LostStore", {
  defaultValue: () => () => undefined
})

/**
 * For work in another store than `Store`. Fails while the server has lost `Store`, unless it can tell without that store
 * that the caller has these rights. It can't for stored rights, and must ask whether a login still holds.
 */
export const requireKnownRights = (needs: ReadonlyArray<Need>): Effect.Effect<void, StoreError> =>
  Effect.withFiber((fiber) => {
    const [caller, lost] = [callerOf(fiber), fiber.getRef(LostStore)()]
    if (lost === undefined || caller._tag === "Administrator") return Effect.void
    if (caller._tag === "User" || !isGranted(caller, needs)) return Effect.fail(lost)
    if (caller.confirm === undefined) return Effect.void
    return Effect.flatMap(outsideTransactions(caller.confirm), (holds) => (holds ? Effect.void : Effect.fail(lost)))
  })

/**
 * Runs a call, unless its client expects another store. With `needsAnswer`, also refuses it while the server has lost
 * its store.
 */
export const atStore = <A, E, R>(
  store: StoreKey<any> | undefined,
  headers: Headers,
  needsAnswer: boolean,
  call: Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError, R> =>
  store === undefined
    ? call
    : Effect.withFiber((fiber): Effect.Effect<A, E | StoreError, R> => {
        const error = needsAnswer && store.key === Store.key ? fiber.getRef(LostStore)() : undefined
        if (error !== undefined) return Effect.fail(error)
        return StoreCheck.of(Context.getUnsafe(fiber.context, store).engine.backend).admit(headers, "endUser", call)
      })
