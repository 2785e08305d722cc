/** Tells clients whether their server is worth waiting for. They look for another one if it is silent. */
import type * as net from "node:net"
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import { constPing, constPong } from "effect/rpc/RpcMessage"
import * as Socket from "effect/socket/Socket"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import type { ServerState } from "../protocol/handshake.ts"
import { frameOf } from "../protocol/pings.ts"
import { layerSerialization } from "../protocol/StoreRpcs.ts"
import { layerJsonLines } from "../protocol/webSocketFrames.ts"
import type { MessageStream } from "./webSockets.ts"

/**
 * Returns a function for each connection. While the store is late, the connection answers no pings. If it sends other
 * things, such as results from memory, it adds a ping of its own, which tells the client not to count them.
 *
 * Otherwise it answers all bytes that arrive, because a ping may wait behind a long message for minutes. `stream` is the
 * socket, or the WebSocket on it.
 */
export const signsOfLife = Effect.fnUntraced(function* (state: () => ServerState) {
  const pong = Buffer.from(yield* frameOf(constPong, layerSerialization))
  const jsonPong = yield* frameOf(constPong, layerJsonLines)
  const pings = [yield* frameOf(constPing, layerSerialization), yield* frameOf(constPing, layerJsonLines)] as const
  const counted = new Map<net.Socket, { read: number; written: number; readonly stream: Duplex }>()
  const acknowledge = Effect.sync(() => {
    const isLate = state().isLate === true
    for (const [socket, before] of counted) {
      const { stream } = before
      const hasWritten = socket.bytesWritten > before.written
      if (stream.writable && isLate && hasWritten) stream.write(pings[stream === socket ? 0 : 1])
      if (stream.writable && !isLate && !hasWritten && socket.bytesRead > before.read)
        stream.write(stream === socket ? pong : jsonPong)
      before.read = socket.bytesRead
      before.written = socket.bytesWritten
    }
  })
  yield* Effect.forkScoped(Effect.forever(Effect.delay(acknowledge, timeoutsOf(state().failoverMillis).checkMillis)))
  const isWithheld = (chunk: unknown) =>
    (chunk === jsonPong || (chunk instanceof Uint8Array && chunk.length === pong.length && pong.equals(chunk))) &&
    state().isLate === true
  // Each idle page pings about once a second. With many pages, the way through `effect/rpc` would be most of the work.
  const [jsonPing, response] = [Buffer.from(pings[1]), String(jsonPong)]
  const respondAtOnce = (message: Buffer) =>
    jsonPing.equals(message) && state().isLate !== true ? response : undefined
  return (connection: Socket.Socket, socket: net.Socket, stream: MessageStream): Socket.Socket => {
    if (stream !== socket) stream.respondAtOnce = respondAtOnce
    if (!socket.closed) counted.set(socket, { read: socket.bytesRead, written: socket.bytesWritten, stream })
    socket.once("close", () => counted.delete(socket))
    return Socket.make({
      reader: connection.reader,
      writer: Effect.map(connection.writer, ({ write, writeAll }) => ({
        write: (chunk) => (isWithheld(chunk) ? Effect.void : write(chunk)),
        writeAll
      }))
    })
  }
})
