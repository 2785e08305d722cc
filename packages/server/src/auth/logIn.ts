/** Authenticates the end user who has opened a WebSocket, by running `authenticate` of the application's login. */
import type { IncomingMessage } from "node:http"
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Cookies from "effect/http/Cookies"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { type Reason, StoreError, Unauthenticated, Unavailable } from "@weft/domain/StoreError"
import type { Claims } from "../protocol/connection/introduction.ts"
import { type Caller, endUserOf } from "./Caller.ts"
import { confirmation } from "./confirmation.ts"
import type { WatchSocket } from "./disconnects.ts"
import type { Identity, Implementation, Request } from "./identity.ts"
import type { LoginQueue } from "./LoginQueue.ts"
import type { Refused } from "./refusals.ts"
import { isValidEndUser, nameOfEndUser } from "../protocol/connection/userNames.ts"

const isIdentity = Schema.is(
  Schema.Struct({
    user: Schema.String.check(Schema.makeFilter(isValidEndUser)),
    expiresAtMillis: Schema.Number.check(Schema.makeFilter((millis) => !Number.isNaN(millis))),
    roles: Schema.optional(Schema.Array(Schema.String))
  })
)

const requestOf = ({ headers, url = "/" }: IncomingMessage, bearer: string | undefined): Request => ({
  cookies: Cookies.parseHeader(headers.cookie ?? ""),
  headers: Object.fromEntries(Object.entries(headers).map(([name, value]) => [name, value?.toString()])),
  token: bearer ?? /^Bearer (\S+)$/i.exec(headers.authorization ?? "")?.[1],
  url
})

/** Describes an error for the log by its name, such as `JWTExpired`. Its message could quote a token. */
const nameOf = (error: unknown): string => {
  if (Cause.isUnknownError(error)) return nameOf(error.cause)
  return error instanceof Error ? error.name : "an error"
}

const refusal = (why: string): Effect.Effect<never, Reason> =>
  Effect.fail(new Unauthenticated({ message: `${why}. Nothing was read or written. Log in and reconnect` }))

const whyUserChanged = (login: Implementation<unknown>, before: string, now: Identity | undefined): string => {
  if (!before.startsWith(nameOfEndUser(login, ""))) return "This client started with a login of another name"
  return now === undefined ? "The login has expired or ended" : "Another user has logged in since this client started"
}

const isSameUserAndRoles = ({ roles = [], user }: Identity, other: Identity | undefined): boolean =>
  user === other?.user && Equal.equals(new Set(roles), new Set(other.roles))

/** Returns the function that finds the caller of a connection. It runs `authenticate` with the services of its fiber. */
export const logInBy = (login: Implementation<any>, refused: Refused, queue: LoginQueue, watch: WatchSocket) => {
  const reportInvalid = (reason: string, message: string) =>
    Effect.as(refused({ what: "login", reason, message }), undefined)

  /**
   * Fails with `Unavailable` when `authenticate` itself has failed. The user is then not logged out, and its client
   * tries again.
   */
  const checkFailed = (why: unknown) =>
    Effect.andThen(
      reportInvalid("Unavailable", `\`authenticate\` could not check it: ${String(why)}`),
      Effect.fail(
        new Unavailable({
          message: "The server could not check the login. Nothing was read or written. See the server log"
        })
      )
    )

  const identityOf = (request: Request): Effect.Effect<Identity | undefined, Reason> =>
    Effect.suspend(() => login.authenticate(request) as Effect.Effect<Identity | undefined, unknown>).pipe(
      Effect.catch((error) =>
        checkFailed(
          StoreError.is(error) ? error : `it failed with ${nameOf(error)}. For an invalid login, return undefined`
        )
      ),
      Effect.catchDefect(checkFailed),
      Effect.flatMap(
        Effect.fnUntraced(function* (identity) {
          if (identity === undefined) return undefined
          if (!isIdentity(identity))
            return yield* checkFailed(
              "its result needs a `user` of 1 to 256 characters, a number `expiresAtMillis`, and strings as `roles`"
            )
          const { expiresAtMillis } = identity
          // This compares with the server's own clock, not the store's. The expiry time is not stored, and
          // `authenticate` has checked the token by the server's clock, too.
          if (expiresAtMillis > (yield* Clock.currentTimeMillis)) return identity
          return yield* reportInvalid("Expired", `it expired at ${expiresAtMillis} milliseconds since 1970`)
        })
      )
    )

  const checkInQueue = Effect.fnUntraced(function* (
    request: IncomingMessage,
    address: string,
    bearer: string | undefined
  ) {
    const check = Effect.suspend(() => {
      const watchFor = watch(request.socket)
      return Effect.tap(identityOf(requestOf(request, bearer)), (found) =>
        watchFor(found?.user)
          ? Effect.void
          : checkFailed("the server can't follow `login.disconnect`, as logged before")
      )
    })
    const checked = yield* queue.run(address, check)
    return Option.isSome(checked) ? checked.value : yield* checkFailed("it timed out (handshakeTimeout)")
  })

  return Effect.fnUntraced(function* (
    { address, request }: { readonly address: string; readonly request: IncomingMessage },
    { bearer, user }: Claims
  ): Effect.fn.Return<Caller, Reason> {
    // A client that reconnects says in `user` who it was at its first connection, and must be the same user now.
    // Otherwise a call that it retries could take effect for two users. If it had no login then, it gets none now.
    // `user` is `undefined` at the first connection.
    const identity = user === nameOfEndUser(login, "") ? undefined : yield* checkInQueue(request, address, bearer)
    if (user !== undefined && user !== nameOfEndUser(login, identity?.user ?? ""))
      return yield* refusal(whyUserChanged(login, user, identity))
    if (identity === undefined && !login.admitsNobody) return yield* refusal("The server needs a valid login")
    if (identity === undefined) return endUserOf(login, identity)
    const reauthenticate = Effect.suspend(() => queue.run(address, identityOf(requestOf(request, bearer))))
    const isStillValid = Effect.match(reauthenticate, {
      onFailure: () => false,
      onSuccess: (found) => isSameUserAndRoles(identity, Option.getOrUndefined(found))
    })
    return endUserOf(login, identity, confirmation(isStillValid, yield* Effect.context()))
  })
}
