/**
 * Uses a store that another process serves, by the address of that server. The command `weft serve` starts such a
 * server.
 *
 * ```ts
 * const store = Store.layer(RemoteStore.layer({ url: "weft://desk.example:7411", token }))
 * ```
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Socket from "effect/socket/Socket"
import type { Plugin } from "@weft/backends/BackendRegistry"
import * as Settings from "@weft/backends/Settings"
import type { Backend } from "@weft/domain/Backend"
import * as StoreError from "@weft/domain/StoreError"
import { type Certificates, checkCertificates, type Server } from "./client/dial.ts"
import { connectToAny, protocolOptions } from "./client/failover.ts"
import { LeaveServer, ServerFailoverMillis } from "./client/leaveServer.ts"
import * as RemoteBackend from "./client/RemoteBackend.ts"
import { checkFailover } from "./protocol/pings.ts"
import { defaultPort, layerSerialization } from "./protocol/StoreRpcs.ts"

export interface Options extends RemoteBackend.Options {
  /**
   * `weft://host:7411`, or `wefts://` for TLS. Separate several servers of one store by commas. The client uses one,
   * and the next one if the connection breaks, or the server is silent or can't reach the store. Settings may
   * follow, such as `?failoverMillis=5000&tls.ca=ca.pem`. An option beside the address overrides them.
   */
  readonly url: string
  /** The token of the server. It can also be in the address: `weft://token@host`. */
  readonly token?: Redacted.Redacted | undefined
  /**
   * PEM strings. Set `ca` if Node does not trust the issuer of the server's certificate, and `cert` and `key` if the
   * server asks for a certificate.
   */
  readonly tls?: Certificates | undefined
}

/** Opens the store. Fails with a `StoreError` if the address is wrong or the server does not answer or refuses. */
export const layer = (options: Options): Layer.Layer<Backend, StoreError.StoreError> =>
  Layer.unwrap(Effect.map(withAddress(options), (all) => Layer.provide(RemoteBackend.layer(all), connect(all))))

type ConnectionOptions = Pick<Options, "url" | "token" | "tls" | "failoverMillis">

/** The connection alone, for other calls to the server. Fails with a `StoreError` if the address is wrong. */
export const layerConnection = (options: ConnectionOptions): Layer.Layer<RpcClient.Protocol, StoreError.StoreError> =>
  Layer.unwrap(Effect.map(withAddress(options), connect))

/** The settings that may follow the address of a server. `timeout` is in milliseconds. */
export const AddressSettings = Settings.group({
  failoverMillis: Settings.Whole,
  timeout: Settings.Whole,
  tls: Settings.ClientTls
} satisfies Settings.FieldsFor<Options, "url" | "token" | "retry" | "headers">)

/** Returns the options with the settings of their address. */
const withAddress = (given: Options): Effect.Effect<Options, StoreError.StoreError> => {
  const [, url = "", query] = /^((?:[^@/]*\/\/[^@/]*@)?[^?]*)(?:\?(.*))?$/s.exec(given.url) ?? []
  if (query === undefined) return Effect.succeed(given)
  return Schema.decodeUnknownEffect(AddressSettings, { onExcessProperty: "error" })(Settings.fromQuery(query)).pipe(
    Effect.mapBoth({
      onFailure: (error) => {
        const message = `The settings after the address of the server are invalid. Nothing was opened. ${error.message}`
        return StoreError.make(new StoreError.InvalidInput({ message }))
      },
      onSuccess: ({ failoverMillis, timeout, tls }) => ({
        ...given,
        url,
        failoverMillis: given.failoverMillis ?? failoverMillis,
        timeout: given.timeout ?? timeout,
        tls:
          tls === undefined
            ? given.tls
            : {
                ca: given.tls?.ca ?? tls.ca,
                cert: given.tls?.cert ?? tls.cert,
                key: given.tls?.key ?? (tls.key === undefined ? undefined : Redacted.make(tls.key))
              }
      })
    })
  )
}

const connect = (options: ConnectionOptions): Layer.Layer<RpcClient.Protocol, StoreError.StoreError> =>
  Layer.unwrap(
    Effect.map(
      Effect.andThen(Effect.andThen(checkFailover(options.failoverMillis), checkTls(options)), parse(options.url)),
      ({ isSecure, servers, token: inUrl }) => {
        const token = options.token ?? inUrl
        const certificates = isSecure ? (options.tls ?? {}) : undefined
        const socket = Layer.effectContext(
          Effect.map(connectToAny(servers, { token, certificates }, options.failoverMillis), (connection) =>
            Context.make(Socket.Socket, connection.socket).pipe(
              Context.add(LeaveServer, servers.length > 1 ? connection.leave : undefined),
              Context.add(ServerFailoverMillis, connection.serverFailoverMillis)
            )
          )
        )
        return RpcClient.layerProtocolSocket(protocolOptions).pipe(
          Layer.provideMerge(socket),
          Layer.provide(layerSerialization)
        )
      }
    )
  )

/** Whoever gives `tls` expects encryption. */
const checkTls = ({ tls, url }: ConnectionOptions): Effect.Effect<void, StoreError.StoreError> => {
  if (tls === undefined || !/^weft:/i.test(url)) return checkCertificates(tls)
  const message = "The option tls was given, but weft:// does not encrypt. Nothing was opened. Use wefts://"
  return Effect.fail(StoreError.make(new StoreError.InvalidInput({ message })))
}

interface Addresses {
  readonly servers: ReadonlyArray<Server>
  readonly isSecure: boolean
  readonly token: Redacted.Redacted | undefined
}

const parse = (text: string): Effect.Effect<Addresses, StoreError.StoreError> => {
  const [, scheme, token, list = ""] = /^(wefts?):\/\/(?:([^@/]+)@)?([^/?#@]+)\/?$/i.exec(text) ?? []
  const servers = list.split(",").map((server): Server | undefined => {
    const [, host, port] = /^(\[[0-9a-f:.]+\]|[^:[\]]+)(?::(\d{1,5}))?$/i.exec(server) ?? []
    return host === undefined || Number(port ?? 0) > 65_535
      ? undefined
      : { host: host.replace(/^\[|\]$/g, ""), port: port === undefined ? defaultPort : Number(port) }
  })
  const decoded = token === undefined ? undefined : Result.try(() => decodeURIComponent(token))
  if (!servers.every((server) => server !== undefined) || (decoded !== undefined && Result.isFailure(decoded)))
    return Effect.fail(
      StoreError.make(
        new StoreError.InvalidInput({
          message: `This is not the address of a Weft server. Nothing was opened. Use weft://host:${defaultPort}`
        })
      )
    )
  return Effect.succeed({
    servers,
    isSecure: scheme?.toLowerCase() === "wefts",
    token: decoded === undefined ? undefined : Redacted.make(decoded.success)
  })
}

const plugin = (name: "weft" | "wefts", summary: string): Plugin<{ readonly url: string }> => ({
  name,
  summary,
  settings: Schema.Struct({ url: Schema.NonEmptyString }),
  fromText: (text) => ({ url: `${name}:${text}` }),
  open: (settings) => Promise.resolve(layer(settings))
})

/** For a `BackendRegistry`, so that a string such as `weft://host:7411` opens the store. */
export const plugins = [
  plugin("weft", "a Weft server; for many clients"),
  plugin("wefts", "the same over TLS")
] as const
