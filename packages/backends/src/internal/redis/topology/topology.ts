/**
 * Finds out what an address leads to (one server, a cluster, Sentinels), and connects to it. All stores of this process
 * with the same `Options` share the result, a `Topology`, which finds the primary of each store. `RedisBackend.ts`
 * calls `discover`.
 */
import type * as Redis from "@redis/client"
import * as Clients from "../connections/clients.ts"
import { checkCommands } from "../connections/commands.ts"
import { Endpoint, type Target } from "../connections/Endpoint.ts"
import { askOnce, type Client, Link } from "../connections/Link.ts"
import { Primary, type PrimaryOptions, type Route, type Topology } from "../connections/Primary.ts"
import { loadDriver, refuseOldClient } from "../driverVersion.ts"
import { failureOf, ignore, isTransient, Refusal } from "../redisError.ts"
import { loadRedis } from "../redisPackage.ts"
import type { OwnClient } from "../settings.ts"
import { connectCluster } from "./cluster.ts"
import { Sentinels } from "./Sentinels.ts"

export interface Options extends Clients.Options, PrimaryOptions {
  /** The addresses of the server, of some nodes of a cluster, or of Sentinels. Not used with `client`. */
  readonly urls: ReadonlyArray<string>
  readonly client?: OwnClient | undefined
  readonly sentinel?: string | undefined
  readonly sentinelUsername?: string | undefined
  readonly sentinelPassword?: string | undefined
  readonly sentinelTls?: boolean | undefined
}

const sentinelPort = "26379"

/** Rejects if no server responds, or if its user lacks a command that a cluster needs. */
export const discover = async (options: Options): Promise<Topology> => {
  if (options.client !== undefined) return fromUserClient(options.client, options)
  const redis = await loadDriver()
  if (options.sentinel !== undefined) return fromSentinels(redis, options.sentinel, options)
  const cluster = () => connectCluster(Clients.clusterOf(redis, options.urls, options), options)
  // With several addresses, it is probably a cluster. Try that first, because it asks the other nodes, too, if the
  // first one is paused. If it fails, the loop below finds out why.
  const found = options.urls.length > 1 ? await cluster().catch(() => undefined) : undefined
  if (found !== undefined) return found
  const hosts = new Set(options.urls.map((url) => new URL(url).host))
  let lastError: unknown
  for (const url of options.urls) {
    try {
      const single = await fromSingleServer(serverAt(redis, url, options), options)
      if (single === undefined) return await cluster()
      if (hosts.size === 1) return single
      single.close()
      throw notACluster(url)
    } catch (error) {
      if (error instanceof Refusal) throw error
      // The address may lead to a Sentinel by mistake. A Sentinel refuses the user or the database meant for its
      // primary, with an error that hides the real cause.
      if (!isTransient(failureOf(error))) await refuseSentinelAt(redis, url, options)
      lastError = error
    }
  }
  throw lastError
}

/** Whichever of these servers responded first would get the commits, so the URL would name several stores. */
const notACluster = (url: string): Refusal =>
  new Refusal(
    "misaddressed",
    `The URL has several hosts, but ${new URL(url).host} is no node of a cluster, so each host would have its own store. Nothing was opened. ` +
      "To keep the present data, name only the host that has it: the first, unless that was down. Another host starts anew. For failover, use Sentinels."
  )

const serverAt = (redis: typeof Redis, url: string, options: Options): Target => ({
  label: `the Redis server at ${new URL(url).host}`,
  kind: "server",
  create: () => Clients.nodeClient(redis, url, options)
})

/**
 * The topology with one primary. `open` returns one more client of it. `close` ends `main`, and what all clients share.
 */
const singlePrimaryTopology = (
  main: Client,
  open: () => Client,
  close: () => void,
  { onAofOff }: Options
): Topology => {
  const primary = new Primary((args) => main.ask(args), open, onAofOff)
  const route: Route = { send: (args, raw) => main.send(args, raw), primary: () => primary }
  return {
    isCluster: false,
    routeTo: () => Promise.resolve(route),
    reconnect: () => {
      main.reconnect()
      primary.reconnect()
    },
    close: () => {
      primary.close()
      close()
    }
  }
}

/** Returns `undefined` if the server is a node of a cluster. Rejects if it is a Sentinel. */
const fromSingleServer = async (target: Target, options: Options): Promise<Topology | undefined> => {
  const endpoint = new Endpoint(target, options)
  const open = () => new Link(endpoint)
  const link = open()
  const close = () => {
    link.destroy()
    endpoint.close()
  }
  try {
    const info = String(await link.ask(["INFO"]))
    refuseSentinel(info, options.client !== undefined)
    if (!info.includes("cluster_enabled:1")) return singlePrimaryTopology(link, open, close, options)
    // Checks the ACL for the cluster's commands now, so that one error lists all forbidden commands, not only the
    // first.
    await checkCommands((args) => link.ask(args), [], true)
  } catch (error) {
    close()
    throw error
  }
  close()
  return undefined
}

const refuseSentinel = (info: string, isClient = false): void => {
  if (!/^(redis|server)_mode:sentinel/m.test(info)) return
  const names = Array.from(info.matchAll(/^master\d+:name=([^,]*)/gm), ([, name]) => `?sentinel=${name}`)
  throw new Refusal(
    "misaddressed",
    `The server is a Sentinel, which has no data. ${isClient ? "Pass the option url instead of a client. " : ""}Add the name of its primary to the URL: ${names.join(" or ") || "?sentinel=NAME"}.`
  )
}

/** Throws a `Refusal` if the address leads to a Sentinel. Asks without the user and the database of the address. */
const refuseSentinelAt = async (redis: typeof Redis, url: string, options: Options): Promise<void> => {
  const { host, protocol } = new URL(url)
  const info = await askOnce(serverAt(redis, `${protocol}//${host}`, options), options, ["INFO"]).catch(ignore)
  refuseSentinel(String(info))
}

const fromUserClient = async (own: OwnClient, options: Options): Promise<Topology> => {
  if (Clients.userClientKind(own) !== "server")
    return connectCluster(Clients.copyOfCluster(await loadDriver(), own), options)
  // The package is loaded only to recognize the classes of its errors. It may be missing, which does no harm here.
  await loadRedis().catch(ignore)
  const create = () => Clients.copyOfClient(own)
  refuseOldClient(create())
  const topology = await fromSingleServer(
    { label: "the Redis server of the given client", kind: "server", create },
    options
  )
  if (topology !== undefined) return topology
  throw new Refusal("misaddressed", "The server is a node of a cluster. Pass a client from createCluster.")
}

const fromSentinels = async (redis: typeof Redis, name: string, options: Options): Promise<Topology> => {
  const sentinels = new Sentinels({
    name,
    urls: options.urls.map((url) => sentinelUrl(url, options)),
    responseTimeoutMillis: options.responseTimeoutMillis,
    leaseMillis: options.leaseMillis,
    warn: options.warn,
    logs: options.logs,
    sentinelClient: (url, channels, onEvent) => Clients.sentinelClient(redis, url, options, channels, onEvent),
    // The user, the password and the database in the address are those of the primary.
    primaryClient: (host) => Clients.nodeClient(redis, Object.assign(new URL(options.urls[0]!), { host }).href, options)
  })
  await sentinels.start()
  const open = () => sentinels.client()
  return {
    ...singlePrimaryTopology(open(), open, () => sentinels.close(), options),
    failoverMillis: () => sentinels.failoverMillis
  }
}

const sentinelUrl = (url: string, { sentinelPassword = "", sentinelTls, sentinelUsername = "" }: Options): string => {
  const { hostname, port, protocol } = new URL(url)
  const scheme = (sentinelTls ?? protocol === "rediss:") ? "rediss" : "redis"
  const user = `${encodeURIComponent(sentinelUsername)}:${encodeURIComponent(sentinelPassword)}`
  return `${scheme}://${user}@${hostname}:${port || sentinelPort}`
}
