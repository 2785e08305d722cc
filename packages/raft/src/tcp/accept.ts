/**
 * Accepts a TCP connection from another Raft node, and receives its messages and requests.
 *
 * `TcpTransport` calls `accept` for each new socket. The first frame is the other node's `Hello` (`handshake.ts`). An
 * *impostor* is a process that has the name of a member, but is not the process at that member's address.
 */
import type { Socket } from "node:net"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { decodeMessage } from "../core/encoding/Codec.ts"
import { replyCodec, requestCodec } from "../node/AdminRequest.ts"
import type { NodeId } from "../core/Types.ts"
import type { Endpoint } from "../Transport.ts"
import { BadFrame, withHead } from "./frames.ts"
import { FrameSocket } from "./FrameSocket.ts"
import { decodeHello, encodeWelcome, type Hello, refusalOf } from "./handshake.ts"

/** What `accept` needs of the node that listens. `runId` is a random id that changes with each start of the node. */
export interface Acceptor {
  readonly endpoint: Endpoint
  readonly runId: number
  readonly maxFrameBytes: number
  readonly connections: {
    /** The node has connected, so it is running. */
    readonly handleConnected: (from: NodeId) => void
    /** True if another process responds at the address of that member. */
    readonly isImpostor: (from: NodeId, runId: number) => boolean
    /**
     * Lets this node send its replies to appends back through this connection, which the other node has opened for its
     * data.
     */
    readonly replyThrough: (connection: FrameSocket, hello: Hello) => void
  }
  /** Counts a connection whose handshake is valid, or returns why there is no capacity for it. */
  readonly admit: (socket: Socket) => string | undefined
  readonly reportRefusal: (why: string) => void
  readonly run: (effect: Effect.Effect<void>) => void
}

/** Decodes a message from the connection with the node `from`, and passes it to the endpoint. */
export const deliver = (payload: Uint8Array, from: NodeId, endpoint: Endpoint): void => {
  const message = decodeMessage(payload)
  if (message.from !== from || message.to !== endpoint.id) {
    throw new BadFrame(`a message from "${message.from}" to "${message.to}" on the connection of "${from}"`)
  }
  endpoint.receive(message)
}

/** Serves one connection until it ends. Bytes that do not follow the protocol end only this connection. */
export const accept = (socket: Socket, acceptor: Acceptor): FrameSocket => {
  const { connections, endpoint, runId, maxFrameBytes } = acceptor
  let hello: Hello | undefined
  /** Refuses an impostor. Two processes with one name could both vote, and so elect two leaders. */
  const impostorRefusal = ({ from, runId, purpose }: Hello): string | undefined =>
    purpose !== "request" && connections.isImpostor(from, runId)
      ? `another process has the name "${from}", and the address of that member. Give this node its own name`
      : undefined
  const handleHello = (payload: Uint8Array): void => {
    const received = decodeHello(payload)
    const refusal = refusalOf(received, endpoint) ?? impostorRefusal(received) ?? acceptor.admit(socket)
    connection.send(withHead(encodeWelcome({ runId, refusal })))
    if (refusal !== undefined) return connection.finish(refusal)
    hello = received
    connection.acceptHandshake(maxFrameBytes)
    connection.flush()
    if (received.purpose === "data") connections.replyThrough(connection, received)
    if (received.purpose !== "request") connections.handleConnected(received.from)
  }
  const receive = (payload: Uint8Array, sender: Hello): void => {
    // This is checked again for each message. At the handshake, this node may not have reached the real member yet, and
    // so could not recognize an impostor.
    const refusal = impostorRefusal(sender)
    if (refusal !== undefined) throw new BadFrame(refusal)
    deliver(payload, sender.from, endpoint)
  }
  const respond = (payload: Uint8Array, { identity }: Hello): void => {
    const request = Schema.decodeUnknownSync(requestCodec)(Buffer.from(payload).toString())
    acceptor.run(
      Effect.map(endpoint.answer(request, identity), (reply) => {
        connection.send(withHead(Buffer.from(Schema.encodeSync(replyCodec)(reply))))
        connection.finish("answered")
      })
    )
  }
  const connection: FrameSocket = new FrameSocket(socket, {
    frame: (payload) => {
      if (hello === undefined) handleHello(payload)
      else if (payload.length === 0) return
      else if (hello.purpose === "request") respond(payload, hello)
      else receive(payload, hello)
    },
    closed: (why, wasWrong) => {
      if (hello === undefined || wasWrong) acceptor.reportRefusal(why)
    }
  })
  return connection
}
