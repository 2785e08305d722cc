/** One connection to one Redis server or Sentinel. The next call replaces a connection that was lost. */
import { ClosedError, failureOf, NotSent } from "./redisError.ts"
import { type Subscriber, Subscriptions } from "./Subscriptions.ts"
import { TimeLimit } from "./TimeLimit.ts"

export type Args = ReadonlyArray<string | Buffer>

/** What a store needs of a client of the package `redis`. */
export interface NodeClient extends Subscriber {
  connect(): Promise<unknown>
  sendCommand(args: Array<string>, options?: object): Promise<unknown>
}

/**
 * Subscribes to a channel, and returns the function that unsubscribes. `onLost` is called when the subscription ends with
 * its connection, or because its slot has moved. `listener` gets an empty buffer after a message on which it has thrown.
 */
export type Subscribe = (channel: string, listener: (value: Buffer) => void, onLost: () => void) => Promise<() => void>

/** Sends commands to one primary. */
export interface Client {
  /** With `raw`, byte strings in the reply come as buffers. */
  readonly send: (args: Args, raw: boolean) => Promise<unknown>
  /** Sends a command that names no key. */
  readonly ask: (args: Args) => Promise<unknown>
  readonly subscribe: Subscribe
  readonly reconnect: () => void
  readonly destroy: () => void
}

/** Option of the client: byte strings in replies (type 36 of the protocol) come as buffers. */
export const bytesAsBuffers = { typeMapping: { 36: Buffer } }

/** For errors that need no handling, because the calls fail, too. */
export const ignore = (): void => {}

const destroy = (client: NodeClient | undefined): void => {
  if (client?.isOpen === true) client.destroy()
}

const lost = () => new NotSent("the connection was lost")

export class Link implements Client {
  private readonly create: () => NodeClient
  private readonly timeLimit: TimeLimit
  private readonly isClusterNode: boolean
  private readonly subscriptions = new WeakMap<NodeClient, Subscriptions>()
  private client: NodeClient | undefined
  private connecting: Promise<NodeClient> | undefined
  private isClosed = false

  /** `create` returns a client that does not connect again by itself. */
  constructor(create: () => NodeClient, replyMillis: number, isClusterNode = false) {
    this.isClusterNode = isClusterNode
    this.create = create
    this.timeLimit = new TimeLimit(replyMillis)
  }

  send(args: Args, raw: boolean): Promise<unknown> {
    const { client } = this
    if (client?.isReady === true) return this.sendOn(client, args, raw)
    return this.connect().then((next) => (next.isReady ? this.sendOn(next, args, raw) : Promise.reject(lost())))
  }

  private sendOn(client: NodeClient, args: Args, raw: boolean): Promise<unknown> {
    return this.timeLimit.apply(client.sendCommand(args as Array<string>, raw ? bytesAsBuffers : undefined))
  }

  ask(args: Args): Promise<unknown> {
    return this.send(args, false)
  }

  async subscribe(channel: string, listener: (value: Buffer) => void, onLost: () => void): Promise<() => void> {
    const client = this.client?.isReady === true ? this.client : await this.connect()
    if (!client.isReady) throw lost()
    if (!this.subscriptions.has(client)) this.subscriptions.set(client, new Subscriptions(client, this.isClusterNode))
    const { confirmed, remove } = this.subscriptions.get(client)!.add(channel, { onMessage: listener, onLost })
    await this.timeLimit.apply(confirmed).catch((error: unknown) => {
      remove()
      throw error
    })
    return remove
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

  private async connect(): Promise<NodeClient> {
    if (this.isClosed) throw new ClosedError()
    if (this.connecting !== undefined) return this.connecting
    const client = this.create()
    const connecting: Promise<NodeClient> = this.timeLimit.apply(client.connect()).then(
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
