/** The few commands that a store sends to its primary in Redis. */
import { createHash } from "node:crypto"
import { mayUseChannels } from "./commands.ts"
import type { Args, Client, Subscribe } from "./Link.ts"
import { ClosedError, textOf } from "./redisError.ts"
import { discover, type Options } from "./topology.ts"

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
  /** Shortest time in which a silent primary is replaced, in milliseconds, if Sentinels say so. */
  readonly failoverMillis?: number | undefined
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
   * instead, because the entry is large. `onLost` is called when the pushes end with their connection. Returns `false`
   * in a cluster, which would send each push to all nodes, and for a user without the channel. From `true` until
   * `onLost`, `awaitEntries` can't be used.
   */
  readonly listen: (listener: (value: Buffer) => void, onLost: () => void) => Promise<boolean>
  /** Ends the pushes. */
  readonly stopListening: () => void
  /** Subscribes to a channel of signals. Absent in a cluster, and for a user without these channels. */
  readonly subscribeToSignals?: Subscribe | undefined
  /** Sends a command to the primary that has the keys of the store. */
  readonly askPrimary: (command: ReadonlyArray<string>) => Promise<string>
  /** Connects again. The address may lead to another server now. */
  readonly reconnect: () => void
  readonly close: () => void
}

/** Longest time that one call of a change reader waits for a commit, in milliseconds. */
const maxBlockMillis = 1000

/** Opens the connections. Fails when no server answers within `replyMillis`. */
export const connect = async (options: Options): Promise<Connection> => {
  const { failoverMillis, open } = await discover(options)
  const main = await open()
  const changeReader = await open().catch((error: unknown) => {
    main.destroy()
    throw error
  })
  let isClosed = false
  const send: Client["send"] = (args, raw) => (isClosed ? Promise.reject(new ClosedError()) : main.send(args, raw))
  const { keys } = options
  const changes = keys[1]!
  const blockMillis = String(Math.min(maxBlockMillis, Math.ceil(options.replyMillis / 2)))
  const keyArguments: Args = [String(keys.length), ...keys]
  const channel: Args = changeReader.subscribe === undefined ? [] : [changes]
  const subscribeToSignals: Subscribe = (name, ...listeners) =>
    changeReader.subscribe!(`${changes}:${name}`, ...listeners)
  const hasSignals = changeReader.subscribe !== undefined && (await mayUseChannels(main, [changes, `${changes}:0`]))
  let unsubscribe: (() => void) | undefined
  return {
    failoverMillis,
    subscribeToSignals: hasSignals ? subscribeToSignals : undefined,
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
    listen: async (listener, onLost) => {
      if (changeReader.subscribe === undefined) return false
      try {
        // If this user may not publish, the other processes probably may not either.
        await send(["PUBLISH", changes, ""], false)
        unsubscribe = await changeReader.subscribe(changes, listener, onLost)
        return true
      } catch (error) {
        if (/^(NOPERM|ERR)\b/.test(textOf(error))) return false
        throw error
      }
    },
    // A user without signals may lack the right to unsubscribe.
    stopListening: () => (hasSignals ? unsubscribe?.() : changeReader.reconnect()),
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
