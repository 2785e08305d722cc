/**
 * Tracks the Redis channels to which one connection is subscribed, for `Link.ts`. Any number of stores may listen, also
 * to the same channel. The server gets one subscription for each channel.
 */

/** What subscriptions need of a client of the package `redis`. */
export interface Subscriber {
  readonly isOpen: boolean
  readonly isReady: boolean
  subscribe(channels: string | Array<string>, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  unsubscribe(channel: string, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  sSubscribe(channel: string, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  sUnsubscribe(channel: string, listener: (value: Buffer) => void, isRaw: true): Promise<void>
  on(event: "terminated" | "end" | "error" | "connect" | "ready", listener: () => void): unknown
  on(event: "sharded-channel-moved", listener: (channel: string) => void): unknown
  destroy(): void
}

interface Listener {
  readonly onMessage: (value: Buffer) => void
  readonly onLost: () => void
}

interface Channel {
  readonly listeners: Set<Listener>
  readonly deliver: (value: Buffer) => void
  /** Resolves when the server has confirmed the subscription. */
  readonly confirmed: Promise<void>
}

export class Subscriptions {
  private readonly client: Subscriber
  private readonly isSharded: boolean
  private readonly channels = new Map<string, Channel>()

  /** `isSharded`: uses the shard channels of a cluster, whose messages go only to the nodes that have their slot. */
  constructor(client: Subscriber, isSharded: boolean) {
    this.client = client
    this.isSharded = isSharded
    for (const event of ["terminated", "end"] as const)
      client.on(event, () => this.channels.forEach((_, name) => this.lose(name)))
    client.on("sharded-channel-moved", (name) => this.lose(name))
  }

  /** `remove` ends the subscription without a call of `onLost`. */
  add(name: string, listener: Listener): { readonly confirmed: Promise<void>; readonly remove: () => void } {
    const channel = this.channels.get(name) ?? this.subscribe(name)
    channel.listeners.add(listener)
    const unsubscribe = () => {
      if (channel.listeners.size > 0 || this.channels.get(name) !== channel) return
      this.channels.delete(name)
      const { client } = this
      if (!client.isReady) return
      // If unsubscribing fails, for example because the user lacks permission, the connection is closed instead. The
      // other stores then subscribe again on a new one.
      client[this.isSharded ? "sUnsubscribe" : "unsubscribe"](name, channel.deliver, true).catch(() => {
        if (client.isOpen) client.destroy()
      })
    }
    const remove = () => {
      // Waits for the confirmation first. The client does not send an unsubscribe while the subscription is in flight.
      if (channel.listeners.delete(listener)) channel.confirmed.then(unsubscribe, () => {})
    }
    return { confirmed: channel.confirmed, remove }
  }

  private subscribe(name: string): Channel {
    const listeners = new Set<Listener>()
    const deliver = (value: Buffer) => {
      for (const listener of listeners) {
        try {
          listener.onMessage(value)
        } catch {
          // If this exception reached the client, it would also drop the messages of other stores. So the listener gets
          // an empty buffer instead, which tells it that it has missed a message.
          listener.onMessage(Buffer.alloc(0))
        }
      }
    }
    const confirmed = this.client[this.isSharded ? "sSubscribe" : "subscribe"](name, deliver, true)
    const channel = { listeners, deliver, confirmed }
    this.channels.set(name, channel)
    confirmed.catch(() => this.channels.get(name) === channel && this.channels.delete(name))
    return channel
  }

  private lose(name: string): void {
    const channel = this.channels.get(name)
    this.channels.delete(name)
    channel?.listeners.forEach(({ onLost }) => onLost())
  }
}
