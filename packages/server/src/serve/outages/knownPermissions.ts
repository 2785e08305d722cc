/**
 * Decides whose calls may run while the server's own store is down. That store has the permissions, and the log of
 * forced disconnects of end users.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { outsideTransactions } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { callerOf, isGranted } from "../../auth/Caller.ts"
import type { Need } from "../../auth/needs.ts"

/** Returns an error while the server has lost `Store` (`storeWatch.ts`). */
export const LostStore = Context.Reference<() => StoreError | undefined>("@weft/server/LostStore", {
  defaultValue: () => () => undefined
})

/**
 * Guards work in a store other than `Store`. While `Store` is down, it fails unless the caller's permissions can be
 * checked without `Store`, which rules out all stored permissions. For an end user, it also confirms that the login is
 * still valid.
 */
export const requireKnownPermissions = (needs: ReadonlyArray<Need>): Effect.Effect<void, StoreError> =>
  Effect.withFiber((fiber) => {
    const [caller, lost] = [callerOf(fiber), fiber.getRef(LostStore)()]
    if (lost === undefined || caller._tag === "Administrator") return Effect.void
    if (caller._tag === "User" || !isGranted(caller, needs)) return Effect.fail(lost)
    if (caller.confirm === undefined) return Effect.void
    return Effect.flatMap(outsideTransactions(caller.confirm), (holds) => (holds ? Effect.void : Effect.fail(lost)))
  })
