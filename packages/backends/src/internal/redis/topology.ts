/**
 * Finds out what an address leads to (one server, a cluster, Sentinels), and connects to it. All stores of this process
 * with the same `Options` share the result.
 */
import type * as Redis from "@redis/client"
import * as Clients from "./clients.ts"
import { ofCluster } from "./cluster.ts"
import { checkCommands } from "./commands.ts"
import { type Client, ignore, Link, type NodeClient } from "./Link.ts"
import { Primary, type Route, type Topology } from "./Primary.ts"
import { failureOf, isTransient, Refusal } from "./redisError.ts"
import { loadRedis } from "./redisPackage.ts"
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
}

const sentinelPort = "26379"

/** Rejects if no server answers, or if its user lacks a command that a cluster needs. */
export const discover = async (options: Options): Promise<Topology> => {
  if (options.client !== undefined) return ofOwnClient(options.client, options)
  const redis = await loadRedis()
  if (options.sentinel !== undefined) return ofSentinels(redis, options.sentinel, options)
  let last: unknown
  for (const url of options.urls) {
    const create = () => Clients.nodeClient(redis, url, options)
    try {
      return (
        (await ofServer(create, options)) ?? (await ofCluster(Clients.clusterOf(redis, options.urls, options), options))
      )
    } catch (error) {
      if (error instanceof Refusal) throw error
      // A Sentinel knows neither the users nor the databases of its primary.
      if (!isTransient(failureOf(error))) await refuseSentinelAt(redis, url, options)
      last = error
    }
  }
  throw last
}

/** `open` returns one more client of the primary. */
const ofPrimary = (main: Client, open: () => Client): Topology => {
  const primary = new Primary((args) => main.ask(args), open)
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
      main.destroy()
    }
  }
}

/** Returns `undefined` if the server is a node of a cluster. Rejects if it is a Sentinel. */
const ofServer = async (create: () => NodeClient, { replyMillis }: Options): Promise<Topology | undefined> => {
  const open = () => new Link(create, replyMillis)
  const link = open()
  try {
    const info = String(await link.ask(["INFO"]))
    refuseSentinel(info)
    if (!info.includes("cluster_enabled:1")) return ofPrimary(link, open)
    // Otherwise the client of the cluster would only say that no node answers.
    await checkCommands((args) => link.ask(args), [], true)
  } catch (error) {
    link.destroy()
    throw error
  }
  link.destroy()
  return undefined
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
  // Only for the classes of its errors. The client may come from `@redis/client` instead.
  await loadRedis().catch(ignore)
  if (Clients.kindOfOwn(own) !== "server") return ofCluster(Clients.copyOfCluster(own, options), options)
  const topology = await ofServer(() => Clients.copyOfClient(own, options), options)
  if (topology !== undefined) return topology
  throw new Refusal("misaddressed", "The server is a node of a cluster. Give a client of createCluster.")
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
  return { ...ofPrimary(sentinels.client(), () => sentinels.client()), failoverMillis: () => sentinels.failoverMillis }
}

const sentinelUrl = (url: string, { sentinelPassword = "", sentinelTls, sentinelUsername = "" }: Options): string => {
  const { hostname, port, protocol } = new URL(url)
  const scheme = (sentinelTls ?? protocol === "rediss:") ? "rediss" : "redis"
  const user = `${encodeURIComponent(sentinelUsername)}:${encodeURIComponent(sentinelPassword)}`
  return `${scheme}://${user}@${hostname}:${port || sentinelPort}`
}
