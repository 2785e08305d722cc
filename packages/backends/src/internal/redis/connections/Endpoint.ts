/**
 * Opens connections to one Redis server or Sentinel, for `Link.ts`. A `Watchdog` watches each, and closes one that has
 * gone silent. It first tests over a second connection, the *probe*, whether the server responds at all.
 */
import type { Probe } from "../../shared/Prober.ts"
import { type Options, type Watch, Watchdog } from "../../shared/Watchdog.ts"
import { ignore, isResponse, NotSent } from "../redisError.ts"
import {
  type Args,
  type Command,
  connectAndTune,
  type SendImmediately,
  makeSendImmediately,
  socketOf
} from "./clientInternals.ts"
import type { Subscriber } from "./Subscriptions.ts"

export type { Args, Command }

/** What a store needs of a client of the package `redis`. */
export interface NodeClient extends Subscriber {
  connect(): Promise<unknown>
  sendCommand(args: Args, options?: object): Promise<unknown>
}

export interface Target {
  /** How the log names the server. */
  readonly label: string
  readonly kind: "server" | "clusterNode" | "sentinel"
  /** Returns a client that does not connect again by itself. */
  readonly create: () => NodeClient
  /** Called when a response is so overdue that a probe is opened. */
  readonly onSuspect?: () => void
}

export class Endpoint {
  readonly target: Target
  private readonly watchdog: Watchdog

  constructor(target: Target, options: Options) {
    this.target = target
    this.watchdog = new Watchdog(target.label, () => openProbe(target), options)
  }

  open(): WatchedClient {
    return new WatchedClient(this.target.create(), this.watchdog)
  }

  close(): void {
    this.watchdog.close()
  }
}

/**
 * Connects a client, and returns a function that closes it. The client ignores `destroy` while TCP is connecting. So if
 * it was closed during that time, it is destroyed again once it has connected.
 */
const connect = (client: NodeClient): { readonly ready: Promise<unknown>; readonly close: () => void } => {
  const { promise: ready, reject, resolve } = Promise.withResolvers<unknown>()
  client.on("connect", () => {
    if (!client.isOpen) client.destroy()
  })
  connectAndTune(client).then(resolve, reject)
  const close = () => {
    reject(new NotSent("the connection was closed"))
    if (client.isOpen) client.destroy()
  }
  return { ready, close }
}

/**
 * Opens a probe. Redis runs one command at a time. So if it responds to the probe, even with an error, it is not
 * working on the call of another connection.
 */
const openProbe = ({ create, kind, onSuspect }: Target): Probe => {
  onSuspect?.()
  const client = create()
  const { close, ready } = connect(client)
  // The probe runs a script where it can. `CLIENT PAUSE WRITE` holds back scripts, but lets a ping through, so a ping
  // would make a paused server look ready.
  const command = kind === "sentinel" ? ["PING"] : ["EVAL", "return 0", "0"]
  const send = (padding: Buffer | string) =>
    ready
      .then(() => client.sendCommand([...command, padding]))
      .catch((error: unknown) => {
        if (!isResponse(error)) throw error
      })
  return { isWorkingFor: () => send("").then(() => false), send, close }
}

/**
 * While fewer calls than this are in flight, a call is written to the socket immediately. With more, the server has
 * enough work. Further calls then wait for the end of this iteration of the event loop, and share one system call.
 */
const maxImmediateCalls = 2

/** Option of the client: byte strings in replies (type 36 of the protocol) come as buffers. */
const bytesAsBuffers = { typeMapping: { 36: Buffer } }

/** A Redis client that the watchdog monitors, from its handshake until it closes. */
export class WatchedClient {
  readonly client: NodeClient
  /** Resolves after the handshake. */
  readonly ready: Promise<unknown>
  readonly close: () => void
  private readonly watch: Watch
  private readonly sendImmediately: SendImmediately
  private pendingBytes = 0
  /** Why the watchdog has closed the connection, if it has. */
  private silence: Error | undefined

  constructor(client: NodeClient, watchdog: Watchdog) {
    let bytesRead = 0
    const socket = socketOf(client)?.on("data", ({ length }: Buffer) => (bytesRead += length))
    if (socket === undefined)
      watchdog.options.warn(
        "This version of @redis/client hides its socket, so a large response on a slow link may count as silence. Use version 6.3, or a newer Weft."
      )
    this.client = client
    this.sendImmediately = makeSendImmediately(client, socket)
    this.watch = watchdog.watch({
      bytesRead: () => bytesRead,
      pendingBytes: () => this.pendingBytes,
      ping: () => void this.watched(client.sendCommand(["PING"])).catch(ignore),
      drop: (why) => {
        this.silence = new Error(why)
        this.close()
      }
    })
    for (const event of ["terminated", "end"] as const) client.on(event, () => this.watch.close())
    const { close, ready } = connect(client)
    this.close = close
    this.ready = this.watched(ready)
  }

  /** Sends a command as `Client.send` does. The client must be ready. */
  send(command: Command, raw: boolean, blockMillis: number): Promise<unknown> {
    const options = raw ? bytesAsBuffers : undefined
    // Only the last argument of a command can be large.
    if (!("head" in command))
      return this.watched(this.client.sendCommand(command, options), command.at(-1)!.length, blockMillis)
    const { head, last } = command
    const sent = this.watch.calls < maxImmediateCalls ? this.sendImmediately(command, options) : undefined
    return this.watched(sent ?? this.client.sendCommand([...head.args, last], options), last.length, blockMillis)
  }

  /** Waits for the response to a call of about `bytes`. */
  watched<A>(response: Promise<A>, bytes = 0, blockMillis = 0): Promise<A> {
    this.pendingBytes += bytes
    this.watch.begin(blockMillis)
    return response.then(
      (result) => {
        this.end(bytes)
        return result
      },
      (error: unknown) => {
        this.end(bytes)
        throw this.silence ?? error
      }
    )
  }

  private end(bytes: number): void {
    this.pendingBytes -= bytes
    this.watch.end()
  }
}
