/**
 * Uses the socket and the queue of commands of a client of `@redis/client`, although the package does not expose them.
 * They are used only to save time, and to see the progress of a large response. So a store also works with a version of
 * the package that lacks them.
 *
 * The client's own `sendCommand` is slow in two ways. It writes only in the next iteration of the event loop, so a lone
 * call waits needlessly, and the server can't work on one batch while this process prepares the next. And it encodes
 * the keys of the store anew for each call, and writes each call in three parts. That alone costs about 15,000 machine
 * instructions.
 */
import { subscribe, unsubscribe } from "node:diagnostics_channel"
import type { EventEmitter } from "node:events"
import type * as Net from "node:net"
import { writeLatin1 } from "../../shared/bytes.ts"

export type Args = ReadonlyArray<string | Buffer>

/**
 * The arguments with which many commands begin, such as `EVALSHA`, the hash and the keys. `bytes` is their encoding, up
 * to the position where the length of one last argument follows.
 */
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

/** The diagnostics channel on which Node announces each new socket. It is the only way to get the client's. */
const newSockets = "net.client.socket"

/** Connects a client, and tunes its socket, so that a response costs neither a timer nor an extra tick. */
export const connectAndTune = (client: { connect(): Promise<unknown> }): Promise<unknown> => {
  let socket: Net.Socket | undefined
  const onSocket = (message: unknown) => void ({ socket } = message as { socket: Net.Socket })
  subscribe(newSockets, onSocket)
  const connected = client.connect()
  unsubscribe(newSockets, onSocket)
  return connected.then(() => {
    // The client leaves the timer of `connectTimeout` running, and Node renews it at each read and write.
    socket?.setTimeout(0)
    // After each chunk, Node schedules a tick to ask for more data, and the response would wait for that tick. Asking
    // for more here, by `read(0)`, makes the tick unnecessary.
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

/** Like `sendCommand` of a client that is ready, but writes immediately. Returns `undefined` if it has sent nothing. */
export type SendImmediately = (command: Prepared, options?: object) => Promise<unknown> | undefined

export const makeSendImmediately = (client: object & Internals, socket: Socket | undefined): SendImmediately => {
  const queue = client._getQueue?.()
  const isKnown = queue?.isWaitingToWrite && queue.addCommand !== undefined && queue.commandsToWrite !== undefined
  // `sendImmediately` writes first, and queues afterwards. A queue with a limit could refuse a command that was already
  // sent, so such a client is not used this way.
  if (!isKnown || socket?.write === undefined || client.options?.commandsQueueMaxLength) return () => undefined
  return ({ head, last }, options) => {
    // Responses are matched by their order, so no command may overtake one that waits.
    if (queue.isWaitingToWrite()) return undefined
    socket.write([[encode(head.bytes, last)]])
    // The client matches responses with the commands in its queue. So an empty command is queued in place of this one,
    // and is marked as written without being sent. It then gets the response.
    const response = queue.addCommand([], options)
    queue.commandsToWrite().next()
    return response
  }
}
