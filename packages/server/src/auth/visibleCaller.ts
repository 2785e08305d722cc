/** Gives the functions and queries of an application access to their caller, and tracks whether they have read it. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { unauthenticated } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { Caller } from "./Caller.ts"

/**
 * Stands for the caller when the application calls its own function, with no server. This is not a `Caller`, so no
 * permission check accepts it.
 */
const local = { _tag: "Local", user: undefined } as const

const OnIdentityRead = Context.Reference<Effect.Effect<void>>("@weft/server/OnIdentityRead", {
  defaultValue: () => Effect.void
})

/**
 * The only way for the application's code to read its caller. Several callers may share one run of a live query,
 * and a result that depends on one caller must reach no other. So this first runs `OnIdentityRead`, which aborts a
 * shared run.
 */
export const visibleCaller: Effect.Effect<Caller | typeof local> = Effect.withFiber((fiber) =>
  Effect.as(fiber.getRef(OnIdentityRead), Context.getOrUndefined(fiber.context, Caller) ?? local)
)

/** Calls `onRead` if an effect asks for its caller. */
export const noticingIdentity = <A, E, R>(self: Effect.Effect<A, E, R>, onRead: () => void): Effect.Effect<A, E, R> =>
  Effect.provideService(self, OnIdentityRead, Effect.sync(onRead))

/** Returns the services of a run that several callers share. `abort` runs if the application asks for its caller. */
export const withoutIdentity = (abort: Effect.Effect<never>): Context.Context<never> =>
  Context.make(OnIdentityRead, abort)

export const noUser: Effect.Effect<never, StoreError> = Effect.suspend(() =>
  Effect.fail(
    unauthenticated(
      "This call needs a user, and its caller is not logged in. Nothing was changed. Log in and reconnect"
    )
  )
)
