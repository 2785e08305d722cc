/** The limits that every port of a server has for its connections. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { Unauthenticated } from "@weft/raft/internal/net"
import { convertOptions, wholeMillis } from "@weft/domain/internal/durations"
import { wholeOption } from "@weft/domain/unstable"
import type { Refused } from "../../auth/refusals.ts"

/** Limits on the number of connections, and on the time to authenticate. */
export interface ConnectionLimits {
  /**
   * Maximum number of open connections. The same number again may be waiting to authenticate. On a full server, the
   * user with the most connections loses one to a user with fewer. Others are refused, and try again. Default 1,024, or
   * 10,000 with a `login`.
   */
  readonly maxConnections?: number | undefined
  /**
   * Time that a client has to authenticate. If it is too short, clients on a slow network are refused. If it is too
   * long, silent connections stay open for longer. Default: 10 seconds.
   */
  readonly handshakeTimeout?: Duration.Input | undefined
}

export const defaultMaxConnections = 1024

/** Fails with `InvalidInput` if `handshakeTimeout` is invalid. */
export const handshakeMillisOf = ({ handshakeTimeout = "10 seconds" }: ConnectionLimits) =>
  convertOptions(() => wholeMillis("handshakeTimeout", handshakeTimeout))

/**
 * Without TCP's keep-alive, the connection of a client that has lost its power or its network would stay open forever.
 */
export const keepAliveMillis = 30_000

/** Returns the limiter for the unauthenticated connections of one port. It reports each connection that it closes. */
export const unauthenticatedOf = (
  { maxConnections = defaultMaxConnections }: ConnectionLimits,
  handshakeMillis: number,
  refused: Refused
): Effect.Effect<Unauthenticated> =>
  Effect.map(
    Effect.context<never>(),
    (context) =>
      new Unauthenticated({
        maxConnections: wholeOption("maxConnections", maxConnections),
        handshakeMillis,
        onClosed: (reason, who, message) =>
          void Effect.runForkWith(context)(refused({ what: "client", reason, who, message }))
      })
  )
