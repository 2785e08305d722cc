/**
 * The command `weft serve`. It serves a store to clients over TCP until it is stopped, and on request also a web
 * page and metrics over HTTP.
 */
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as FileSystem from "effect/FileSystem"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as FetchHttpClient from "effect/http/FetchHttpClient"
import { HttpServer } from "effect/http/HttpServer"
import * as Otlp from "effect/observability/Otlp"
import * as OtlpSerialization from "effect/observability/OtlpSerialization"
import { SocketServer } from "effect/socket/SocketServer"
import * as Backends from "@weft/backends/Backends"
import { splitAddress } from "@weft/backends/Settings"
import { Backend } from "@weft/domain/Backend"
import { Description } from "@weft/domain/internal"
import { OfferedNames } from "../auth/rawStore.ts"
import { checkSafety, tokenProblem } from "../auth/safety.ts"
import * as Monitoring from "../Monitoring.ts"
import * as Page from "../Page.ts"
import { readCredentials } from "../serve/credentialFiles.ts"
import * as StoreServer from "../StoreServer.ts"
import { announceWait, fileOf, refuse, showStoreError, token } from "./common.ts"
import { json, optional, toggle, withDefault } from "./flags.ts"
import { loadModule } from "./userModule.ts"

/** A whole number from 1 on. The server has the default. */
const setting = (name: string, description: string) =>
  Flag.Int(name).pipe(
    Flag.withSchema(Schema.Int.check(Schema.isGreaterThanOrEqualTo(1))),
    Flag.withDescription(description),
    Flag.optional,
    Flag.map(Option.getOrUndefined)
  )

/** The path of a file that the server reads again when it changes. */
const followed = (name: string, description: string) =>
  Flag.map(optional(Flag.withMetavar(Flag.String(name), "file"), description), Option.getOrUndefined)

const options = {
  store: Argument.String("store").pipe(
    Argument.withDescription(
      "file:PATH, redis://HOST:PORT, ceph://USER:KEY@MONITOR/POOL, raft://A=HOST:PORT,B=HOST:PORT?id=A&path=FILE or memory. Default: WEFT_STORE, which other users cannot see, or file:weft.db"
    ),
    Argument.withFallbackConfig(Config.String("WEFT_STORE")),
    Argument.withDefault("file:weft.db")
  ),
  host: withDefault(
    Flag.String("host"),
    "127.0.0.1",
    "Address to listen on. 0.0.0.0: all of this machine, which needs a token or --tls-ca"
  ),
  port: withDefault(Flag.Int("port"), StoreServer.defaultPort, "Port to listen on. 0: any free one"),
  module: optional(
    Flag.String("module"),
    "A module that exports collections, locks, tuple spaces and functions. The port offers only them, also over WebSockets"
  ),
  rawStore: toggle(
    "raw-store",
    "With --module: offers the whole store and the web page to all, not only to administrators"
  ),
  origins: Flag.String("origin").pipe(
    Flag.withDescription(
      "A web site that may open WebSockets, such as https://shop.example. Default: all if there are tokens, else this machine"
    ),
    Flag.atLeast(0),
    Flag.map((origins) => (origins.length === 0 ? undefined : origins))
  ),
  token,
  adminTokens: followed("admin-tokens", "More tokens of administrators, as `weft token create --file` writes them"),
  users: followed("users", "The tokens of users, in the same form. Users may do what an administrator has allowed"),
  cert: followed("tls-cert", "The server's certificate, as PEM. Clients use wefts://"),
  key: followed("tls-key", "The key of the certificate, as PEM"),
  ca: followed("tls-ca", "The authorities that sign the certificates of clients, as PEM. Others are refused"),
  admin: optional(Flag.String("admin"), "Common name in the administrator's certificate. All others are users"),
  audit: toggle("audit", "Records who changes what, in the collection weft.audit"),
  allowAnyone: toggle("allow-anyone", "Listens beyond this machine without tokens or client certificates"),
  maxConnections: withDefault(Flag.Int("max-connections"), 1024, "Connections that may be open at once"),
  maxCalls: setting("max-calls", "Calls that each connection may have in flight. Default 10,000"),
  maxQueueMillis: setting("max-queue-millis", "Time that a call may wait under overload. Default 500"),
  maxQueueBytes: setting("max-queue-bytes", "Bytes of calls that each connection may have in flight. Default 64 MiB"),
  maxUserQueueBytes: setting("max-user-queue-bytes", "The same for all connections of a user. Default 256 MiB"),
  maxSubscriptions: setting("max-subscriptions", "Streams of changes that each connection may have. Default 1,024"),
  handshakeMillis: setting("handshake-millis", "Time that a client has to say who it is. Default 10,000"),
  failoverMillis: setting(
    "failover-millis",
    "Time in which clients go on at another server if this one fails. Default: failoverMillis of a Raft store, or 2,000"
  ),
  httpPort: optional(
    Flag.Int("http-port"),
    `Serves a web page, /healthz, /readyz, /metrics and /traces there, such as ${Monitoring.defaultPort}`
  ),
  httpHost: withDefault(
    Flag.String("http-host"),
    "127.0.0.1",
    "Address of the HTTP port. Whoever reaches it gets the responses"
  ),
  names: Flag.String("http-name").pipe(
    Flag.withDescription("A host name under which browsers reach the web page. IP addresses and localhost always work"),
    Flag.atLeast(0)
  ),
  traces: toggle("traces", "Records a span for each call. This takes up to half of the server's speed"),
  json
} satisfies Record<Exclude<keyof StoreServer.OptionsWithCollections, "tls" | "updates">, unknown> &
  Record<string, unknown>

type ServeOptions = Command.Command.Config.Infer<typeof options>

/** Sends logs, metrics and spans to a collector, if the environment variables of OpenTelemetry name one. */
const collector = Otlp.layerFromConfig({ resource: { serviceName: "weft" } }).pipe(
  Layer.provide([OtlpSerialization.layerJson, FetchHttpClient.layer])
)

const urlOf = (scheme: string, host: string, { address }: Pick<SocketServer["Service"], "address">): string =>
  `${scheme}://${host.includes(":") ? `[${host}]` : host}:${"port" in address ? address.port : 0}`

/**
 * Fails once the store has stopped permanently, for example because its disk has failed. The server must end then.
 * Otherwise its clients would get errors for ever, instead of going to another server or to this one after its next
 * start.
 */
const untilStopped = Effect.flatMap(Backend, ({ read }) =>
  read({ keys: [], ranges: [] }).pipe(
    Effect.catchIf(
      ({ isRetryable, reason }) => isRetryable || reason._tag !== "Unavailable",
      () => Effect.void
    ),
    Effect.delay("1 second"),
    Effect.forever
  )
)

/** Runs the servers until the process or the store is stopped. */
const run = Effect.fnUntraced(function* (given: ServeOptions) {
  const { allowAnyone, audit, httpHost, httpPort, json, names, store } = given
  if (/^wefts?:/i.test(store)) {
    return yield* refuse(
      `${Backends.withoutPassword(store)} is a server, so nothing was started. Name the store to serve, such as file:PATH.`
    )
  }
  // `Config` takes an empty variable for a missing one. But here a secret that failed to load must not open the server.
  const fixed = Option.getOrElse(given.token, () => (process.env["WEFT_TOKEN"] === "" ? Redacted.make("") : undefined))
  const paths = { adminTokens: given.adminTokens, users: given.users, cert: given.cert, key: given.key, ca: given.ca }
  const { tls, token, updates, users } = yield* readCredentials(paths, fixed)
  const admin = Option.getOrUndefined(given.admin)
  const settings = { ...given, token, admin, users, tls, updates }
  const members = Option.isSome(given.module) ? yield* loadModule(given.module.value) : undefined
  // `loadModule` has checked the members.
  const server = members === undefined ? StoreServer.layer(settings) : StoreServer.layerWith(members as {}, settings)
  if (Option.isSome(httpPort)) yield* checkSafety({ host: httpHost, token, users, allowAnyone })
  // The page knows no certificates. Without tokens it would let in those whom the server refuses.
  const hasPage = token !== undefined || users !== undefined || (admin === undefined && tls?.ca === undefined)
  const pageTokens = updates.pipe(Stream.filter((update) => tokenProblem({ ...update, host: httpHost }) === undefined))
  const collections = Object.values(members ?? {}).filter(Predicate.isObject)
  const offered =
    members === undefined || given.rawStore
      ? undefined
      : new Set(collections.flatMap((handle) => Description.of(handle)?.base.name ?? []))
  const path = fileOf(store)?.path
  const file = store.startsWith("raft:")
    ? (new URLSearchParams(splitAddress(store).query).get("path") ?? undefined)
    : path
  const page = hasPage
    ? Page.routes({ token, users, allowAnyone, names, audit, collections, file, updates: pageTokens })
    : Layer.empty
  const monitoring = Option.match(httpPort, {
    onNone: () => Layer.empty,
    onSome: (port) =>
      Monitoring.layer(
        { host: httpHost, port, maxConnections: given.maxConnections, handshakeMillis: given.handshakeMillis },
        page
      )
  })
  const fs = yield* FileSystem.FileSystem
  const isNew = path !== undefined && !(yield* Effect.orElseSucceed(fs.exists(path), () => true))
  // A Raft node waits up to a minute for the others.
  const waiting = yield* Effect.forkChild(json ? Effect.void : announceWait(store))
  const serving = Effect.gen(function* () {
    yield* Fiber.interrupt(waiting)
    const url = urlOf(tls === undefined ? "weft" : "wefts", given.host, yield* SocketServer)
    const http = yield* Effect.serviceOption(HttpServer)
    const httpUrl = Option.isSome(http) ? urlOf("http", httpHost, http.value) : undefined
    const shownStore = Backends.withoutPassword(store)
    yield* Console.log(
      json
        ? JSON.stringify({ url, httpUrl, store: shownStore })
        : `Serving ${shownStore}${isNew ? " (new)" : ""} on ${url}${httpUrl === undefined ? "" : `, and ${hasPage && (offered === undefined || token !== undefined) ? "a web page" : "metrics"} on ${httpUrl}`}. Ctrl-C stops the server.`
    )
    if (members !== undefined && !json)
      yield* Console.log(`Offering ${Object.keys(members).join(", ")} there, and on ${url.replace("weft", "ws")}`)
    return yield* untilStopped
  })
  const telemetry = Layer.provideMerge(given.traces ? Monitoring.layerTraces : Layer.empty, collector)
  const servers = Layer.merge(server, monitoring).pipe(
    Layer.provideMerge(Backends.layer(store)),
    Layer.provide([telemetry, Layer.succeed(OfferedNames, offered)])
  )
  return yield* Effect.provide(serving, servers)
})

const jsonLogs = Logger.layer([Logger.withConsoleError(Logger.formatJson)])

export const serve = Command.make("serve", options, (given) =>
  run(given).pipe(Effect.scoped, Effect.provide(given.json ? jsonLogs : Layer.empty), showStoreError)
).pipe(Command.withDescription("Serves a store to clients"))
