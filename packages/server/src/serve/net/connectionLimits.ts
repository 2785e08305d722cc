/** The limits that every port of a server has for its connections. */
import * as Effect from "effect/Effect"
import { Unauthenticated } from "@weft/raft/internal/net"
import type { Refused } from "../../auth/refusals.ts"

export interface ConnectionLimits {
  /**
   * Connections that may be open at once, and as many more that have not authenticated yet. On a full server, the user
   * with the most connections loses one to a user with fewer. Others are refused, and try again. Default 1,024, or
   * 10,000 with a `login`.
   */
  readonly maxConnections?: number | undefined
  /** Time that a client has to say who it is, in milliseconds. Default 10,000. */
  readonly handshakeMillis?: number | undefined
}

export const defaultMaxConnections = 1024
export const defaultHandshakeMillis = 10_000

/** Without TCP's keep-alive, the connection of a client that has lost its power or its network would stay open for ever. */
export const keepAliveMillis = 30_000

/** Returns what bounds the unauthenticated connections of one port, and reports those that it closes. */
export const unauthenticatedOf = (
  { handshakeMillis = defaultHandshakeMillis, maxConnections = defaultMaxConnections }: ConnectionLimits,
  refused: Refused
): Effect.Effect<Unauthenticated> =>
  Effect.map(
    Effect.context<never>(),
    (context) =>
      new Unauthenticated({
        maxConnections,
        handshakeMillis,
        onClosed: (reason, who, message) =>
          void Effect.runForkWith(context)(refused({ what: "client", reason, who, message }))
      })
  )
