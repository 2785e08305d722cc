/**
 * TCP connections for RPC groups, such as those of `Collections`. They send all messages of one iteration of the event
 * loop together. With many concurrent calls, this is several times as fast as a system call for each message.
 *
 * ```ts
 * const server = RpcServer.layer(group).pipe(Layer.provide(Tcp.layerServer({ port: 7412 })))
 * const client = Collections.layerRemote(collections).pipe(Layer.provide(Tcp.layerClient({ port: 7412 })))
 * ```
 *
 * Server and client need the same settings as those of a store (`StoreServer`): beyond this machine, a token or client
 * certificates. Without `tls`, connections are not encrypted.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Redacted from "effect/Redacted"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as RpcServer from "effect/rpc/RpcServer"
import { SocketServer } from "effect/socket/SocketServer"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions } from "@weft/domain/internal/client"
import { Caller } from "./auth/Caller.ts"
import { checkSafety } from "./auth/safety.ts"
import { connectionOptionNames } from "./client/optionNames.ts"
import { layerProtocol } from "./client/transport/failover.ts"
import { type Certificates, tcpTransport } from "./client/transport/nodeTransports.ts"
import { layerSerialization } from "./protocol/store/StoreRpcs.ts"
import { listen, type ListenOptions } from "./serve/net/listen.ts"
import { listenOptionNames } from "./serve/optionNames.ts"

/** Where `layerServer` listens, and who may connect. */
export interface ServerOptions extends ListenOptions {
  /** 0: any free port. */
  readonly port: number
}

/**
 * A server without credentials takes each client for an administrator, which would override the `login` of
 * `Collections.layerHandlers`. So its connections get no caller, and the handlers use their own default.
 */
const withoutCallers = (server: SocketServer["Service"]): SocketServer["Service"] => ({
  address: server.address,
  run: (handler) =>
    server.run((connection) =>
      Effect.updateContext(handler(connection), (context: Context.Context<any>) => Context.omit(Caller)(context))
    )
})

/**
 * Serves the RPC groups of the application.
 *
 * - Errors: `Denied` as for `StoreServer.layer`. `Unavailable` if the port is taken.
 * - Cost: one port.
 */
export const layerServer = (options: ServerOptions): Layer.Layer<RpcServer.Protocol | SocketServer, StoreError> => {
  checkOptions("Tcp.layerServer", options, listenOptionNames)
  const server = Effect.andThen(checkSafety(options), listen(options, Context.empty))
  const knowsClients = (options.token ?? options.users ?? options.admin) !== undefined
  return Layer.fresh(RpcServer.layerProtocolSocketServer).pipe(
    Layer.provide(layerSerialization),
    Layer.provideMerge(Layer.effect(SocketServer, knowsClients ? server : Effect.map(server, withoutCallers)))
  )
}

/** The server that `layerClient` connects to, and the client's credentials. */
export interface ClientOptions {
  /** Default `127.0.0.1`. */
  readonly host?: string | undefined
  readonly port: number
  /** The token that the server knows. */
  readonly token?: Redacted.Redacted | undefined
  /** PEM strings, for a server with `tls`. `{}` if Node trusts the issuer of its certificate. */
  readonly tls?: Certificates | undefined
}

/**
 * Connects to `layerServer`, and reconnects when the connection breaks.
 *
 * - Cost: one connection.
 */
export const layerClient = (options: ClientOptions): Layer.Layer<RpcClient.Protocol> => {
  checkOptions("Tcp.layerClient", options, { host: true, port: true, token: true, tls: connectionOptionNames.tls })
  const { host = "127.0.0.1", port, tls, token } = options
  return layerProtocol([{ host, port }], tcpTransport({ token, certificates: tls }))
}
