/**
 * The TCP connections through which a Raft node sends messages and requests to the other nodes. This is the
 * `Connections` of `TcpTransport`. It keeps a `Peer` for each member, and opens a short connection for each request.
 * Only replies to appends go back through a connection that the other node has opened.
 */
import type { Validity } from "../net/pem.ts"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Message, NodeId } from "../core/Types.ts"
import { type AdminReply, type AdminRequest, replyCodec, requestCodec } from "../node/AdminRequest.ts"
import { Unreachable } from "../RaftError.ts"
import type { Addresses, Connections } from "../Transport.ts"
import { encodeMessageChunks } from "../core/encoding/Codec.ts"
import { deliver } from "./accept.ts"
import { dial, type Dialer } from "./dial.ts"
import type { FrameSocket } from "./FrameSocket.ts"
import { headBytes, withHead } from "./frames.ts"
import type { Hello } from "./handshake.ts"
import { Peer } from "./Peer.ts"

export interface TcpOptions extends Dialer {
  readonly address: string
  readonly maxQueueBytes: number
  readonly warn: (message: string) => void
  readonly discover: NonNullable<Connections["discover"]>
}

export class TcpConnections implements Connections {
  readonly address: string
  readonly discover: TcpOptions["discover"]
  private readonly options: TcpOptions
  private readonly peers = new Map<NodeId, Peer>()
  /**
   * The data connections that other nodes have opened to this one. Their appends arrive there, and the replies go back
   * the same way. TCP can then put its acknowledgement of the append into the packet of the reply, instead of sending a
   * packet of its own.
   */
  private readonly replyConnections = new Map<NodeId, { readonly connection: FrameSocket; readonly runId: number }>()

  constructor(options: TcpOptions) {
    this.address = options.address
    this.discover = options.discover
    this.options = options
  }

  connect(addresses: Addresses): void {
    const { id } = this.options.endpoint
    for (const [peerId, peerAddresses] of Object.entries(addresses)) {
      const known = this.peers.get(peerId)
      // Keep a `Peer` only if it is still a member at the same addresses. The `Peer` of a removed node no longer
      // reconnects, so a node that returns needs a new one.
      if (peerId === id || (known?.isMember === true && known.addresses.join() === peerAddresses.join())) continue
      known?.end()
      this.peers.set(peerId, this.makePeer(peerId, peerAddresses))
    }
    // Connections to removed nodes stay open, because these nodes must still learn that they were removed.
    for (const [peerId, peer] of this.peers) peer.isMember = Object.hasOwn(addresses, peerId)
  }

  private makePeer(to: NodeId, addresses: ReadonlyArray<string>): Peer {
    const { endpoint, maxQueueBytes, warn } = this.options
    return new Peer({
      addresses,
      maxQueueBytes,
      connect: (address, purpose, listener) =>
        dial(
          this.options,
          { address, to, purpose },
          { ...listener, frame: (payload) => deliver(payload, to, endpoint) }
        ),
      unreachable: () => endpoint.unreachable(to),
      warn: (why) => warn(`no connection to node "${to}" at ${addresses.join(" or ")}: ${why}. This node will retry`)
    })
  }

  validities(): ReadonlyArray<Validity> {
    return this.options.security.validities?.() ?? []
  }

  isConnected(peer: NodeId): boolean {
    return this.peers.get(peer)?.isConnected === true
  }

  send(message: Message): boolean {
    const peer = this.peers.get(message.to)
    if (message._tag === "AppendReply") {
      const reply = this.replyConnections.get(message.to)
      // Use that connection only if the member's own process has opened it, and not another one with the same name.
      if (reply !== undefined && reply.runId === peer?.runId)
        return reply.connection.send(encodeMessageChunks(message, headBytes), this.options.maxQueueBytes)
    }
    return peer?.send(message) === true
  }

  flush(): void {
    for (const peer of this.peers.values()) peer.flush()
    for (const { connection } of this.replyConnections.values()) connection.flush()
  }

  replyThrough(connection: FrameSocket, { from, runId }: Hello): void {
    this.replyConnections.set(from, { connection, runId })
    connection.whenClosed(() => {
      if (this.replyConnections.get(from)?.connection === connection) this.replyConnections.delete(from)
    })
  }

  /** Whether a process that has connected as `from` differs from the process at the address of member `from`. */
  isImpostor(from: NodeId, runId: number): boolean {
    const known = this.peers.get(from)?.runId
    return known !== undefined && known !== runId
  }

  /** Connects to `from` without waiting, because it has just connected to this node. */
  handleConnected(from: NodeId): void {
    this.peers.get(from)?.reconnectNow()
  }

  ask(address: string, request: AdminRequest): Effect.Effect<AdminReply, Unreachable> {
    return Effect.callback((resume) => {
      const connection = dial(
        this.options,
        { address, purpose: "request" },
        {
          ready: () => {
            connection.send(withHead(Buffer.from(Schema.encodeSync(requestCodec)(request))))
            connection.flush()
          },
          frame: (payload) => {
            resume(Effect.succeed(Schema.decodeUnknownSync(replyCodec)(Buffer.from(payload).toString())))
            connection.close("answered")
          },
          closed: (detail) => resume(Effect.fail(new Unreachable({ address, detail })))
        }
      )
      return Effect.sync(() => connection.close("the request was cancelled"))
    })
  }

  end(): void {
    for (const peer of this.peers.values()) peer.end()
  }
}
