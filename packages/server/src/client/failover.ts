/** Connects a client to one of several store servers. If the connection breaks, the next server is tried. */
import * as net from "node:net"
import * as tls from "node:tls"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import * as Socket from "effect/socket/Socket"
import { batchWrites } from "../protocol/batchWrites.ts"
import { introduce } from "../protocol/handshake.ts"

export interface Server {
  readonly host: string
  readonly port: number
}

/** PEM strings for TLS. */
export interface Certificates {
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: Redacted.Redacted | undefined
}

export interface Credentials {
  readonly token?: Redacted.Redacted | undefined
  /** If left out, the connection is not encrypted. */
  readonly certificates?: Certificates | undefined
}

/** How often a client sends a ping, in milliseconds. */
const pingMillis = 5_000

/** Time after which a silent connection ends, in pings. It is longer while much is still to be sent. */
const maxSilence = 2
const maxSilenceWhileSending = 12

/**
 * For `RpcClient.layerProtocolSocket`. Its own time limit for pings counts only whole messages. It would break a connection
 * whenever one message takes longer. So `endWhenSilent` has the limit.
 */
export const protocolOptions = {
  pingInterval: pingMillis,
  pingTimeout: Duration.infinity,
  /** Backoff before a broken connection is opened again. */
  retryPolicy: Schedule.min([Schedule.exponential("20 millis"), Schedule.spaced("1 second")]).pipe(Schedule.jittered)
}

/** Ends a connection on which nothing arrives any more. */
const endWhenSilent = (socket: net.Socket): Effect.Effect<never> =>
  Effect.suspend(() => {
    let received = socket.bytesRead
    let silence = 0
    const check = Effect.sync(() => {
      silence = socket.bytesRead === received ? silence + 1 : 0
      received = socket.bytesRead
      if (silence >= (socket.writableLength > 0 ? maxSilenceWhileSending : maxSilence))
        socket.destroy(new Error(`nothing came from the server for ${silence * pingMillis} ms`))
    })
    return Effect.forever(Effect.delay(check, pingMillis))
  })

/** Each time the connection is opened, it goes to the next server, and `onOpen` gets it. */
export const connectToAny = (
  servers: ReadonlyArray<Server>,
  { certificates, token }: Credentials,
  onOpen = (_socket: net.Socket): void => {}
): Effect.Effect<Socket.Socket> =>
  Effect.suspend(() => {
    let opened = 0
    let current: net.Socket | undefined
    const next = Effect.suspend(() => open(servers[opened++ % servers.length]!, certificates)).pipe(
      Effect.tap((socket) => Effect.mapError(introduce(socket, token), notOpened)),
      Effect.tap((socket) =>
        Effect.sync(() => {
          current = socket
          onOpen(socket)
        })
      ),
      Effect.tap((socket) => Effect.forkScoped(endWhenSilent(socket)))
    )
    return Effect.map(NodeSocket.fromDuplex(next, { openTimeout: "5 seconds" }), (socket) =>
      batchWrites(socket, () => current)
    )
  })

const notOpened = (cause: Error): Socket.SocketError =>
  new Socket.SocketError({ reason: new Socket.SocketOpenError({ kind: "Unknown", cause }) })

const open = (
  { host, port }: Server,
  certificates: Certificates | undefined
): Effect.Effect<net.Socket, Socket.SocketError, Scope.Scope> =>
  Effect.acquireRelease(
    Effect.callback<net.Socket, Socket.SocketError>((resume) => {
      const socket =
        certificates === undefined
          ? net.connect({ host, port, noDelay: true })
          : tls.connect(tlsOptions(host, port, certificates))
      // It stays, because an error that nobody listens to ends the process. One can come after the connection was left.
      socket.on("error", (cause) => resume(Effect.fail(notOpened(cause))))
      socket.once(certificates === undefined ? "connect" : "secureConnect", () => resume(Effect.succeed(socket)))
      return Effect.sync(() => socket.destroy())
    }),
    // Sends what is still queued, such as the interruption of a call.
    (socket) => Effect.sync(() => socket.destroySoon())
  )

const tlsOptions = (host: string, port: number, { ca, cert, key }: Certificates): tls.ConnectionOptions => ({
  host,
  port,
  // A name is needed to choose the certificate. An IP address is checked without it.
  ...(net.isIP(host) === 0 ? { servername: host } : {}),
  ...(ca === undefined ? {} : { ca }),
  ...(cert === undefined ? {} : { cert }),
  ...(key === undefined ? {} : { key: Redacted.value(key) })
})
