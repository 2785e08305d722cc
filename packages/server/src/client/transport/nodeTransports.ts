/** Reaches servers from Node: by TCP or by WebSockets, with or without TLS. */
import * as net from "node:net"
import * as tls from "node:tls"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import { WebSocket } from "@effect/platform-node/NodeWS"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Server } from "../../protocol/connection/url.ts"
import { batchWrites } from "../../protocol/connection/batchWrites.ts"
import { introduce } from "../../protocol/connection/handshake.ts"
import { noticeEarlyClose } from "../../protocol/connection/noticeEarlyClose.ts"
import { layerSerialization } from "../../protocol/store/StoreRpcs.ts"
import type { LoginOptions } from "./ClientLogin.ts"
import { certificateError, type Connection, type Transport } from "./dial.ts"
import { webSocketTransport } from "./webSocketTransport.ts"

/** PEM strings for TLS. */
export interface Certificates {
  /** The CAs to trust for the server's certificate. Default: those that Node trusts. */
  readonly ca?: string | undefined
  /** The client certificate, if the server requires one. */
  readonly cert?: string | undefined
  /** The private key of `cert`. */
  readonly key?: Redacted.Redacted | undefined
}

/** Fails with `InvalidInput` if Node would ignore a part of the certificates, or can't read them. */
export const checkCertificates = (certificates: Certificates | undefined): Effect.Effect<void, StoreError> =>
  Effect.try({
    try: () => {
      if (certificates === undefined) return
      const { ca, cert, key } = tlsOptions("", 0, certificates)
      // Node would ignore a `ca` without a certificate, and trust all public authorities instead.
      if (certificates.ca?.includes("CERTIFICATE-----") === false) throw new Error("`ca` has no certificate")
      if (cert === "" || key === "" || (cert === undefined) !== (key === undefined))
        throw new Error("`cert` and `key` go together")
      tls.createSecureContext({ ca, cert, key })
    },
    catch: (cause) => invalidInput(`The option tls can't be used: ${String(cause)}. Nothing was opened`)
  })

interface Credentials {
  readonly token?: Redacted.Redacted | undefined
  /** If left out, the connection is not encrypted. */
  readonly certificates?: Certificates | undefined
}

export const tcpTransport = (credentials: Credentials): Transport<net.Socket> => ({
  connect: (server, openSockets, onProgress) => connect(server, credentials, openSockets, onProgress),
  socketOf: (open, current) =>
    Effect.map(NodeSocket.fromDuplex(open), (socket) => batchWrites(noticeEarlyClose(socket, current), current)),
  serialization: layerSerialization
})

/** Node's own `WebSocket` takes no certificates. */
export const nodeWebSocketTransport = ({ certificates, credentials, token }: Credentials & LoginOptions) =>
  webSocketTransport({
    credentials,
    isSecure: certificates !== undefined,
    token,
    open: (url, { host, port }) => new WebSocket(url, certificates && tlsOptions(host, port, certificates))
  })

const connect = (
  server: Server,
  { certificates, token }: Credentials,
  sockets: Set<net.Socket>,
  onProgress: Effect.Effect<void>
): Effect.Effect<Connection<net.Socket>, Error> =>
  Effect.callback<net.Socket, Error>((resume) => {
    const { host, port } = server
    const socket =
      certificates === undefined
        ? net.connect({ host, port, noDelay: true })
        : tls.connect(tlsOptions(host, port, certificates))
    // Each call that waits for room in the socket adds its own listeners, so turn off Node's warning about too many.
    sockets.add(socket.setMaxListeners(0))
    // This listener is never removed. An error can still come after the client has left the connection, and Node ends
    // the process if nobody listens to it.
    socket.on("error", (cause) => resume(Effect.fail(certificateError(cause) ?? withTlsHint(cause))))
    socket.once(certificates === undefined ? "connect" : "secureConnect", () => resume(Effect.succeed(socket)))
  }).pipe(
    Effect.tap(onProgress),
    Effect.flatMap((socket) =>
      Effect.map(introduce(socket, token, onProgress), (state) => ({ ...state, server, socket }))
    )
  )

/** OpenSSL reports a server without TLS as one with a wrong version number. */
const withTlsHint = (error: NodeJS.ErrnoException): Error =>
  error.code === "ERR_SSL_WRONG_VERSION_NUMBER"
    ? new Error("the server does not use TLS. Start it with --tls-cert and --tls-key, or use weft://", { cause: error })
    : error

const tlsOptions = (host: string, port: number, { ca, cert, key }: Certificates) => ({
  host,
  port,
  // The server name lets the server choose its certificate (SNI). An IP address is not allowed there, and is checked
  // against the certificate without it.
  ...(net.isIP(host) === 0 ? { servername: host } : {}),
  ...(ca === undefined ? {} : { ca }),
  ...(cert === undefined ? {} : { cert }),
  ...(key === undefined ? {} : { key: Redacted.value(key) })
})
