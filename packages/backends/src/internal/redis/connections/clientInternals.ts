/**
 * Uses the socket and the queue of commands of a client of `@redis/client`, to which the package has no public way.
 * They only save time and show progress, so a store also works with a version that lacks them.
 *
 * The client's `sendCommand` writes only in the next iteration of the event loop. A lone call would wait for nothing,
 * and the server could not work on one batch while this process prepares the next. The client also encodes the keys of
 * a store anew for each call, and writes each call in three parts. That alone costs about 15,000 instructions.
 */
import { subscribe, unsubscribe } from "node:diagnostics_channel"
import type { EventEmitter } from "node:events"
import type * as Net from "node:net"
import { writeLatin1 } from "../../shared/bytes.ts"

export type Args = ReadonlyArray<string | Buffer>

/** The arguments with which many commands begin, and their encoding up to the length of one more argument. */
export interface Head {
  readonly args: Args
  readonly bytes: Uint8Array
}

/** A command whose beginning is encoded already. */
interface Prepared {
  readonly head: Head
  readonly last: Buffer
}

export type Command = Args | Prepared

interface Internals {
  readonly options?: { readonly commandsQueueMaxLength?: number }
  _ejectSocket?: () => Socket
  _insertSocket?: (socket: Socket) => void
  _getQueue?: () => Queue
}

interface Socket extends EventEmitter {
  write(commands: Iterable<ReadonlyArray<Buffer>>): void
}

interface Queue {
  isWaitingToWrite(): boolean
  addCommand(args: Args, options?: object): Promise<unknown>
  /** Each command that it yields waits for its response from then on. */
  commandsToWrite(): Iterator<unknown>
}

/** Returns the socket of a client that is not connected yet. */
export const socketOf = (client: object & Internals): Socket | undefined => {
  if (client._ejectSocket === undefined || client._insertSocket === undefined) return undefined
  const socket = client._ejectSocket()
  client._insertSocket(socket)
  return socket
}

/** Node announces each new connection here. The package does not show its own. */
const newSockets = "net.client.socket"

/** Connects a client, and spares its connection a timer and a tick for each response. */
export const connectLightly = (client: { connect(): Promise<unknown> }): Promise<unknown> => {
  let socket: Net.Socket | undefined
  const onSocket = (message: unknown) => void ({ socket } = message as { socket: Net.Socket })
  subscribe(newSockets, onSocket)
  const connected = client.connect()
  unsubscribe(newSockets, onSocket)
  return connected.then(() => {
    // The client leaves the timer of `connectTimeout` running, and Node renews it at each read and write.
    socket?.setTimeout(0)
    // Unless a listener asks for more data, Node does so in a tick, and the response waits for that.
    socket?.on("data", () => socket?.read(0))
  })
}

export const headOf = (args: ReadonlyArray<string>): Head => {
  const encoded = args.map((arg) => `$${Buffer.byteLength(arg)}\r\n${arg}\r\n`)
  return { args, bytes: new TextEncoder().encode(`*${args.length + 1}\r\n${encoded.join("")}$`) }
}

const lineEnd = "\r\n"

const encode = (head: Uint8Array, last: Buffer): Buffer => {
  const length = last.length + lineEnd
  const bytes = Buffer.allocUnsafe(head.length + length.length + last.length + lineEnd.length)
  bytes.set(head)
  writeLatin1(bytes, head.length, length)
  bytes.set(last, head.length + length.length)
  writeLatin1(bytes, bytes.length - lineEnd.length, lineEnd)
  return bytes
}

/** Like `sendCommand` of a client that is ready, but writes at once. Returns `undefined` if it has sent nothing. */
export type SendAtOnce = (command: Prepared, options?: object) => Promise<unknown> | undefined

export const sendingAtOnce = (client: object & Internals, socket: Socket | undefined): SendAtOnce => {
  const queue = client._getQueue?.()
  const isKnown = queue?.isWaitingToWrite && queue.addCommand !== undefined && queue.commandsToWrite !== undefined
  // A queue with a limit could refuse a command that is on its way already.
  if (!isKnown || socket?.write === undefined || client.options?.commandsQueueMaxLength) return () => undefined
  return ({ head, last }, options) => {
    // Responses are matched by their order, so no command may pass one that waits.
    if (queue.isWaitingToWrite()) return undefined
    socket.write([[encode(head.bytes, last)]])
    // While the server works, an empty command takes the place of this one in the queue.
    const response = queue.addCommand([], options)
    queue.commandsToWrite().next()
    return response
  }
}
