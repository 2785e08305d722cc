/**
 * The two TCP connections from a Raft node to one other node: one for short control messages, and one for messages with
 * entries or snapshots. The responses come through the connections that the other node opens. A lost connection is
 * opened again after a backoff, which grows up to `maxBackoffMillis`.
 */
import type { Message } from "../core/Types.ts"
import { encodeMessageChunks } from "../core/encoding/Codec.ts"
import { headBytes } from "./frames.ts"
import type { FrameSocket } from "./FrameSocket.ts"
import type { Purpose } from "./handshake.ts"

const firstBackoffMillis = 50
const maxBackoffMillis = 5000

/**
 * A warning is logged only after this many failed attempts, about 2 s, because the nodes of a cluster do not start at
 * the same moment.
 */
const failuresToReport = 5

export interface ConnectionListener {
  /** The other node has accepted the connection. `runId`: see `Hello.runId`. */
  readonly ready: (runId: number) => void
  readonly closed: (why: string) => void
}

type Connect = (attempt: number, listener: ConnectionListener) => FrameSocket

/** One connection, which is opened again when it is lost. */
class ReconnectingSocket {
  private readonly connect: Connect
  /** `failures`: the failed attempts since the last working connection. Returns false to stop reconnecting. */
  private readonly onLost: (why: string, failures: number, wasSilent: boolean) => boolean
  private socket: FrameSocket | undefined
  private backoff: NodeJS.Timeout | undefined
  private failures = 0
  private ended = false
  /** Identifies the process at the other end. Undefined without a connection. */
  runId: number | undefined

  constructor(connect: Connect, lost: (why: string, failures: number, wasSilent: boolean) => boolean) {
    this.connect = connect
    this.onLost = lost
    this.open()
  }

  private open(): void {
    this.backoff = undefined
    this.socket = this.connect(this.failures, {
      ready: (runId) => void (this.runId = runId),
      closed: (why) => {
        const wasSilent = this.socket?.isSilent === true
        this.failures = this.isReady ? 0 : this.failures + 1
        this.runId = undefined
        this.socket = undefined
        if (this.ended || !this.onLost(why, this.failures, wasSilent)) return
        const longest = Math.min(maxBackoffMillis, firstBackoffMillis * 2 ** this.failures)
        // A random part, so that the nodes do not all connect at the same moment.
        this.backoff = setTimeout(() => this.open(), longest * (0.5 + Math.random() / 2))
      }
    })
  }

  get isReady(): boolean {
    return this.runId !== undefined
  }

  send(payload: ReadonlyArray<Uint8Array>, maxQueueBytes: number): boolean {
    return this.socket?.send(payload, maxQueueBytes) ?? false
  }

  flush(): void {
    this.socket?.flush()
  }

  /** Skips the remaining backoff. Called when the other node is known to be running. */
  reconnectNow(): void {
    this.failures = 0
    if (this.backoff === undefined) return
    clearTimeout(this.backoff)
    this.open()
  }

  end(): void {
    this.ended = true
    clearTimeout(this.backoff)
    const why = "this node has stopped"
    if (this.isReady) this.socket?.finish(why)
    else this.socket?.close(why)
  }
}

/**
 * Whether a message takes the data connection. Messages with entries or snapshots can be long, and the others should
 * not wait behind them. Two short kinds take it anyway. `ForwardReply` then shares a write with the append that has the
 * forwarded command. `Commit` would be useless if it overtook the entries that it commits.
 */
const hasData = ({ _tag }: Message): boolean =>
  _tag === "Append" ||
  _tag === "Forward" ||
  _tag === "ForwardReply" ||
  _tag === "SnapshotChunk" ||
  _tag === "EntriesFound" ||
  _tag === "Commit"

export interface PeerOptions {
  /** At least one. They are tried one after the other. */
  readonly addresses: ReadonlyArray<string>
  readonly maxQueueBytes: number
  readonly connect: (address: string, purpose: Purpose, listener: ConnectionListener) => FrameSocket
  /** Called when the data connection is lost, so messages may have been dropped. */
  readonly unreachable: () => void
  readonly warn: (why: string) => void
}

export class Peer {
  readonly addresses: ReadonlyArray<string>
  private readonly options: PeerOptions
  private readonly control: ReconnectingSocket
  private readonly data: ReconnectingSocket
  /** False once the other node was removed from the cluster. A lost connection to it is then not opened again. */
  isMember = true

  constructor(options: PeerOptions) {
    this.addresses = options.addresses
    this.options = options
    this.control = new ReconnectingSocket(
      (attempt, listener) => options.connect(this.addressFor(attempt), "control", listener),
      (why, failures, wasSilent) => {
        if (this.isMember && (wasSilent || failures === failuresToReport)) options.warn(why)
        return this.isMember
      }
    )
    this.data = new ReconnectingSocket(
      (attempt, listener) => options.connect(this.addressFor(attempt), "data", listener),
      (why, failures, wasSilent) => {
        if (this.isMember && wasSilent) options.warn(why)
        if (failures === 0) options.unreachable()
        return this.isMember
      }
    )
  }

  private addressFor(attempt: number): string {
    return this.addresses[attempt % this.addresses.length]!
  }

  get isConnected(): boolean {
    return this.control.isReady && this.data.isReady
  }

  /** Identifies the process at the address of this node, if there is a connection. */
  get runId(): number | undefined {
    return this.control.runId
  }

  /** Returns false if the message cannot be sent now, because there is no connection or too much is waiting. */
  send(message: Message): boolean {
    // A follower forwards commands as soon as it has heard a heartbeat, perhaps before the leader's data connection to
    // it is ready. A `ForwardReply` that can't be sent is never sent again, so in that case it takes the control
    // connection.
    const isDiverted = message._tag === "ForwardReply" && !this.data.isReady
    const connection = hasData(message) && !isDiverted ? this.data : this.control
    if (!connection.isReady) return false
    return connection.send(encodeMessageChunks(message, headBytes), this.options.maxQueueBytes)
  }

  flush(): void {
    this.control.flush()
    this.data.flush()
  }

  reconnectNow(): void {
    this.control.reconnectNow()
    this.data.reconnectNow()
  }

  end(): void {
    this.control.end()
    this.data.end()
  }
}
