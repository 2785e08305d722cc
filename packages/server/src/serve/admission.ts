/**
 * Accepts the clients of a store server: limits their number, and reads no message before a client has said who it is.
 */
import type * as net from "node:net"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Socket from "effect/socket/Socket"
import * as SocketServer from "effect/socket/SocketServer"
import * as StoreError from "@weft/domain/StoreError"
import { batchWrites } from "../protocol/batchWrites.ts"
import { greet, type ServerState, refuse } from "../protocol/handshake.ts"
import type { TokenCheck } from "../protocol/tokenProof.ts"
import type { Refused } from "./refusals.ts"
import { readingAfter, UntilRead, untilReadOf } from "./backpressure.ts"

export interface Options {
  /** Clients that may be connected at once. As many unauthenticated clients may be in their handshake. */
  readonly maxConnections: number
  /** Time that a client has to say who it is, in milliseconds. */
  readonly handshakeMillis: number
  /**
   * Returns the context of a client's calls, or why it may not connect. `knowsToken` tells whether the client knows the
   * token that it is given. It is `undefined` if the client has no token.
   */
  readonly contextFor: (
    socket: net.Socket,
    knowsToken: TokenCheck | undefined
  ) => Effect.Effect<Context.Context<never>, StoreError.Reason>
  readonly refused: Refused
  readonly state: () => ServerState
  /** See `signsOfLife`. */
  readonly withSignsOfLife: (connection: Socket.Socket, socket: net.Socket) => Socket.Socket
}

const connections = Metric.gauge("weft_server_connections", { description: "Connections that are open" })

/** Returns a server that passes only connections of clients that may use it. */
export const admitClients = (
  server: SocketServer.SocketServer["Service"],
  { contextFor, handshakeMillis, maxConnections, refused, state, withSignsOfLife }: Options
): SocketServer.SocketServer["Service"] => {
  /** Those who have not said who they are, the oldest first. They must not keep the clients out. */
  const unauthenticated = new Set<net.Socket>()
  let open = 0
  const count = (change: number, context: Context.Context<never>): void => {
    open += change
    connections.updateUnsafe(open, context)
  }
  const enter = (socket: net.Socket, context: Context.Context<never>) =>
    Effect.suspend(() => {
      if (open >= maxConnections) return Effect.fail(full(maxConnections))
      if (socket.closed) return Effect.void
      count(1, context)
      socket.once("close", () => count(-1, context))
      return Effect.void
    })
  const admit = (socket: net.Socket, context: Context.Context<never>) => {
    const [oldest] = unauthenticated
    if (unauthenticated.size >= maxConnections) oldest?.destroy()
    unauthenticated.add(socket)
    return Effect.timeoutOrElse(
      greet(socket, (knowsToken) => Effect.tap(contextFor(socket, knowsToken), () => enter(socket, context)), state),
      { duration: handshakeMillis, orElse: () => Effect.fail(late(handshakeMillis)) }
    ).pipe(Effect.ensuring(Effect.sync(() => unauthenticated.delete(socket))))
  }
  return SocketServer.SocketServer.of({
    address: server.address,
    run: (handler) =>
      server.run((connection) =>
        Effect.contextWith((context: Context.Context<never>) => {
          const socket = Context.getUnsafe(context, NodeSocket.NetSocket)
          if (socket.destroyed) return Effect.void
          return Effect.matchEffect(
            Effect.onInterrupt(admit(socket, context), () => Effect.sync(() => socket.destroy())),
            {
              onFailure: (reason) => {
                const who = socket.remoteAddress ?? "a client that has left"
                refuse(socket, reason)
                return refused({ what: "client", reason: reason._tag, who, message: reason.message })
              },
              // Clients may leave at any time, or be killed.
              onSuccess: (services) => {
                const untilRead = untilReadOf(socket)
                return handler(
                  readingAfter(
                    withSignsOfLife(
                      batchWrites(connection, () => socket),
                      socket
                    ),
                    untilRead
                  )
                ).pipe(
                  Effect.provideContext(Context.add(services, UntilRead, untilRead)),
                  // Effect's RPC server reports a connection that was reset as a defect.
                  Effect.catchCauseIf(
                    (cause) => Socket.isSocketError(Cause.squash(cause)),
                    () => Effect.void
                  )
                )
              }
            }
          )
        })
      )
  })
}

const full = (max: number): StoreError.Reason =>
  new StoreError.Unavailable({
    message: `The server has ${max} connections already (maxConnections). Nothing was read or written. Try again later, or raise maxConnections`
  })

const late = (millis: number): StoreError.Reason =>
  new StoreError.Unavailable({
    message: `The client did not say who it is within ${millis} ms. Nothing was read or written`
  })
