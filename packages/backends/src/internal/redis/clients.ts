/**
 * Creates clients of the npm package `redis`, from an address or as copies of a client of the user.
 *
 * Every setting here is needed (docs/internals/REDIS.md): without pings and limits of its own, the client waits for a
 * paused server for as long as the connection stands.
 */
import { isIP } from "node:net"
import type * as Redis from "@redis/client"
import { type Args, ignore, type NodeClient } from "./Link.ts"
import type { Certificates, OwnClient } from "./settings.ts"

export interface Options {
  readonly tls?: Certificates | undefined
  readonly serverName?: string | undefined
  /** Longest wait for a response, in milliseconds. */
  readonly replyMillis: number
}

const never = () => false as const

// The client's own strategy closes it permanently after a socket timeout.
const soon = () => 100 + Math.random() * 100

const settingsOf = ({ replyMillis }: Options, socket: object | undefined, reconnectStrategy: () => false | number) => ({
  // Without pings, an idle connection would count as dead.
  pingInterval: Math.min(1000, Math.ceil(replyMillis / 3)),
  // A call fails at once while there is no connection. In the client's queue it would wait, and count as sent.
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  socket: { connectTimeout: 1000, ...socket, socketTimeout: replyMillis, reconnectStrategy }
})

// Without an AbortSignal for each call, which costs a third of a commit's CPU time. `TimeLimit` limits the time.
const protocol = { RESP: 2 as const, commandOptions: { timeout: 0 } }

/** The name that TLS sends (SNI), and for which the certificate must be valid. An IP address is not sent. */
const nameOf = (host: string, { serverName }: Options) => {
  const servername = serverName ?? (isIP(host.replace(/^\[|\]$/g, "")) === 0 ? host : undefined)
  return servername === undefined ? {} : { servername }
}

const tlsOf = (url: string, { tls }: Options) => (url.startsWith("rediss:") ? { ...tls, tls: true } : {})

const nodeSettings = (url: string, options: Options) => ({
  ...protocol,
  ...settingsOf(options, { ...tlsOf(url, options), ...nameOf(new URL(url).hostname, options) }, never),
  url
})

/** `createClient` would first build a class of 400 commands, which takes tens of milliseconds. A store calls none. */
const bareClient = (redis: typeof Redis, settings: object): NodeClient =>
  new redis.RedisClient(settings).on("error", ignore)

const copyOf = (template: OwnClient, settings: object): NodeClient => {
  // `OwnClient` leaves the type of a copy open.
  const copy = template.duplicate(settings) as NodeClient
  copy.on("error", ignore)
  return copy
}

/** A client of one server. It is not connected yet. */
export const nodeClient = (redis: typeof Redis, url: string, options: Options): NodeClient =>
  bareClient(redis, nodeSettings(url, options))

/** A client of one Sentinel. Once connected, it calls `onEvent` for each message on `channels`, if its user may hear them. */
export const sentinelClient = (
  redis: typeof Redis,
  url: string,
  options: Options,
  channels: ReadonlyArray<string>,
  onEvent: () => void
): NodeClient => {
  // Only with version 3 of the protocol can a subscriber send commands.
  const client = bareClient(redis, { ...nodeSettings(url, options), RESP: 3 })
  client.on("ready", () => void client.subscribe([...channels], onEvent, true).catch(ignore))
  return client
}

interface ClusterNode {
  readonly address: string
  readonly client?: OwnClient | undefined
}

/** What a store needs of a cluster client of the package `redis`. */
export interface Cluster {
  readonly slots: ReadonlyArray<{ readonly master: ClusterNode } | undefined>
  readonly masters: ReadonlyArray<ClusterNode>
  on(event: "error", listener: () => void): unknown
  connect(): Promise<unknown>
  sendCommand(key: string, isReadonly: boolean, args: Args, options?: object): Promise<unknown>
  nodeClient(node: unknown): Promise<{ sendCommand(args: Args): Promise<unknown> }>
  destroy(): void
}

const clusterSettings = { ...protocol, minimizeConnections: true, topologyRefreshOnReconnectionAttemptStrategy: 500 }

/** A client of the cluster that has these nodes. It is not connected yet. */
export const clusterOf = (redis: typeof Redis, urls: ReadonlyArray<string>, options: Options): Cluster => {
  const { password, username } = new URL(urls[0]!)
  return redis.createCluster({
    ...clusterSettings,
    rootNodes: urls.map((url) => ({
      url,
      ...(url.startsWith("rediss:") && { socket: { tls: true as const, ...nameOf(new URL(url).hostname, options) } })
    })),
    // The client takes what this returns as settings of the socket, so each node gets its own name.
    nodeAddressMap: (address) => {
      const colon = address.lastIndexOf(":")
      const host = address.slice(0, colon)
      return { host, port: Number(address.slice(colon + 1)), ...nameOf(host, options) }
    },
    defaults: {
      ...settingsOf(options, tlsOf(urls[0]!, options), soon),
      ...(username === "" ? {} : { username: decodeURIComponent(username) }),
      ...(password === "" ? {} : { password: decodeURIComponent(password) })
    }
  })
}

interface OwnSettings {
  readonly socket?: object
  readonly database?: number
  readonly defaults?: OwnSettings
  readonly keyPrefix?: string | Buffer
}

/** The settings with which the user has created a client or a cluster. */
export const settingsOfOwn = (own: OwnClient): OwnSettings => {
  const { _options, options } = own as { readonly options?: OwnSettings; readonly _options?: OwnSettings }
  return options ?? _options ?? {}
}

/** What kind of client the user has given. `undefined`: none that a store can use. */
export const kindOfOwn = (own: OwnClient): "server" | "cluster" | undefined =>
  "masters" in own ? "cluster" : "isReady" in own && "options" in own ? "server" : undefined

/** A client with the address and the credentials of the user's. It is not connected yet. */
export const copyOfClient = (own: OwnClient, options: Options): NodeClient => {
  const settings = settingsOf(options, settingsOfOwn(own).socket, never)
  return copyOf(own, { ...protocol, ...settings, clientSideCache: undefined })
}

/** Like `copyOfClient`, for a cluster. */
export const copyOfCluster = (own: OwnClient, options: Options): Cluster => {
  const { defaults } = settingsOfOwn(own)
  return own.duplicate({
    ...clusterSettings,
    clientSideCache: undefined,
    defaults: { ...defaults, ...settingsOf(options, defaults?.socket, soon) }
  }) as Cluster
}
