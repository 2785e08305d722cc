/**
 * Lets the end users of your application use a server. `make` uses your existing authentication. `withSessions` keeps
 * sessions in the store, and logs users in by email. Pass either result to the server as its option `login`.
 *
 * ```ts
 * const login = Login.make({
 *   // `findSession` returns `{ user, expiresAtMillis }`, or `undefined`.
 *   authenticate: ({ cookies }) => Effect.tryPromise(() => findSession(cookies["session"])),
 *   permissions: { default: { functions: ["myNotes", "addNote"] } }
 * })
 * // in a function or a query: const { user } = yield* login.identity
 * ```
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { HttpRouter } from "effect/http/HttpRouter"
import type { HttpServer } from "effect/http/HttpServer"
import { HttpServerRequest } from "effect/http/HttpServerRequest"
import type { HttpServerResponse } from "effect/http/HttpServerResponse"
import type * as Layer from "effect/Layer"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions } from "@weft/domain/internal/client"
import { wholeMillis } from "@weft/domain/internal/durations"
import { invalidInput } from "@weft/domain/internal/errors"
import { Caller, endUserOf } from "./auth/Caller.ts"
import { disconnect } from "./auth/disconnects.ts"
import type { AnyLogin, Identity, Implementation, Request } from "./auth/identity.ts"
import { allOf, type Permissions } from "./auth/needs.ts"
import { unavailable } from "./auth/sessions/pages.ts"
import { cannotLogIn, type Links, routesOf } from "./auth/sessions/routes.ts"
import { SessionCookie } from "./auth/sessions/SessionCookie.ts"
import { newToken, StoredSessions } from "./auth/sessions/StoredSessions.ts"
import { isValidEndUser, isValidLoginName, nameOfEndUser } from "./protocol/connection/userNames.ts"
import { noUser, visibleCaller } from "./auth/visibleCaller.ts"

export type { Identity, Request } from "./auth/identity.ts"

/** How end users are authenticated and authorized. `R`: the services that `authenticate` needs. */
export interface Options<I extends Identity, R> {
  /**
   * Tells this login's users apart from those of other logins on the same store. Give each source of users its own
   * name, and use the same one on all its servers. The user `ada` is `login/NAME:ada`, or `login:ada` without a name.
   * From 1 to 64 characters, without a colon. One `Store` refuses two unnamed logins with different `authenticate`.
   * Anonymous callers are `login/NAME:` or `login:`. After a change of the name, open pages must reload.
   */
  readonly name?: string | undefined
  /**
   * Returns the user who opens a connection, or `undefined` if the login is missing or invalid. Any failure means that
   * it could not check: the client then retries. It runs for each connection and each renewal, not for each call.
   */
  readonly authenticate: (request: Request) => Effect.Effect<I | undefined, unknown, R>
  /** A user has all permissions that apply to it. Nothing is stored per user. */
  readonly permissions: {
    /** The permissions of every caller, even without a login. If you leave this out, such callers can't connect. */
    readonly nobody?: Permissions | undefined
    /** The permissions of every user who has logged in. */
    readonly default?: Permissions | undefined
    /** The permissions of users who have a role. They last until the user's connection ends. */
    readonly roles?: Readonly<Record<string, Permissions>> | undefined
  }
}

/** The login of an application, whose users are of type `I`. */
export interface Login<in out I extends Identity, out R = never> extends AnyLogin<R> {
  /**
   * What `authenticate` returned for the caller of a function or a query.
   *
   * - Errors: `Unauthenticated` if the caller is not logged in through this login.
   * - Cost: no read. But a live query whose `run` uses it runs once for each client, instead of once for all. To avoid
   *   that, use it in the query's `authorize`.
   */
  readonly identity: Effect.Effect<I, StoreError>
  /**
   * Runs calls of functions and queries as if this user had made them, for example in a test. The expiry of the
   * identity is ignored. Throws `RangeError` if its `user` is invalid.
   *
   * - Cost: that of the call. `authenticate` does not run.
   */
  readonly as: (identity: I) => <A, E, Services>(call: Effect.Effect<A, E, Services>) => Effect.Effect<A, E, Services>
  /**
   * Ends the connections of a user on all servers of `Store`, as soon as each sees the commit. The clients reconnect,
   * and `authenticate` runs again. So first end the session or change the roles, or do both in one transaction.
   * `user` is the name that `authenticate` returns, or the one that `Permissions.User` shows. Only users of a login with
   * this login's name are affected. The connections of a custom transport stay open.
   *
   * In a tenant or a named store, it also reaches the stores on which this process serves the login. If there are none,
   * a tenant reaches its directory and the `Store` around it. That happens after the commit. So inside a transaction,
   * a failure there is only logged.
   *
   * - Errors: those of the store. `Denied` if this process reaches it as a user who may not write `weft.disconnects`.
   *   `InvalidInput` (`NeedsOwnStore`) if `Store` is a partition that no server with a login has had as its own store.
   * - Conflicts: with other calls of `disconnect`.
   * - Cost: one commit in each of these stores, and a read on each server.
   */
  readonly disconnect: (user: string) => Effect.Effect<void, StoreError, Store>
}

const permissionNames = { read: true, write: true, locks: true, coordination: true, functions: true }

/**
 * Creates a login. Pure. Throws `RangeError` for an invalid `name`.
 *
 * - Cost: one run of `authenticate` for each connection. The permissions that it grants cost no read of the store.
 */
export const make = <I extends Identity, R = never>(options: Options<I, R>): Login<I, R> => {
  checkOptions("Login.make", options, {
    name: true,
    authenticate: true,
    permissions: { nobody: permissionNames, default: permissionNames, roles: true }
  })
  const { authenticate, name, permissions } = options
  if (name !== undefined && !isValidLoginName(name))
    throw new RangeError(`The name of a login needs 1 to 64 characters and no colon, but is ${JSON.stringify(name)}`)
  // A `Map` is used because role names come from the login. In a plain object, a role named `constructor` would find an
  // inherited property.
  const roles = new Map(Object.entries(permissions.roles ?? {}))
  for (const [role, granted] of roles) checkOptions(`The role ${JSON.stringify(role)}`, granted, permissionNames)
  const login: Implementation<R> = {
    name,
    authenticate,
    admitsNobody: permissions.nobody !== undefined,
    permissionsOf: (identity) =>
      allOf(
        identity === undefined
          ? [permissions.nobody]
          : [permissions.nobody, permissions.default, ...(identity.roles ?? []).map((role) => roles.get(role))]
      )
  }
  return {
    "~login": login,
    identity: Effect.flatMap(visibleCaller, (caller) =>
      // The cast is right: a caller of this login comes only from its own `authenticate` or `as`, so the identity is an
      // `I`.
      caller._tag === "EndUser" && caller.login === login && caller.identity !== undefined
        ? Effect.succeed(caller.identity as I)
        : noUser
    ),
    as: (identity) => {
      if (!isValidEndUser(identity.user)) throw new RangeError("login.as needs a `user` of 1 to 256 characters")
      return Effect.provideService(Caller, endUserOf(login, identity))
    },
    disconnect: (user) => disconnect(login, user)
  }
}

/** The options of `withSessions`. `F`: your own fields of an identity. `R`: the services that `identify` needs. */
export interface SessionOptions<F, R> extends Pick<Options<never, never>, "permissions"> {
  /** As in `Options`, but of ASCII letters, digits, `_` and `-`. It also names the cookie and the maps. */
  readonly name: string
  /**
   * Returns the `roles` and your own fields of a user who has a session, or `undefined` to keep that user out. It runs
   * for each connection, as `authenticate` does.
   */
  readonly identify: (user: string) => Effect.Effect<(F & Pick<Identity, "roles">) | undefined, unknown, R>
  /** How long a session lasts after its login, up to 400 days. Default: 8 hours. Its cookie ends with the browser. */
  readonly timeToLive?: Duration.Input | undefined
  /** How long an unused link works. Default: 15 minutes. */
  readonly linkTimeToLive?: Duration.Input | undefined
  /** Returns the HTML document around the `body` of each page. Default: a plain one. The pages are in English. */
  readonly layout?: ((page: { readonly title: string; readonly body: string }) => string) | undefined
}

/** A login that keeps its sessions in the store. */
export interface WithSessions<in out I extends Identity, out R = never> extends Login<I, R | Store> {
  /**
   * Adds `POST /logout` to the router. With `links`, it also adds `GET /login`, `POST /login` for a form with the field
   * `email`, and `POST /login/confirm`. They refuse forms from other origins. If a request fails or takes 10 seconds,
   * they log why, and show a page that offers to try again. A user who has five recent, unused links is sent no more.
   * A request that accepts only `application/json` gets status 204 instead of a redirect.
   *
   * - Errors: `InvalidInput` at the start, if `origin` is invalid, or is missing on a Unix socket.
   * - Cost: one commit for each link, login and logout.
   */
  readonly routes: <Services = never>(
    links?: Links<Services>
  ) => Layer.Layer<never, StoreError, HttpRouter | HttpServer | Store | NoInfer<Services>>
  /**
   * Starts a session for a user whom your own route has checked, for example by a password. It ends the browser's
   * previous session. Return its response, which sets the cookie and redirects to `/`.
   *
   * - Errors: none. A failure, or a form from another origin, gets a page as in `routes`.
   * - Cost: one commit.
   */
  readonly logIn: (user: string) => Effect.Effect<HttpServerResponse, never, HttpServerRequest | Store>
  /**
   * Ends all sessions, unused links and connections of a user, for example after a new password. It joins your
   * transaction. To keep the caller logged in, return `logIn(user)` afterwards. `user` is the name that `identity` has.
   * From a tenant or a named store, it reaches the same stores as `disconnect`, after the commit.
   *
   * - Errors: as `disconnect`. `InvalidInput` for the full name that `Permissions.User` shows.
   * - Conflicts: with the logins and logouts of this user, and with calls of `disconnect`.
   * - Cost: as `disconnect`, and a read and a write for each session and link of this user.
   */
  readonly endSessions: (user: string) => Effect.Effect<void, StoreError, Store>
}

/** Sessions and links must expire, or they would fill the store. This is 400 days. */
const maxMillis = 400 * 24 * 3_600_000

/**
 * Creates a login whose sessions are in the store, so all processes know them, also after a restart. It needs no
 * secret. The maps `logins/NAME/*` have only hashes of the tokens. Pure. Throws
 * `RangeError` for an invalid `name` or duration.
 *
 * - Cost: one read and one run of `identify` for each connection.
 */
export const withSessions = <F extends object, R = never>(
  options: SessionOptions<F, R>
): WithSessions<F & Identity, R> => {
  checkOptions("Login.withSessions", options, {
    name: true,
    identify: true,
    permissions: true,
    timeToLive: true,
    linkTimeToLive: true,
    layout: true
  })
  const { identify, layout, linkTimeToLive = "15 minutes", name, permissions, timeToLive = "8 hours" } = options
  if (!/^[\w-]+$/.test(name ?? ""))
    throw new RangeError(`A login with sessions needs a name of letters, digits, _ and -, not ${JSON.stringify(name)}`)
  const millis = {
    session: wholeMillis("timeToLive", timeToLive, 1, maxMillis),
    link: wholeMillis("linkTimeToLive", linkTimeToLive, 1, maxMillis)
  }
  const cookie = new SessionCookie(name, layout)
  const stored: StoredSessions = new StoredSessions(name, millis, (user) => login.disconnect(user))
  const login = make({
    name,
    permissions,
    authenticate: Effect.fnUntraced(function* (request) {
      const token = cookie.tokenIn(request)
      const session = token === undefined ? undefined : yield* stored.find(token)
      if (session === undefined) return undefined
      const fields = yield* identify(session.user)
      return fields && { ...fields, ...session }
    })
  })
  return {
    ...login,
    routes: (links) => {
      if (links !== undefined) checkOptions("login.routes", links, { origin: true, findUser: true, sendLink: true })
      return routesOf(stored, cookie, links)
    },
    logIn: (user) =>
      HttpServerRequest.use((request) => {
        const token = newToken()
        const started = stored.start(token, user, request.cookies[cookie.name])
        return cookie.respond(request, unavailable(cannotLogIn), Effect.as(started, cookie.goHome(request, token)))
      }),
    endSessions: (user) => {
      // A visitor may have chosen a name that looks like the full name of another user, so it can't stand for both.
      const removed = Effect.flatMap(stored.removeAllOf(user), (count) =>
        count === 0 && user.startsWith(nameOfEndUser({ name }, ""))
          ? invalidInput(
              `login.endSessions got the full name ${JSON.stringify(user)}. No session was ended. Pass the \`user\` of login.identity`
            )
          : Effect.void
      )
      return disconnect(login["~login"], user, removed)
    }
  }
}
