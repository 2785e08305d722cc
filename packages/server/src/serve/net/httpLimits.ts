/** Bounds the connections of an HTTP port. Anybody can open one, and then send nothing, or a byte now and then. */
import { createServer, type Server } from "node:http"
import * as NodeHttpServerRequest from "@effect/platform-node/NodeHttpServerRequest"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { HttpServerRequest } from "effect/http/HttpServerRequest"
import type { Unauthenticated } from "@weft/raft/internal/net"
import type { StoreError } from "@weft/domain/StoreError"
import {
  type ConnectionLimits,
  defaultMaxConnections,
  handshakeMillisOf,
  unauthenticatedOf
} from "./connectionLimits.ts"
import { refusals } from "../../auth/refusals.ts"

const OfPort = Context.Reference<Unauthenticated | undefined>("@weft/server/UnauthenticatedOfPort", {
  defaultValue: () => undefined
})

/**
 * Returns a server that closes each connection after one response, or after `handshakeTimeout`. Give its routes
 * `context`, so that they can `keepOpen` a WebSocket.
 */
export const limitedHttpServer = Effect.fnUntraced(function* (
  limits: ConnectionLimits
): Effect.fn.Return<{ readonly server: Server; readonly context: Context.Context<never> }, StoreError> {
  const unauthenticated = yield* unauthenticatedOf(limits, yield* handshakeMillisOf(limits), refusals())
  const server = createServer().on("connection", (socket) => unauthenticated.add(socket))
  // Otherwise a connection's `handshakeTimeout` could expire in the middle of a later request.
  server.maxRequestsPerSocket = 1
  // This bounds the connections that were kept open, together with the unauthenticated ones. It allows one more, so
  // that a new connection can still replace an unauthenticated one.
  server.maxConnections = 2 * (limits.maxConnections ?? defaultMaxConnections) + 1
  return { server, context: Context.make(OfPort, unauthenticated) }
})

/** Lets the connection of a request stay open. Call it once the request has authenticated. */
export const keepOpen = (request: HttpServerRequest): Effect.Effect<void> =>
  Effect.map(OfPort, (port) => port?.authenticated(NodeHttpServerRequest.toIncomingMessage(request).socket))
