/** Makes a socket faster: all messages of one turn of the event loop are sent together. */
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Socket from "effect/socket/Socket"

/** `stream` returns the current connection, if there is one. */
export const batchWrites = (socket: Socket.Socket, stream: () => Duplex | undefined): Socket.Socket => {
  let corked: Duplex | undefined
  const cork = (): void => {
    const current = stream()
    if (current === undefined || current === corked) return
    corked = current
    current.cork()
    process.nextTick(() => {
      corked = undefined
      current.uncork()
    })
  }
  return Socket.make({
    reader: socket.reader,
    writer: Effect.map(socket.writer, ({ write, writeAll }) => ({
      write: (chunk) =>
        Effect.suspend(() => {
          cork()
          return write(chunk)
        }),
      writeAll
    }))
  })
}
