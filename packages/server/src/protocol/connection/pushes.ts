/**
 * Sends and receives *pushes*: parts of a stream that the client does not acknowledge. Live queries use them.
 * `effect/rpc` waits for an acknowledgement after each chunk. With 1,000 subscribers of one live query, reading the
 * acknowledgements and passing each frame through the layers of `effect/rpc` took most of the server's time.
 *
 * So on Weft's own WebSockets, a server writes most frames itself, as a `Push`. The other frames go through
 * `effect/rpc`, and their acknowledgements provide backpressure for a slow client.
 */
import type * as RpcClient from "effect/rpc/RpcClient"
import * as Effect from "effect/Effect"
import type { FromServerEncoded, ResponseChunkEncoded } from "effect/rpc/RpcMessage"
import { maxChunkBytes } from "./webSocketFrames.ts"

/** The maximum number of pushes between two acknowledgements. */
export const maxPushes = 64

/**
 * The maximum number of characters in these pushes together. A character takes at most 3 bytes, so a push is always one
 * WebSocket message.
 */
const maxPushedLength = Math.floor(maxChunkBytes / 3)

type RequestId = ResponseChunkEncoded["requestId"]

/**
 * Returns a function that pushes a chunk, which must be JSON. If that returns `false`, the stream must send the chunk
 * itself. `sendNow` returns `false` if the line would have to wait.
 */
export const pusher = (requestId: RequestId, sendNow: (line: string) => boolean) => {
  const start = `{"_tag":"Push","requestId":${JSON.stringify(requestId)},"values":[`
  let [count, length] = [0, 0]
  return (chunk: unknown): boolean => {
    const line = `${start}${JSON.stringify(chunk)}]}\n`
    length += line.length
    if (++count <= maxPushes && length <= maxPushedLength && sendNow(line)) return true
    count = length = 0
    return false
  }
}

type Protocol = RpcClient.Protocol["Service"]

/** Gives each push to the client as an ordinary chunk, and drops its acknowledgement. */
export const receivingPushes = (protocol: Protocol): Protocol => {
  // For each stream, how many acknowledgements the client is about to send for pushes. These are dropped.
  const acksToDrop = new Map<RequestId, number>()
  return {
    ...protocol,
    send: (clientId, request, transferables) => {
      if (request._tag === "Ack" || request._tag === "Interrupt") {
        const count = acksToDrop.get(request.requestId) ?? 0
        if (count > 1 && request._tag === "Ack") acksToDrop.set(request.requestId, count - 1)
        else acksToDrop.delete(request.requestId)
        if (count > 0 && request._tag === "Ack") return Effect.void
      }
      return protocol.send(clientId, request, transferables)
    },
    run: (clientId, receive) =>
      protocol.run(clientId, (message: FromServerEncoded | (Omit<ResponseChunkEncoded, "_tag"> & { _tag: "Push" })) => {
        if (message._tag === "ClientProtocolError" && message.requestIds === undefined) acksToDrop.clear()
        if (message._tag !== "Push") return receive(message)
        acksToDrop.set(message.requestId, (acksToDrop.get(message.requestId) ?? 0) + 1)
        return receive({ ...message, _tag: "Chunk" })
      })
  }
}
