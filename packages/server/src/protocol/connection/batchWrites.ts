/**
 * Coalesces the writes to a socket: all messages of one iteration of the event loop are sent together. While the two
 * sides alternate single messages (ping-pong), coalescing gains nothing, so each message is sent immediately.
 */
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Socket from "effect/socket/Socket"

/** A WebSocket has no `bytesRead`, so ping-pong can't be detected, and its writes are always coalesced. */
type Connection = Duplex & { readonly bytesRead?: number }

/** `stream` returns the current connection, if there is one. */
export const batchWrites = (socket: Socket.Socket, stream: () => Connection | undefined): Socket.Socket => {
  let corked: Duplex | undefined
  let lastBytesRead: number | undefined
  let sentSinceRead = 0
  /**
   * Counts a message, and returns whether the two sides seem to exchange single messages. That is so if this message is
   * the first since bytes have arrived, and only one was sent between the two arrivals before.
   */
  const isPingPong = ({ bytesRead }: Connection): boolean => {
    const sentBefore = sentSinceRead
    sentSinceRead = bytesRead === lastBytesRead ? sentBefore + 1 : 1
    lastBytesRead = bytesRead
    return sentSinceRead === 1 && sentBefore === 1
  }
  const cork = (): void => {
    const current = stream()
    if (current === undefined || isPingPong(current) || current === corked) return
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
