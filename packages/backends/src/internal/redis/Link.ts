/** One connection to one Redis server or Sentinel. The next call replaces a connection that was lost. */
import { ClosedError, failureOf, NotSent } from "./redisError.ts"

export type Args = ReadonlyArray<string | Buffer>

/** What a store needs of a client of the package `redis`. */
export interface NodeClient {
  readonly isOpen: boolean
  readonly isReady: boolean
  connect(): Promise<unknown>
  sendCommand(args: Array<string>, options?: object): Promise<unknown>
  subscribe(channels: string | Array<string>, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  unsubscribe(channel: string, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  once(event: "terminated" | "end", listener: () => void): unknown
  destroy(): void
}

/**
 * Subscribes to a channel, and returns the function that unsubscribes. `onLost` is called when the subscription ends with
 * its connection.
 */
export type Subscribe = (channel: string, listener: (value: Buffer) => void, onLost: () => void) => Promise<() => void>

/** Sends commands to the primary that has the keys of a store. */
export interface Client {
  /** With `raw`, byte strings in the reply come as buffers. */
  readonly send: (args: Args, raw: boolean) => Promise<unknown>
  /** Sends a command that names no key. */
  readonly ask: (args: Args) => Promise<unknown>
  /** Absent in a cluster. */
  readonly subscribe?: Subscribe
  readonly reconnect: () => void
  readonly destroy: () => void
}

/** Option of the client: byte strings in replies (type 36 of the protocol) come as buffers. */
export const bytesAsBuffers = { typeMapping: { 36: Buffer } }

/** For errors that need no handling, because the calls fail, too. */
export const ignore = (): void => {}

/** Rejects unless `work` ends in time. The call may still run. */
export const withTimeLimit = async <A>(work: Promise<A>, millis: number): Promise<A> => {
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

const destroy = (client: NodeClient | undefined): void => {
  if (client?.isOpen === true) client.destroy()
}

const subscribers = new WeakMap<NodeClient, Set<() => void>>()

/** What to call when the connection of a client ends. */
const subscribersOf = (client: NodeClient): Set<() => void> => {
  const known = subscribers.get(client)
  if (known !== undefined) return known
  const all = new Set<() => void>()
  subscribers.set(client, all)
  for (const event of ["terminated", "end"] as const) client.once(event, () => all.forEach((onLost) => onLost()))
  return all
}

const lost = () => new NotSent("the connection was lost")

export class Link implements Client {
  private readonly create: () => NodeClient
  private readonly replyMillis: number
  private client: NodeClient | undefined
  private connecting: Promise<NodeClient> | undefined
  private isClosed = false

  /** `create` returns a client that does not connect again by itself. */
  constructor(create: () => NodeClient, replyMillis: number) {
    this.create = create
    this.replyMillis = replyMillis
  }

  send(args: Args, raw: boolean): Promise<unknown> {
    const sendOn = (client: NodeClient) =>
      client.isReady
        ? withTimeLimit(client.sendCommand(args as Array<string>, raw ? bytesAsBuffers : undefined), this.replyMillis)
        : Promise.reject(lost())
    return this.client?.isReady === true ? sendOn(this.client) : this.connect().then(sendOn)
  }

  ask(args: Args): Promise<unknown> {
    return this.send(args, false)
  }

  async subscribe(channel: string, listener: (value: Buffer) => void, onLost: () => void): Promise<() => void> {
    const client = this.client?.isReady === true ? this.client : await this.connect()
    if (!client.isReady) throw lost()
    const all = subscribersOf(client).add(onLost)
    const unsubscribe = () => {
      all.delete(onLost)
      if (client.isReady) client.unsubscribe(channel, listener, true).catch(ignore)
    }
    await withTimeLimit(client.subscribe(channel, listener, true), this.replyMillis).catch((error: unknown) => {
      unsubscribe()
      throw error
    })
    return unsubscribe
  }

  /** Ends the connection after the calls that were sent on it. */
  reconnect(): void {
    const { client } = this
    if (client?.isReady !== true) return
    const end = () => destroy(client)
    this.ask(["PING"]).then(end, end)
    this.client = undefined
  }

  /** Ends the connection at once. Calls that were sent on it fail. */
  drop(): void {
    destroy(this.client)
    this.client = undefined
    this.connecting = undefined
  }

  destroy(): void {
    this.isClosed = true
    this.drop()
  }

  private connect(): Promise<NodeClient> {
    if (this.isClosed) return Promise.reject(new ClosedError())
    if (this.connecting !== undefined) return this.connecting
    const client = this.create()
    const connecting: Promise<NodeClient> = withTimeLimit(client.connect(), this.replyMillis).then(
      () => {
        // After `drop`, this may be a connection to a server that must not be used.
        if (this.connecting !== connecting) destroy(client)
        else [this.client, this.connecting] = [client, undefined]
        return client
      },
      (error: unknown) => {
        destroy(client)
        if (this.connecting === connecting) this.connecting = undefined
        throw failureOf(error) === "unknown" ? new NotSent(String(error), { cause: error }) : error
      }
    )
    this.connecting = connecting
    return connecting
  }
}
