/** The arguments and flags of `weft serve`. */
import * as Config from "effect/Config"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Argument from "effect/cli/Argument"
import type * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { defaultHttpPort, defaultPort } from "../../protocol/connection/url.ts"
import type { LoginOptions } from "../../serve/net/listen.ts"
import type * as StoreServer from "../../StoreServer.ts"
import { token } from "../common.ts"
import { duration, json, optional, toggle, withDefault } from "../flags.ts"

/** A flag for a whole number of at least 1. It has no default here, because the server applies its own. */
const setting = (name: string, description: string) =>
  Flag.Int(name).pipe(
    Flag.withSchema(Schema.Int.check(Schema.isGreaterThanOrEqualTo(1))),
    Flag.withDescription(description),
    Flag.optional,
    Flag.map(Option.getOrUndefined)
  )

/** A flag for a duration. The server checks its range, and applies the default. */
const time = (name: string, description: string) => Flag.map(duration(name, description), Option.getOrUndefined)

/** The path of a file that the server reads again when it changes. */
const watchedFile = (name: string, description: string) =>
  Flag.map(optional(Flag.withMetavar(Flag.String(name), "file"), description), Option.getOrUndefined)

export const options = {
  store: Argument.String("store").pipe(
    Argument.withDescription(
      "file:PATH, postgres://USER@HOST/DATABASE, redis://HOST:PORT, ceph://USER:KEY@MONITOR/POOL, raft://A=HOST:PORT,B=HOST:PORT?id=A&path=FILE or memory. Default: WEFT_STORE, which other users cannot see, or file:weft.db"
    ),
    Argument.withFallbackConfig(Config.String("WEFT_STORE")),
    Argument.withDefault("file:weft.db")
  ),
  host: withDefault(
    Flag.String("host"),
    "127.0.0.1",
    "Address to listen on. 0.0.0.0: all interfaces, which needs a token or --tls-ca"
  ),
  port: withDefault(Flag.Int("port"), defaultPort, "Port to listen on. 0: any free one"),
  module: optional(
    Flag.String("module"),
    "A module that exports collections, locks, tuple spaces and functions, and their services as `layer`. The port offers only these, including over WebSockets"
  ),
  rawStore: toggle(
    "raw-store",
    "With --module: offers the whole store to all clients, and the dashboard to users, not only to administrators"
  ),
  origins: Flag.String("origin").pipe(
    Flag.withDescription(
      "A website that may open WebSockets, such as https://shop.example. Default: all if there are tokens, else this machine"
    ),
    Flag.atLeast(0),
    Flag.map((origins) => (origins.length === 0 ? undefined : origins))
  ),
  proxy: Flag.String("proxy").pipe(
    Flag.withSchema(
      Schema.String.check(
        Schema.makeFilter((text) => /^([1-9]\d?|[a-z][\w-]*)$/i.test(text) || "Expected a header or a number of hops")
      )
    ),
    Flag.withDescription(
      "The header in which your proxy reports a visitor's address, such as Fly-Client-IP, or the number of entries that your proxies add to X-Forwarded-For"
    ),
    Flag.map((text) => Number(text) || text),
    Flag.optional,
    Flag.map(Option.getOrUndefined)
  ),
  token,
  adminTokens: watchedFile(
    "admin-tokens",
    "Additional administrator tokens, as `weft token create --file` writes them"
  ),
  users: watchedFile(
    "users",
    "User tokens, in the same format. Users have the permissions that an administrator grants"
  ),
  cert: watchedFile("tls-cert", "The server's certificate, as PEM. Clients use wefts://, and the dashboard https://"),
  key: watchedFile("tls-key", "The certificate's private key, as PEM"),
  ca: watchedFile(
    "tls-ca",
    "The CAs that sign client certificates, as PEM. Others are refused. Without tokens, it needs --admin"
  ),
  admin: optional(Flag.String("admin"), "Common name in the administrator's certificate. All others are users"),
  skipPermissions: toggle(
    "skip-permissions",
    "With --tls-ca, instead of --admin: every certificate may use all that the server offers"
  ),
  audit: toggle("audit", "Keeps an audit log in the collection weft.audit"),
  allowAnyone: toggle(
    "allow-anyone",
    "Without tokens or client certificates: accepts remote connections, and opens the dashboard to everyone"
  ),
  maxConnections: withDefault(Flag.Int("max-connections"), 1024, "Maximum number of open connections"),
  maxCalls: setting("max-calls", "Calls that each connection may have in flight. Default 10,000"),
  maxQueueTime: time("max-queue-time", "Time that a call may wait under overload. Default 500ms"),
  maxQueueBytes: setting("max-queue-bytes", "Bytes of calls that each connection may have in flight. Default 64 MiB"),
  maxUserQueueBytes: setting("max-user-queue-bytes", "The same for all connections of a user. Default 256 MiB"),
  maxClientBytes: setting("max-client-bytes", "Bytes of memory for all WebSockets. Default: a quarter of the heap"),
  maxLiveBytes: setting(
    "max-live-bytes",
    "Bytes of memory for the live results of a connection. Default: up to 64 MiB"
  ),
  maxSubscriptions: setting("max-subscriptions", "Raw change streams that each connection may have. Default 1,024"),
  handshakeTimeout: time("handshake-timeout", "Time that a client has to authenticate. Default 10s"),
  failoverTimeout: time(
    "failover-timeout",
    "Time in which clients switch to another server if this one fails. Default: failoverTimeout of a Raft store, or 2s"
  ),
  httpPort: optional(
    Flag.Int("http-port"),
    `Serves the dashboard, /healthz, /readyz, /metrics and /traces there, such as ${defaultHttpPort}`
  ),
  httpHost: withDefault(
    Flag.String("http-host"),
    "127.0.0.1",
    "Address of the HTTP port. Whoever reaches it gets the metrics"
  ),
  names: Flag.String("http-name").pipe(
    Flag.withDescription("A host name at which browsers reach the dashboard. IP addresses and localhost always work"),
    Flag.atLeast(0)
  ),
  traces: toggle("traces", "Records a span for each call. This can halve the server's throughput"),
  json
} satisfies Record<Exclude<keyof StoreServer.OptionsWithCollections, keyof LoginOptions | "tls" | "updates">, unknown> &
  Record<string, unknown>

export type ServeOptions = Command.Command.Config.Infer<typeof options>
