/**
 * Ends the reads of a connection that has closed before its reader was opened.
 *
 * `NodeSocket.fromDuplex` learns of a close only from the events of the stream, and listens only once its reader is
 * open. That is after the handshake. If the connection closes in between, a read would wait forever.
 */
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Socket from "effect/socket/Socket"

/** The code with which `NodeSocket` reports a connection that has closed with an error. */
const abnormalClosure = 1006

const closed = Effect.failSync(
  () => new Socket.SocketError({ reason: new Socket.SocketCloseError({ code: abnormalClosure }) })
)

/** `stream` returns the current connection, if there is one. */
export const noticeEarlyClose = (socket: Socket.Socket, stream: () => Duplex | undefined): Socket.Socket =>
  Socket.make({
    reader: Effect.map(socket.reader, (reader) => (stream()?.destroyed ? { ...reader, pull: closed } : reader)),
    writer: socket.writer
  })
