/**
 * A TCP connection between two Raft nodes. It sends and receives frames, which are messages with a length and a
 * checksum (`frames.ts`). It writes all frames of one iteration of the event loop together, and limits how many bytes wait
 * to be sent. Both ends send a keep-alive each second, so each notices a dead connection.
 */
import type { Socket } from "node:net"
import { closeFrame, FrameReader, keepAliveFrame } from "./frames.ts"
import { maxHandshakeBytes } from "./handshake.ts"
import { describeSocketError } from "./security.ts"

const keepAliveMillis = 1000

/** A connection counts as dead if nothing has arrived for more than this many intervals of `keepAliveMillis`. */
const maxSilentIntervals = 3

/** Up to this many bytes, the queued frames are copied into one buffer, which is cheaper than writing many. */
const maxJoinedBytes = 64 * 1024

export interface FrameListener {
  /** An exception closes the connection. */
  readonly frame: (payload: Uint8Array) => void
  /** Called once. `wasWrong`: the other end has broken the protocol. */
  readonly closed: (why: string, wasWrong: boolean) => void
}

export class FrameSocket {
  private readonly socket: Socket
  private readonly reader: FrameReader
  private readonly keepAliveTimer: NodeJS.Timeout
  private queue: Array<Uint8Array> = []
  private queuedBytes = 0
  /** How many intervals of `keepAliveMillis` have passed since something has arrived. */
  private silentIntervals = 0
  /** The handshake is complete. */
  private isHandshakeDone = false
  private isClosing = false
  /** The other end has broken the protocol. This flag and `why` are passed to `listener.closed`. */
  private wasWrong = false
  private why = "the other node closed the connection"

  constructor(socket: Socket, listener: FrameListener) {
    this.socket = socket
    this.reader = new FrameReader(maxHandshakeBytes, (payload) => {
      if (!this.isClosing) listener.frame(payload)
    })
    this.keepAliveTimer = setInterval(() => {
      if (++this.silentIntervals > maxSilentIntervals)
        this.close(`no response for ${maxSilentIntervals * keepAliveMillis} ms`)
      else if (this.isHandshakeDone && !this.isClosing) socket.write(keepAliveFrame)
    }, keepAliveMillis)
    socket.setNoDelay(true)
    socket.setKeepAlive(true, maxSilentIntervals * keepAliveMillis)
    socket.on("data", (chunk: Buffer) => this.read(chunk))
    socket.on("error", (error) => (this.why = describeSocketError(error)))
    socket.on("close", () => {
      clearInterval(this.keepAliveTimer)
      listener.closed(this.why, this.wasWrong)
    })
  }

  private read(chunk: Buffer): void {
    // Before the handshake is complete, arriving bytes don't reset the timer. Otherwise an unauthenticated client could
    // keep a connection open by sending one byte at a time.
    if (this.isHandshakeDone) this.silentIntervals = 0
    try {
      this.reader.push(chunk)
    } catch (error) {
      this.wasWrong = true
      this.close(error instanceof Error ? error.message : String(error))
    }
  }

  /** Whether the connection was open, and then nothing has arrived for too long. */
  get isSilent(): boolean {
    return this.isHandshakeDone && this.silentIntervals > maxSilentIntervals
  }

  /** The handshake is complete. Larger frames are allowed now. */
  acceptHandshake(maxFrameBytes: number): void {
    this.isHandshakeDone = true
    this.reader.maxBytes = maxFrameBytes
    this.silentIntervals = 0
  }

  /**
   * Queues a frame until `flush`. `payload` must begin with room for the frame's header, which `closeFrame` fills in.
   * Returns false if more than `maxQueueBytes` would wait. If nothing waits, a frame of any size is accepted.
   */
  send(payload: ReadonlyArray<Uint8Array>, maxQueueBytes = Infinity): boolean {
    const waiting = this.queuedBytes + this.socket.writableLength
    const bytes = closeFrame(payload)
    if (waiting > 0 && waiting + bytes > maxQueueBytes) return false
    if (this.queue.length === 0) this.queue = [...payload]
    else this.queue.push(...payload)
    this.queuedBytes += bytes
    return true
  }

  flush(): void {
    const { queue, socket } = this
    if (queue.length === 0) return
    this.queue = []
    if (queue.length === 1) socket.write(queue[0]!)
    else if (this.queuedBytes <= maxJoinedBytes) socket.write(Buffer.concat(queue))
    else {
      socket.cork()
      for (const chunk of queue) socket.write(chunk)
      socket.uncork()
    }
    this.queuedBytes = 0
  }

  whenClosed(listener: () => void): void {
    this.socket.once("close", listener)
  }

  /** Sends what is queued, then closes the connection. */
  finish(why: string): void {
    this.isClosing = true
    this.why = why
    this.flush()
    this.socket.destroySoon()
  }

  /** Closes the connection immediately. */
  close(why: string): void {
    this.isClosing = true
    this.why = why
    this.socket.destroy()
  }
}
