/**
 * The few commands that a store sends to Redis, to one server or to a cluster. This is the only module that uses the
 * npm package `redis`, which it loads when a store is opened.
 *
 * Every setting here is needed (docs/internals/REDIS.md): without pings and limits of its own, the client waits for a
 * paused server for as long as the connection stands.
 */
import { createHash } from "node:crypto"
import type * as Redis from "redis"
import { ClosedError } from "./redisError.ts"

/** A Lua script, and the hash by which the server knows it. */
export interface Script {
  readonly text: string
  readonly sha: string
}

export const scriptOf = (text: string): Script => ({ text, sha: createHash("sha1").update(text).digest("hex") })

/** An entry of a stream: its id and the one value that it holds. */
export interface StreamEntry {
  readonly id: string
  readonly value: Buffer
}

export interface Connection {
  /** Runs a script that the server already has, with the keys of the store. */
  readonly run: (script: Script, argument: Buffer) => Promise<Buffer>
  /** Sends the text of a script and runs it. The server keeps it from then on. */
  readonly load: (script: Script, argument: Buffer) => Promise<Buffer>
  /** Returns the entries of the stream of changes after an id. */
  readonly readStream: (after: string, count: number) => Promise<ReadonlyArray<StreamEntry>>
  /**
   * Like `readStream`, but waits for an entry, up to `maxBlockMillis`. Uses a connection of its own, because a blocked
   * connection delays all its calls.
   */
  readonly awaitEntries: (after: string, count: number) => Promise<ReadonlyArray<StreamEntry>>
  /**
   * Lets the server push each new entry of the stream. `listener` gets an empty buffer if it must read the stream
   * instead: the entry is large, or the connection was lost. Returns `false` in a cluster, which would send each push to
   * all nodes, and for a user without the channel. After `true`, `awaitEntries` can't be used.
   */
  readonly listen: (listener: (value: Buffer) => void) => Promise<boolean>
  /** Sends a command to the primary that has the keys of the store. */
  readonly askPrimary: (command: ReadonlyArray<string>) => Promise<string>
  /** Connects again. The address may lead to another server now. */
  readonly reconnect: () => void
  readonly close: () => void
}

/** Certificates for TLS, as PEM text. */
export interface Certificates {
  /** Who signed the server's certificate. By default, those that Node trusts. */
  readonly ca?: string | undefined
  /** The certificate of this client and its key, if the server asks for one. */
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

export interface Options {
  /** The addresses of the server, or of some nodes of a cluster: `redis://` or `rediss://`. */
  readonly urls: ReadonlyArray<string>
  readonly tls: Certificates | undefined
  readonly keys: ReadonlyArray<string>
  /** Longest wait for a response, in milliseconds. */
  readonly replyMillis: number
}

/** Longest time that one call of a change reader waits for a commit, in milliseconds. */
const maxBlockMillis = 1000

/** Option of the client: byte strings in replies (type 36 of the protocol) come as buffers. */
const bytesAsBuffers = { typeMapping: { 36: Buffer } }

type Args = ReadonlyArray<string | Buffer>
type Send = (args: Args, raw: boolean) => Promise<unknown>

/** A client and how it sends a command to the node that has the keys. */
interface Client {
  readonly send: Send
  readonly ask: (args: Args) => Promise<unknown>
  readonly subscribe?: (channel: string, listener: (value: Buffer) => void) => Promise<void>
  readonly reconnect: () => void
  readonly destroy: () => void
}

/** Opens the connections. Fails when no server answers within `replyMillis`. */
export const connect = async (options: Options): Promise<Connection> => {
  const redis = await import("redis")
  const isCluster = await isClusterNode(redis, options)
  const make = isCluster ? clusterClient : singleClient
  const main = await make(redis, options)
  const changeReader = await make(redis, options).catch((error: unknown) => {
    main.destroy()
    throw error
  })
  let isClosed = false
  const send: Send = (args, raw) => (isClosed ? Promise.reject(new ClosedError()) : main.send(args, raw))
  const { keys } = options
  const changes = keys[1]!
  const blockMillis = String(Math.min(maxBlockMillis, Math.ceil(options.replyMillis / 2)))
  const keyArguments: Args = [String(keys.length), ...keys]
  const channel: Args = isCluster ? [] : [changes]
  return {
    run: async ({ sha }, argument) =>
      (await send(["EVALSHA", sha, ...keyArguments, argument, ...channel], true)) as Buffer,
    load: async ({ text }, argument) =>
      (await send(["EVAL", text, ...keyArguments, argument, ...channel], true)) as Buffer,
    readStream: async (after, count) =>
      entries(await send(["XRANGE", changes, `(${after}`, "+", "COUNT", String(count)], true)),
    awaitEntries: async (after, count) => {
      const block = ["XREAD", "COUNT", String(count), "BLOCK", blockMillis, "STREAMS", changes, after]
      const found = (await changeReader.send(block, true)) as ReadonlyArray<readonly [Buffer, unknown]> | null
      return found === null ? [] : entries(found[0]![1])
    },
    listen: async (listener) => {
      if (changeReader.subscribe === undefined) return false
      try {
        // If this user may not publish, the other processes probably may not either.
        await send(["PUBLISH", changes, ""], false)
        await changeReader.subscribe(changes, listener)
        return true
      } catch (error) {
        if (error instanceof redis.ErrorReply && /^(NOPERM|ERR)/.test(error.message)) return false
        throw error
      }
    },
    askPrimary: async (command) => String(await main.ask(command)),
    reconnect: () => {
      main.reconnect()
      changeReader.reconnect()
    },
    close: () => {
      isClosed = true
      main.destroy()
      changeReader.destroy()
    }
  }
}

const entries = (found: unknown): ReadonlyArray<StreamEntry> =>
  (found as ReadonlyArray<readonly [Buffer, readonly [Buffer, Buffer]]>).map(([id, [, value]]) => ({
    id: id.toString("latin1"),
    value
  }))

/** Splits `redis://user:password@one:6379,two:6379/0` into one URL for each node. `undefined` if it is no Redis URL. */
export const nodeUrls = (url: string): ReadonlyArray<string> | undefined => {
  const [, scheme, user, hosts, rest] = /^(rediss?:\/\/)([^@/]*@)?([^/?]*)(.*)$/s.exec(url) ?? []
  const urls = hosts?.split(",").map((host) => `${scheme}${user ?? ""}${host}${rest}`)
  return urls?.every((each) => URL.canParse(each) && new URL(each).hostname !== "") ? urls : undefined
}

const socketOf = ({ replyMillis, tls, urls }: Options) => {
  const socket = {
    connectTimeout: 1000,
    socketTimeout: replyMillis,
    // The client's own strategy closes it permanently after a socket timeout.
    reconnectStrategy: () => 100 + Math.random() * 100
  }
  return urls[0]!.startsWith("rediss:") ? { ...socket, ...tls, tls: true as const } : socket
}

const clientOptions = (options: Options) => ({
  RESP: 2 as const,
  // Without pings, an idle connection would count as dead.
  pingInterval: Math.min(1000, Math.ceil(options.replyMillis / 3)),
  // A call fails at once while there is no connection. In the client's queue it would wait, and count as sent.
  disableOfflineQueue: true,
  // Without an AbortSignal for each call, which costs a third of a commit's CPU time. `withTimeLimit` limits the time.
  commandOptions: { timeout: 0 },
  socket: socketOf(options)
})

/** Rejects unless `work` ends in time. The call may still run. */
const withTimeLimit = async <A>(work: Promise<A>, millis: number): Promise<A> => {
  let timer: NodeJS.Timeout | undefined
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`no response within ${millis} ms`)), millis)
  })
  try {
    return await Promise.race([work, late])
  } finally {
    clearTimeout(timer)
  }
}

const connectOrDestroy = async <C extends { connect: () => Promise<unknown>; destroy: () => void }>(
  client: C,
  { replyMillis }: Options
): Promise<C> => {
  try {
    await withTimeLimit(client.connect(), replyMillis)
    return client
  } catch (error) {
    client.destroy()
    throw error
  }
}

/** The client reports lost connections as events. They need no handling, because the calls fail, too. */
const ignoreEvent = (): void => {}

const isClusterNode = async (redis: typeof Redis, options: Options): Promise<boolean> => {
  let last: unknown
  for (const url of options.urls) {
    // A function, not `false`: the client keeps its class of 400 commands for the next one whose options look the same.
    const once = {
      ...clientOptions(options),
      socket: { ...socketOf(options), reconnectStrategy: () => false as const }
    }
    const client = redis.createClient({ ...once, url }).on("error", ignoreEvent)
    try {
      await connectOrDestroy(client, options)
      return /cluster_enabled:1/.test(String(await client.sendCommand(["INFO", "cluster"])))
    } catch (error) {
      last = error
    } finally {
      if (client.isOpen) client.destroy()
    }
  }
  throw last
}

const singleClient = async (redis: typeof Redis, options: Options): Promise<Client> => {
  const client = redis.createClient({ ...clientOptions(options), url: options.urls[0]! }).on("error", ignoreEvent)
  await connectOrDestroy(client, options)
  return {
    send: (args, raw) =>
      withTimeLimit(client.sendCommand(args as Array<string>, raw ? bytesAsBuffers : undefined), options.replyMillis),
    ask: (args) => withTimeLimit(client.sendCommand(args as Array<string>), options.replyMillis),
    subscribe: async (channel, listener) => {
      await client.subscribe(channel, listener, true)
      // The client subscribes again before it is ready.
      client.on("ready", () => listener(Buffer.alloc(0)))
    },
    // The server ends the connection, and the client makes a new one. Without a connection it makes one anyway.
    reconnect: () => void client.sendCommand(["QUIT"]).catch(ignoreEvent),
    destroy: () => client.destroy()
  }
}

const clusterClient = async (redis: typeof Redis, options: Options): Promise<Client> => {
  const { password, username } = new URL(options.urls[0]!)
  const { commandOptions, RESP, ...defaults } = clientOptions(options)
  const cluster = redis
    .createCluster({
      RESP,
      commandOptions,
      rootNodes: options.urls.map((url) => ({ url })),
      minimizeConnections: true,
      topologyRefreshOnReconnectionAttemptStrategy: 500,
      defaults: {
        ...defaults,
        ...(username === "" ? {} : { username: decodeURIComponent(username) }),
        ...(password === "" ? {} : { password: decodeURIComponent(password) })
      }
    })
    .on("error", ignoreEvent)
  await connectOrDestroy(cluster, options)
  const key = options.keys[0]!
  const slot = Number(await cluster.sendCommand(key, true, ["CLUSTER", "KEYSLOT", key]))
  return {
    send: (args, raw) =>
      withTimeLimit(
        cluster.sendCommand(key, false, args as Array<string>, raw ? bytesAsBuffers : undefined),
        options.replyMillis
      ),
    // The nodes of a cluster say which one is the primary.
    reconnect: () => {},
    ask: async (args) => {
      const client = await cluster.nodeClient(cluster.slots[slot]!.master)
      return withTimeLimit(client.sendCommand(args as Array<string>), options.replyMillis)
    },
    destroy: () => cluster.destroy()
  }
}
