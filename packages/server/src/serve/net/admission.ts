/**
 * Accepts the clients of a store server: limits their number, and reads no message before a client has said who it is.
 */
import type * as net from "node:net"
import type { Duplex } from "node:stream"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Socket from "effect/socket/Socket"
import * as SocketServer from "effect/socket/SocketServer"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import * as StoreError from "@weft/domain/StoreError"
import type { Unauthenticated } from "@weft/raft/internal/net"
import type { Identity } from "../../auth/Authenticator.ts"
import { Caller } from "../../auth/Caller.ts"
import type { Refused } from "../../auth/refusals.ts"
import { batchWrites } from "../../protocol/connection/batchWrites.ts"
import { greet, keepWaiting, type ServerState, refuse } from "../../protocol/connection/handshake.ts"
import type { Claims } from "../../protocol/connection/introduction.ts"
import { noticeEarlyClose } from "../../protocol/connection/noticeEarlyClose.ts"
import type { TokenCheck } from "../../protocol/connection/tokenProof.ts"
import { readingAfter, UntilRead, untilReadOf } from "../limits/backpressure.ts"
import { ChunkPace, measuredPace } from "../limits/ChunkPace.ts"
import { Intake, intakes, readingWithPermits } from "../limits/Intake.ts"
import { CurrentAccount } from "../limits/Memory.ts"
import { ConnectionPermits } from "./ConnectionPermits.ts"
import { Upgraded } from "./Upgraded.ts"
import type { ClientsWatch } from "./ClientsWatch.ts"
import { WebSocketStream } from "./webSockets.ts"

type Identified = Effect.Effect<Caller, StoreError.Reason>

export interface Options {
  /** Clients that may be connected at the same time. */
  readonly maxConnections: number
  /** Time that a client has to say who it is, in milliseconds. */
  readonly handshakeMillis: number
  /**
   * Bounds the connections whose clients have not said who they are yet. `listen.ts` adds each connection when it
   * opens.
   */
  readonly unauthenticated: Unauthenticated
  /**
   * Returns who a client is, or why it may not connect. `knowsToken` tests whether the client has the token with a
   * given hash, and is `undefined` if the client has no token. Wrap a slow check in `waitFor`, which tells the client
   * to keep waiting, and lifts `handshakeTimeout`.
   */
  readonly identify: (
    socket: net.Socket,
    knowsToken: TokenCheck | undefined,
    claims: Claims,
    waitFor: (check: Identified) => Identified
  ) => Identified
  /** The maximum size of an end user's call, in bytes. */
  readonly maxRequestBytes: number
  /** Returns the context of a client's calls, besides its caller. */
  readonly contextOf: (caller: Caller) => Context.Context<never>
  readonly refused: Refused
  readonly state: () => ServerState
  readonly watch: ClientsWatch | undefined
  /** See `keepAlive`. */
  readonly withKeepAlive: (connection: Socket.Socket, socket: net.Socket, stream: Duplex) => Socket.Socket
}

const connections = Metric.gauge("weft_server_connections", { description: "Open connections" })

/** Returns a function that gives an authenticated connection a permit until it closes, or fails if there is none. */
const permitGranter = ({ maxConnections, refused, unauthenticated, watch }: Options) => {
  const permits = new ConnectionPermits<net.Socket>(maxConnections)
  return (socket: net.Socket, user: Identity, context: Context.Context<never>) => {
    if (socket.destroyed) return Effect.void
    const address = Context.get(context, Upgraded)?.address ?? ""
    const evicted = permits.add(user, socket, address)
    if (evicted === "full") return Effect.fail(serverFullError(maxConnections))
    unauthenticated.authenticated(socket)
    Context.get(context, CurrentAccount)?.assignTo(user, address)
    connections.updateUnsafe(permits.size, context)
    const removeClient = watch?.addClient()
    socket.once("close", () => {
      removeClient?.()
      permits.remove(user, socket)
      connections.updateUnsafe(permits.size, context)
    })
    if (evicted === undefined) return Effect.void
    evicted.connection.destroy()
    const message = "it had the most connections of a full server, and lost one to another user"
    return refused({ what: "client", reason: "maxConnections", who: evicted.user, message })
  }
}

/** Returns what the server tells a client of its login. */
const loginOf = (caller: Caller, maxRequestBytes: number, nowMillis: number): Pick<ServerState, "login"> => {
  if (caller._tag !== "EndUser") return {}
  const { expiresAtMillis: atMillis = Number.POSITIVE_INFINITY } = caller.identity ?? {}
  const expiry = { atMillis, inMillis: atMillis - nowMillis }
  return { login: { user: caller.user, maxRequestBytes, ...(Number.isFinite(atMillis) && { expiry }) } }
}

/** Closes a connection when its login expires. Its calls and streams end with it. */
const untilExpiry = <A, E, R>(caller: Caller, socket: net.Socket, served: Effect.Effect<A, E, R>) => {
  const expiresAtMillis = caller._tag === "EndUser" ? caller.identity?.expiresAtMillis : undefined
  if (expiresAtMillis === undefined) return served
  const expired = Effect.flatMap(Clock.currentTimeMillis, (now) => Effect.sleep(expiresAtMillis - now))
  // Closing the socket would not stop the calls that have arrived already. So the expiry also interrupts `served`.
  return Effect.raceFirst(
    served,
    Effect.map(expired, () => void socket.destroy())
  )
}

/**
 * How often the server tells a client that its login is still being checked. After `failoverTimeout` of silence, the
 * client would open a second connection.
 */
const waitNoticeMillis = 0.75 * timeoutsOf().failoverMillis

/** Returns a function that does the handshake of a connection, and gives it a permit. */
const admitter = (options: Options) => {
  const { handshakeMillis, identify, maxRequestBytes, state, unauthenticated } = options
  const grantPermit = permitGranter(options)
  return (socket: net.Socket, stream: Duplex, context: Context.Context<never>) => {
    let isWaiting = false
    const waitFor = (check: Identified) => {
      isWaiting = true
      unauthenticated.waits(socket)
      return Effect.raceFirst(check, keepWaiting(stream, waitNoticeMillis))
    }
    const timedOut = Effect.suspend(() => (isWaiting ? Effect.never : Effect.fail(handshakeTimedOut(handshakeMillis))))
    return greet(
      stream,
      (knowsToken, claims) =>
        Effect.tap(identify(socket, knowsToken, claims, waitFor), ({ _tag, user }) => {
          if (_tag === "EndUser") Context.get(context, Upgraded)?.limitLines(maxRequestBytes)
          return Effect.flatMap(grantPermit(socket, user, context), () => {
            // The client has said who it is, so `handshakeTimeout` no longer applies.
            isWaiting = true
            return socket.destroyed ? Effect.void : (options.watch?.untilCurrent ?? Effect.void)
          })
        }),
      (caller) => ({
        ...state(),
        ...loginOf(caller, maxRequestBytes, Context.get(context, Clock.Clock).currentTimeMillisUnsafe())
      })
    ).pipe(Effect.raceFirst(Effect.delay(timedOut, handshakeMillis)))
  }
}

/** Wraps a server so that its handler gets only the connections of admitted clients. */
export const admitClients = (
  server: SocketServer.SocketServer["Service"],
  options: Options
): SocketServer.SocketServer["Service"] => {
  const { contextOf, refused, unauthenticated, withKeepAlive } = options
  const admit = admitter(options)
  const intakeOf = intakes()
  return SocketServer.SocketServer.of({
    address: server.address,
    run: (handler) =>
      server.run((connection) =>
        Effect.contextWith((context: Context.Context<never>) => {
          const socket = Context.getUnsafe(context, NodeSocket.NetSocket)
          if (socket.destroyed) return Effect.void
          const stream = Context.get(context, WebSocketStream) ?? socket
          return Effect.matchEffect(
            Effect.onInterrupt(admit(socket, stream, context), () => Effect.sync(() => socket.destroy())),
            {
              onFailure: (reason) => {
                // `unauthenticated` has closed it, and has reported why.
                if (unauthenticated.hasClosed(socket)) return Effect.void
                // The client has left by itself, as when a page navigates away to log in. This is not a refusal, so log
                // nothing.
                if (reason._tag === "Unavailable" && reason.code === "HandshakeEnded")
                  return Effect.sync(() => void socket.destroy())
                const who = socket.remoteAddress ?? "a client that has left"
                refuse(stream, reason)
                return refused({
                  what: "client",
                  reason: labelOf(reason),
                  who,
                  message: reason.message
                })
              },
              // Serves an admitted client until it leaves, which it may do at any time.
              onSuccess: (caller) => {
                const pace = measuredPace(Context.get(context, Clock.Clock))
                const services = contextOf(caller).pipe(Context.add(Caller, caller), Context.add(ChunkPace, pace))
                const account = Context.get(context, CurrentAccount)
                const untilRead = untilReadOf(stream, account)
                const intake = caller._tag === "EndUser" ? intakeOf(account!) : undefined
                const current = () => stream
                const batched = batchWrites(noticeEarlyClose(connection, current), current)
                const limited = readingAfter(withKeepAlive(batched, socket, stream), untilRead)
                return handler(intake === undefined ? limited : readingWithPermits(limited, intake)).pipe(
                  (served) => untilExpiry(caller, socket, served),
                  Effect.provideContext(services.pipe(Context.add(UntilRead, untilRead), Context.add(Intake, intake))),
                  // A client that disconnects is no error. Effect's RPC server reports a reset connection as a defect,
                  // and `Intake` interrupts a connection that has ended.
                  Effect.catchCauseIf(
                    (cause) => Socket.isSocketError(Cause.squash(cause)) || Cause.hasInterruptsOnly(cause),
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

const labelOf = (reason: StoreError.Reason): string => {
  if (reason._tag === "Denied" && reason.code === "Certificate") return "Tls"
  return "limit" in reason ? reason.limit : reason._tag
}

const serverFullError = (max: number): StoreError.Reason =>
  new StoreError.Overloaded({
    message: `The server has ${max} connections already (maxConnections). Nothing was read or written. Try again later, or raise maxConnections`,
    limit: "maxConnections",
    max
  })

const handshakeTimedOut = (millis: number): StoreError.Reason =>
  new StoreError.LimitExceeded({
    message: `The client did not authenticate within ${millis} ms (handshakeTimeout). Nothing was read or written`,
    limit: "handshakeTimeout",
    max: millis,
    actual: millis
  })
