/** The end users of an application: who they are by its own login, and which rights that gives them. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { unauthenticated } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { covers, nameOfEndUser, type Need, nobody, type Rights } from "./needs.ts"
import { User } from "./Rights.ts"

/** What a server needs to know of an end user. Add any fields of your own. */
export interface Identity {
  /** Names the user for good, such as the `sub` of a token. From 1 to 256 characters. */
  readonly user: string
  /** When the server closes the connection, in milliseconds since 1970. `Infinity`: never. */
  readonly expiresAtMillis: number
  /** Names in `rights.roles`. Other names give no right. */
  readonly roles?: ReadonlyArray<string> | undefined
}

/** The request by which a client opens its WebSocket. The server has checked its origin. */
export interface Request {
  readonly cookies: Readonly<Record<string, string | undefined>>
  /** Their names are in lower case. Trust a header only if your proxy sets it, and replaces that of the client. */
  readonly headers: Readonly<Record<string, string | undefined>>
  /** What the client's `credentials` have returned, or else the token of the header `Authorization: Bearer`. */
  readonly token: string | undefined
  /** The path and the query. */
  readonly url: string
}

export interface Implementation<out R> {
  readonly authenticate: (request: Request) => Effect.Effect<Identity | undefined, unknown, R>
  /** Whether clients without a login may connect. */
  readonly admitsNobody: boolean
  readonly rightsOf: (identity: Identity | undefined) => Rights
}

/** A login, as a server takes it. */
export interface AnyLogin<out R = unknown> {
  readonly "~login": Implementation<R>
}

/** A caller that has come by a login. */
export interface EndUser {
  readonly login: Implementation<unknown>
  /** `undefined` for nobody: a caller who has not logged in. */
  readonly identity: Identity | undefined
  readonly rights: Rights
}

/** `undefined` if the caller has a token or a certificate of the server, or the server has no login. */
export const LoggedIn = Context.Reference<EndUser | undefined>("@weft/server/LoggedIn", {
  defaultValue: () => undefined
})

/** Whom a connection serves. */
export interface Caller {
  /** The value of `User`. */
  readonly user: string | undefined
  readonly endUser?: EndUser | undefined
}

/**
 * Returns the caller with an identity, or nobody. End users may choose their own names, so without a prefix they could get
 * the rights and the sessions of a user with a token.
 */
export const callerOf = (login: Implementation<unknown>, identity: Identity | undefined): Caller => ({
  user: identity === undefined ? nobody : nameOfEndUser(identity.user),
  endUser: { login, identity, rights: login.rightsOf(identity) }
})

/** Always has both services, so that it replaces any other caller. */
export const contextOfCaller = ({ endUser, user }: Caller): Context.Context<never> =>
  Context.add(Context.make(User, user), LoggedIn, endUser)

const OnIdentityRead = Context.Reference<Effect.Effect<void>>("@weft/server/OnIdentityRead", {
  defaultValue: () => Effect.void
})

/**
 * The only way by which the application's code learns of its caller. A result that depends on the caller must reach no
 * other one, so this first tells a run that several callers share.
 */
export const currentCaller: Effect.Effect<Caller> = Effect.withFiber((fiber) =>
  Effect.as(fiber.getRef(OnIdentityRead), { user: fiber.getRef(User), endUser: fiber.getRef(LoggedIn) })
)

/** Calls `onRead` if an effect asks for its caller. */
export const noticingIdentity = <A, E, R>(self: Effect.Effect<A, E, R>, onRead: () => void): Effect.Effect<A, E, R> =>
  Effect.provideService(self, OnIdentityRead, Effect.sync(onRead))

/** Returns the context of a run that has no caller. `onRead` runs if the application asks for one. */
export const withoutIdentity = (onRead: Effect.Effect<void>): Context.Context<never> =>
  Context.add(contextOfCaller({ user: nobody }), OnIdentityRead, onRead)

/** Whether the caller's login covers all needs. Such rights last as long as the connection, so nothing has to watch them. */
export const isGranted = (fiber: Fiber.Fiber<unknown, unknown>, needs: ReadonlyArray<Need>): boolean => {
  const endUser = fiber.getRef(LoggedIn)
  return endUser !== undefined && needs.every((need) => covers(endUser.rights, need))
}

export const noUser: Effect.Effect<never, StoreError> = Effect.suspend(() =>
  Effect.fail(
    unauthenticated(
      "This call needs a user, and its caller is not logged in. Nothing was changed. Log in, and connect again"
    )
  )
)
