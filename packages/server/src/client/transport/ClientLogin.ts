/**
 * The client's side of an application's login. A browser sends cookies only when it opens a WebSocket. So a client renews
 * its login by a new connection, and its calls and streams move there as in a failover.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Random from "effect/Random"
import * as Redacted from "effect/Redacted"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import { limitExceeded } from "@weft/domain/internal/errors"
import { Unavailable } from "@weft/domain/StoreError"
import { introduceOver, type Lines, type ServerState } from "../../protocol/connection/introduction.ts"
import { steadyMillis } from "../callTimeouts.ts"
import type { Connection, Link } from "./dial.ts"

/** How a client authenticates as an end user. */
export interface LoginOptions {
  /**
   * Runs before each attempt to connect, and so before the client renews its login. Return the token for the server's
   * `authenticate`, or refresh your cookie and return nothing. Cache the token while it is fresh. If this fails, the
   * client tries again. The token is sent as it is, so use `wss://`.
   */
  readonly credentials?: Effect.Effect<string | Redacted.Redacted | undefined | void, unknown> | undefined
}

export class ClientLogin {
  #bearer: string | undefined
  /**
   * The login that the server has reported for the first connection. All later connections must have the same user, so
   * that a retried call can't run for another one.
   */
  #first: ServerState["login"]
  #maxRequestBytes = Number.POSITIVE_INFINITY
  /** Gets the credentials for the next connections. */
  readonly prepare: Effect.Effect<void, Error> | undefined

  constructor({ credentials }: LoginOptions) {
    const failed = (cause: unknown) =>
      Effect.fail(new Unavailable({ message: "the option `credentials` failed", cause }))
    this.prepare = credentials?.pipe(
      Effect.map((given) => {
        const text = Redacted.isRedacted(given) ? Redacted.value(given) : given
        this.#bearer = typeof text === "string" ? text : undefined
      }),
      Effect.catch(failed),
      Effect.catchDefect(failed)
    )
  }

  /** Does the handshake. */
  introduce(lines: Lines, token: Redacted.Redacted | undefined): Effect.Effect<ServerState, Error> {
    return Effect.tap(introduceOver(lines, token, { bearer: this.#bearer, user: this.#first?.user }), ({ login }) => {
      if (login === undefined) return Effect.void
      this.#first ??= login
      this.#maxRequestBytes = login.maxRequestBytes
      // Usually the server checks that the user is the same. But the first attempts to connect to several servers
      // overlap, so none of them can send an expected user yet. So the client checks it, too.
      return login.user === this.#first.user
        ? Effect.void
        : Effect.fail(new Unavailable({ message: "the user has changed" }))
    })
  }

  /**
   * Refuses a call beyond the server's `maxRequestBytes` before it is sent. The server would close the connection
   * because of it, and again for each retry.
   */
  readonly layerLimit: Layer.Layer<RpcSerialization, never, RpcSerialization> = Layer.effect(
    RpcSerialization,
    Effect.map(RpcSerialization, (serialization) => ({
      ...serialization,
      makeUnsafe: (options) => {
        const { decode, encode } = serialization.makeUnsafe(options)
        return { decode, encode: (message) => checkRequestSize(this.#maxRequestBytes, encode(message)) }
      }
    }))
  )
}

const checkRequestSize = <A>(max: number, line: A): A => {
  // A character takes at most three bytes.
  const actual = typeof line === "string" && line.length * 3 > max ? new TextEncoder().encode(line).length : 0
  if (actual <= max) return line
  throw limitExceeded(
    `The call has ${actual} bytes (maxRequestBytes is ${max}). It was not sent. Send less at a time, or raise maxRequestBytes on the server`,
    { limit: "maxRequestBytes", max, actual }
  )
}

/**
 * The first attempt to renew a login is made at most this long before it expires. Each further attempt is made when
 * half of the remaining time has passed.
 */
const maxLeadMillis = 60_000

/** With less time left, the client waits for the server to close the connection, and then connects again. */
const minLeadMillis = 250

/**
 * Some streams can't resume on a new connection. The renewal waits for them to end, until only this much time is left.
 */
const urgentMillis = 4000

/**
 * Renews the login: shortly before it expires, dials until it has a connection that expires later, and returns that.
 * Never ends if it gets no such connection in time.
 */
export const renewed = Effect.fnUntraced(function* <L extends Link>(
  present: Connection<L>,
  dial: Effect.Effect<Connection<L>, Error>,
  unresumable: { readonly count: number }
) {
  const { atMillis, inMillis } = present.login!.expiry!
  const clock = yield* Clock.Clock
  const endMillis = steadyMillis(clock) + inMillis
  // After a restart of the server, many logins expire together. A random share spreads their renewals.
  let lead = Math.min(maxLeadMillis, inMillis / 2) * (0.75 + (yield* Random.next) / 4)
  for (; lead >= minLeadMillis; lead /= 2) {
    yield* Effect.sleep(endMillis - lead - steadyMillis(clock))
    const mustWait = () => unresumable.count > 0 && lead > urgentMillis
    const found = mustWait() ? undefined : yield* Effect.orElseSucceed(dial, () => undefined)
    if (found === undefined) continue
    const expiry = found.login?.expiry
    if ((expiry === undefined || expiry.atMillis > atMillis) && !mustWait()) return found
    found.socket.destroy()
  }
  return yield* Effect.never
})
