/**
 * Creates clients of the npm package `redis`, from an address or as copies of a client of the user.
 *
 * A client neither pings, times out nor connects again by itself. `Endpoint.ts` and `Link.ts` do that.
 *
 * An `OwnClient` is the client that the user has passed as the option `client`.
 */
import { isIP } from "node:net"
import type * as Redis from "@redis/client"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { ignore } from "../redisError.ts"
import type { Certificates, OwnClient } from "../settings.ts"
import type { NodeClient, Target } from "./Endpoint.ts"

export interface Options {
  readonly tls?: Certificates | undefined
  readonly serverName?: string | undefined
}

const settingsOf = (socket: object | undefined) => ({
  RESP: 2 as const,
  // Turns the client's time limit off. It needs an AbortSignal for each call, which costs a third of a commit's CPU
  // time.
  commandOptions: { timeout: 0 },
  pingInterval: undefined,
  clientSideCache: undefined,
  // A call fails immediately while there is no connection. In the client's queue it would wait, and count as sent.
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  // `connectTimeout` is needed, because nothing else can abort an attempt during the TCP handshake.
  socket: { connectTimeout: timeoutsOf().failoverMillis, ...socket, socketTimeout: undefined, reconnectStrategy: false }
})

/** The name that TLS sends (SNI), and for which the certificate must be valid. An IP address is not sent. */
const serverNameOf = (host: string, { serverName }: Options) => {
  const servername = serverName ?? (isIP(host.replace(/^\[|\]$/g, "")) === 0 ? host : undefined)
  return servername === undefined ? {} : { servername }
}

const tlsOf = (url: string, { tls }: Options) => (url.startsWith("rediss:") ? { ...tls, tls: true } : {})

const nodeSettings = (url: string, options: Options) => ({
  ...settingsOf({ ...tlsOf(url, options), ...serverNameOf(new URL(url).hostname, options) }),
  url
})

/**
 * Creates a client without methods for the single commands. `createClient` would first build a class with 400 of them,
 * which takes tens of milliseconds, and a store uses none.
 */
const bareClient = (redis: typeof Redis, settings: object): NodeClient =>
  new redis.RedisClient(settings).on("error", ignore)

/** A client of one server. It is not connected yet. */
export const nodeClient = (redis: typeof Redis, url: string, options: Options): NodeClient =>
  bareClient(redis, nodeSettings(url, options))

/**
 * A client of one Sentinel. Once connected, it calls `onEvent` for each message on `channels`, if its user may
 * subscribe to them.
 */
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

/** A node of a cluster. `address` is `host:port`, without brackets around the host. */
type ClusterNode = Target & { readonly address: string }

/** How to connect to the nodes of a cluster. */
export interface ClusterClients {
  /** The nodes that the user has named. */
  readonly seeds: ReadonlyArray<ClusterNode>
  /** The node that the cluster announces under an address. */
  readonly nodeAt: (address: string) => ClusterNode
}

interface Endpoint {
  readonly host: string
  readonly port: number
}

const defaultEndpoint: Endpoint = { host: "localhost", port: 6379 }

const endpointOfUrl = (url: string): Endpoint => {
  const { hostname, port } = new URL(url)
  return { host: hostname.replace(/^\[|\]$/g, ""), port: Number(port || defaultEndpoint.port) }
}

const endpointOfAddress = (address: string): Endpoint => {
  const colon = address.lastIndexOf(":")
  return { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) }
}

const clusterNode = ({ host, port }: Endpoint, create: () => NodeClient): ClusterNode => ({
  address: `${host}:${port}`,
  label: `the Redis node at ${host}:${port}`,
  kind: "clusterNode",
  create
})

/** Returns how to connect to the cluster whose seed nodes are `urls`. */
export const clusterOf = (redis: typeof Redis, urls: ReadonlyArray<string>, options: Options): ClusterClients => {
  const nodeOf = (endpoint: Endpoint) => {
    const host = `${isIP(endpoint.host) === 6 ? `[${endpoint.host}]` : endpoint.host}:${endpoint.port}`
    return clusterNode(endpoint, () => nodeClient(redis, Object.assign(new URL(urls[0]!), { host }).href, options))
  }
  return {
    seeds: urls.map((url) => nodeOf(endpointOfUrl(url))),
    nodeAt: (address) => nodeOf(endpointOfAddress(address))
  }
}

interface UserClientSettings {
  readonly url?: string | undefined
  readonly socket?: object
  readonly database?: number
  readonly keyPrefix?: string | Buffer
  readonly defaults?: UserClientSettings
  readonly rootNodes?: ReadonlyArray<UserClientSettings>
  readonly nodeAddressMap?: Readonly<Record<string, Endpoint>> | ((address: string) => Endpoint | undefined)
}

/** The settings with which the user has created a client or a cluster. */
export const userClientSettings = (userClient: OwnClient): UserClientSettings => {
  const { _options, options } = userClient as {
    readonly options?: UserClientSettings
    readonly _options?: UserClientSettings
  }
  return options ?? _options ?? {}
}

/** What kind of client the user has given. `undefined`: none that a store can use. */
export const userClientKind = (userClient: OwnClient): "server" | "cluster" | undefined =>
  "masters" in userClient ? "cluster" : "isReady" in userClient && "options" in userClient ? "server" : undefined

/** A new client with the address and the credentials of the user's client. It is not connected yet. */
export const copyOfClient = (userClient: OwnClient): NodeClient => {
  // `OwnClient` leaves the type of a copy open.
  const copy = userClient.duplicate(settingsOf(userClientSettings(userClient).socket)) as NodeClient
  copy.on("error", ignore)
  return copy
}

/** Like `clusterOf`, with the addresses and the credentials of the user's client of a cluster. */
export const copyOfCluster = (redis: typeof Redis, userClient: OwnClient): ClusterClients => {
  const { defaults, nodeAddressMap, rootNodes = [] } = userClientSettings(userClient)
  const nodeOf = (endpoint: Endpoint, node: UserClientSettings) =>
    clusterNode(endpoint, () =>
      bareClient(redis, { ...defaults, ...node, ...settingsOf({ ...defaults?.socket, ...node.socket }) })
    )
  return {
    seeds: rootNodes.map((node) =>
      nodeOf(node.url === undefined ? { ...defaultEndpoint, ...node.socket } : endpointOfUrl(node.url), node)
    ),
    nodeAt: (address) => {
      const endpoint = endpointOfAddress(address)
      const mapped = typeof nodeAddressMap === "function" ? nodeAddressMap(address) : nodeAddressMap?.[address]
      return nodeOf(endpoint, { socket: mapped ?? endpoint })
    }
  }
}
