/** Finds out what an address leads to (one server, a cluster, Sentinels), and opens clients for its primary. */
import type * as Redis from "redis"
import * as Clients from "./clients.ts"
import { checkCommands } from "./commands.ts"
import { type Client, ignore, Link, type NodeClient } from "./Link.ts"
import { failureOf, isTransient, Refusal } from "./redisError.ts"
import { Sentinels } from "./Sentinels.ts"
import type { OwnClient } from "./settings.ts"

export interface Options extends Clients.Options {
  /** The addresses of the server, of some nodes of a cluster, or of Sentinels. Not used with `client`. */
  readonly urls: ReadonlyArray<string>
  readonly client?: OwnClient | undefined
  readonly sentinel?: string | undefined
  readonly sentinelUsername?: string | undefined
  readonly sentinelPassword?: string | undefined
  readonly sentinelTls?: boolean | undefined
  readonly keys: ReadonlyArray<string>
}

export interface Topology {
  /** Opens one more client. */
  readonly open: () => Promise<Client>
  /** Shortest time in which a silent primary is replaced, in milliseconds, if Sentinels say so. */
  readonly failoverMillis?: number
}

const sentinelPort = "26379"

/** Rejects if no server answers, or if its user lacks a command. */
export const discover = async (options: Options): Promise<Topology> => {
  if (options.client !== undefined) return ofOwnClient(options.client, options)
  const redis = await import("redis")
  if (options.sentinel !== undefined) return ofSentinels(redis, options.sentinel, options)
  let last: unknown
  for (const url of options.urls) {
    const create = () => Clients.nodeClient(redis, url, options)
    try {
      if (!(await isClusterNode(create, options))) return ofServer(create, options)
      return {
        open: () => Clients.connectCluster(Clients.clusterOf(redis, options.urls, options), options.keys[0]!, options)
      }
    } catch (error) {
      if (error instanceof Refusal) throw error
      // A Sentinel knows neither the users nor the databases of its primary.
      if (!isTransient(failureOf(error))) await refuseSentinelAt(redis, url, options)
      last = error
    }
  }
  throw last
}

const ofServer = (create: () => NodeClient, { replyMillis }: Options): Topology => ({
  open: async () => {
    const link = new Link(create, replyMillis)
    await orDestroy(link, () => link.ask(["PING"]))
    return link
  }
})

const orDestroy = async (client: Client, work: () => Promise<unknown>): Promise<void> => {
  try {
    await work()
  } catch (error) {
    client.destroy()
    throw error
  }
}

/** Also checks that the server is no Sentinel, and that the user has all commands. */
const isClusterNode = async (create: () => NodeClient, { keys, replyMillis }: Options): Promise<boolean> => {
  const link = new Link(create, replyMillis)
  try {
    const info = String(await link.ask(["INFO"]))
    refuseSentinel(info)
    const isCluster = info.includes("cluster_enabled:1")
    await checkCommands(link, keys, isCluster)
    return isCluster
  } finally {
    link.destroy()
  }
}

const refuseSentinel = (info: string): void => {
  if (!/^(redis|server)_mode:sentinel/m.test(info)) return
  const names = Array.from(info.matchAll(/^master\d+:name=([^,]*)/gm), ([, name]) => `?sentinel=${name}`)
  throw new Refusal(
    "misaddressed",
    `The server is a Sentinel, which has no data. Add the name of its primary to the address: ${names.join(" or ") || "?sentinel=NAME"}.`
  )
}

const refuseSentinelAt = async (redis: typeof Redis, url: string, options: Options): Promise<void> => {
  const { host, protocol } = new URL(url)
  const link = new Link(() => Clients.nodeClient(redis, `${protocol}//${host}`, options), options.replyMillis)
  const info = await link.ask(["INFO"]).catch(ignore)
  link.destroy()
  refuseSentinel(String(info))
}

const ofOwnClient = async (own: OwnClient, options: Options): Promise<Topology> => {
  if (Clients.kindOfOwn(own) === "server") {
    const create = () => Clients.copyOfClient(own, options)
    if (!(await isClusterNode(create, options))) return ofServer(create, options)
    throw new Refusal("misaddressed", "The server is a node of a cluster. Give a client of createCluster.")
  }
  const open = () => Clients.connectCluster(Clients.copyOfCluster(own, options), options.keys[0]!, options)
  const client = await open()
  await checkCommands(client, options.keys, true).finally(client.destroy)
  return { open }
}

const ofSentinels = async (redis: typeof Redis, name: string, options: Options): Promise<Topology> => {
  const sentinels = new Sentinels({
    name,
    urls: options.urls.map((url) => sentinelUrl(url, options)),
    replyMillis: options.replyMillis,
    sentinelClient: (url, channels, onEvent) => Clients.sentinelClient(redis, url, options, channels, onEvent),
    // The user, the password and the database in the address are those of the primary.
    primaryClient: (host) => Clients.nodeClient(redis, Object.assign(new URL(options.urls[0]!), { host }).href, options)
  })
  await sentinels.start()
  const first = sentinels.client()
  await orDestroy(first, () => checkCommands(first, options.keys, false))
  first.reconnect()
  return { open: () => Promise.resolve(sentinels.client()), failoverMillis: sentinels.failoverMillis }
}

const sentinelUrl = (url: string, { sentinelPassword = "", sentinelTls, sentinelUsername = "" }: Options): string => {
  const { hostname, port, protocol } = new URL(url)
  const scheme = (sentinelTls ?? protocol === "rediss:") ? "rediss" : "redis"
  const user = `${encodeURIComponent(sentinelUsername)}:${encodeURIComponent(sentinelPassword)}`
  return `${scheme}://${user}@${hostname}:${port || sentinelPort}`
}
