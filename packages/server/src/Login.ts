/**
 * Lets the end users of your application use a server, by the login that you have anyway. Give the result of `make` to
 * the server as its option `login`.
 *
 * ```ts
 * const login = Login.make({
 *   authenticate: ({ cookies }) => Effect.map(verify(cookies["jwt"]), ({ sub, exp }) => ({ user: sub, expiresAtMillis: exp * 1000 })),
 *   rights: { default: { functions: ["myNotes", "addNote"] } }
 * })
 * // in a function or a query: const { user } = yield* login.identity
 * ```
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import { Caller, endUserOf } from "./auth/Caller.ts"
import type { AnyLogin, Identity, Implementation, Request } from "./auth/identity.ts"
import { allOf, type Rights } from "./auth/needs.ts"
import { noUser, visibleCaller } from "./auth/visibleCaller.ts"

export type { Identity, Request } from "./auth/identity.ts"

export interface Options<I extends Identity, R> {
  /**
   * Returns the user who opens a connection. If it returns `undefined` or fails, the caller is nobody. If it has a defect,
   * or fails with `StoreError`, the client tries again. It runs for each connection and each renewal, not for each call.
   */
  readonly authenticate: (request: Request) => Effect.Effect<I | undefined, unknown, R>
  /** A user has all rights that apply to it. Nothing is stored for each user. */
  readonly rights: {
    /** The rights of every caller, also without a login. If you leave this out, such callers can't connect. */
    readonly nobody?: Rights | undefined
    /** The rights of every user who has logged in. */
    readonly default?: Rights | undefined
    /** The rights of users who have a role. They last until the user's connection ends. */
    readonly roles?: Readonly<Record<string, Rights>> | undefined
  }
}

/** The login of an application, whose users are of type `I`. */
export interface Login<in out I extends Identity, out R = never> extends AnyLogin<R> {
  /**
   * What `authenticate` has returned for the caller of a function or a query. Fails with `Unauthenticated` for any other caller.
   *
   * - Cost: no read. But a live query that asks for it runs once for each reader, instead of once for all.
   *   Ask in its `authorize` to avoid that.
   */
  readonly identity: Effect.Effect<I, StoreError>
  /**
   * Runs functions and queries for a user, as in a test. It does not look at the expiry.
   *
   * - Cost: that of the call. `authenticate` does not run.
   */
  readonly as: (identity: I) => <A, E, Services>(call: Effect.Effect<A, E, Services>) => Effect.Effect<A, E, Services>
}

/**
 * Makes a login. Pure.
 *
 * - Cost: one run of `authenticate` for each connection. The rights that it gives cost no read of the store.
 */
export const make = <I extends Identity, R = never>({ authenticate, rights }: Options<I, R>): Login<I, R> => {
  // A token may name a role such as `constructor`.
  const roles = new Map(Object.entries(rights.roles ?? {}))
  const login: Implementation<R> = {
    authenticate,
    admitsNobody: rights.nobody !== undefined,
    rightsOf: (identity) =>
      allOf(
        identity === undefined
          ? [rights.nobody]
          : [rights.nobody, rights.default, ...(identity.roles ?? []).map((role) => roles.get(role))]
      )
  }
  return {
    "~login": login,
    identity: Effect.flatMap(visibleCaller, (caller) =>
      // Only this login's `authenticate` and `as` make its callers, so the identity has its type.
      caller._tag === "EndUser" && caller.login === login && caller.identity !== undefined
        ? Effect.succeed(caller.identity as I)
        : noUser
    ),
    as: (identity) => Effect.provideService(Caller, endUserOf(login, identity))
  }
}
