/** Tells clients whether their server is worth waiting for. They look for another one if it is silent. */
import type * as net from "node:net"
import * as Effect from "effect/Effect"
import * as Socket from "effect/socket/Socket"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import type { ServerState } from "../protocol/handshake.ts"
import { pingFrames } from "../protocol/pings.ts"

/**
 * Returns a function for each connection. While the store is late, the connection answers no pings. Otherwise it answers
 * all bytes that arrive, because a ping may wait behind a long message for minutes.
 */
export const signsOfLife = Effect.fnUntraced(function* (state: () => ServerState) {
  const { pong } = yield* pingFrames
  const counted = new Map<net.Socket, { read: number; written: number }>()
  const acknowledge = Effect.sync(() => {
    if (state().isLate === true) return
    for (const [socket, before] of counted) {
      if (socket.bytesRead > before.read && socket.bytesWritten === before.written && socket.writable)
        socket.write(pong)
      before.read = socket.bytesRead
      before.written = socket.bytesWritten
    }
  })
  yield* Effect.forkScoped(Effect.forever(Effect.delay(acknowledge, timeoutsOf(state().failoverMillis).checkMillis)))
  const isWithheld = (chunk: unknown) =>
    chunk instanceof Uint8Array && chunk.length === pong.length && state().isLate === true && pong.equals(chunk)
  return (connection: Socket.Socket, socket: net.Socket): Socket.Socket => {
    if (!socket.closed) counted.set(socket, { read: socket.bytesRead, written: socket.bytesWritten })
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
