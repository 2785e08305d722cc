/** Bounds the connections of an HTTP port. Anybody can open one, and then send nothing, or a byte now and then. */
import { createServer } from "node:http"
import type { Socket } from "node:net"
import * as NodeHttpServerRequest from "@effect/platform-node/NodeHttpServerRequest"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { HttpServerRequest } from "effect/http/HttpServerRequest"
import type { Unauthenticated } from "@weft/raft/internal/net"
import {
  type ConnectionLimits,
  defaultMaxConnections,
  handshakeMillisOf,
  unauthenticatedOf
} from "./connectionLimits.ts"
import { refusals } from "../../auth/refusals.ts"
import { type CredentialOptions, openCredentials } from "./credentials.ts"
import { acceptTls } from "./httpTls.ts"

const OfPort = Context.Reference<Unauthenticated | undefined>("@weft/server/UnauthenticatedOfPort", {
  defaultValue: () => undefined
})

/**
 * Returns a server that closes each connection after one response, or after `handshakeTimeout`. Give its routes
 * `context`, so that they can `keepOpen` a WebSocket, and add `guard` to them.
 */
export const limitedHttpServer = Effect.fnUntraced(function* (
  limits: ConnectionLimits,
  credentials: Pick<CredentialOptions, "tls" | "updates">
) {
  const handshakeMillis = yield* handshakeMillisOf(limits)
  const unauthenticated = yield* unauthenticatedOf(limits, handshakeMillis, refusals())
  const { terminator } = yield* openCredentials(credentials, handshakeMillis)
  const server = createServer()
  const guard = terminator === undefined ? Layer.empty : yield* acceptTls(server, terminator)
  const sockets = new Set<Socket>()
  server.prependListener("connection", (socket) => {
    unauthenticated.add(socket)
    sockets.add(socket.once("close", () => sockets.delete(socket)))
  })
  // Routes end after the grace period of a shutdown. Node would then still wait for each silent connection.
  const closeAll = Layer.effectDiscard(
    Effect.addFinalizer(() => Effect.sync(() => sockets.forEach((each) => each.destroy())))
  )
  // Otherwise a connection's `handshakeTimeout` could expire in the middle of a later request.
  server.maxRequestsPerSocket = 1
  // This bounds the connections that were kept open, together with the unauthenticated ones. It allows one more, so
  // that a new connection can still replace an unauthenticated one.
  server.maxConnections = 2 * (limits.maxConnections ?? defaultMaxConnections) + 1
  return { server, guard: Layer.merge(guard, closeAll), context: Context.make(OfPort, unauthenticated) }
})

/** Lets the connection of a request stay open. Call it once the request has authenticated. */
export const keepOpen = (request: HttpServerRequest): Effect.Effect<void> =>
  Effect.map(OfPort, (port) => port?.authenticated(NodeHttpServerRequest.toIncomingMessage(request).socket))
