/**
 * Bounds the memory for responses that a client does not read, because it is slow, paused or hostile. Beyond
 * `maxUnreadBytes`, the server takes no more calls from the connection, and finished reads wait before they are encoded.
 */
import type { Duplex } from "node:stream"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import * as Socket from "effect/socket/Socket"

/** Bytes of responses that may wait for one client, besides the last response. */
const maxUnreadBytes = 16 * 1024 * 1024

/** Waits while too many responses wait for the client of this connection. */
export const UntilRead = Context.Reference<Effect.Effect<void>>("@weft/server/UntilRead", {
  defaultValue: () => Effect.void
})

export const untilReadOf = (socket: Duplex): Effect.Effect<void> => {
  const changed = Latch.makeUnsafe()
  const report = () => void changed.openUnsafe()
  // Each response that waits has listeners of its own.
  socket.setMaxListeners(0).on("drain", report).on("close", report)
  const wait: Effect.Effect<void> = Effect.suspend(() => {
    if (socket.writableLength <= maxUnreadBytes || socket.destroyed) return Effect.void
    changed.closeUnsafe()
    return Effect.andThen(changed.await, wait)
  })
  return wait
}

/** Returns the same connection. It gives the next calls only after `untilRead`. */
export const readingAfter = (socket: Socket.Socket, untilRead: Effect.Effect<void>): Socket.Socket =>
  Socket.make({
    reader: Effect.map(socket.reader, (reader) => ({ ...reader, pull: Effect.andThen(untilRead, reader.pull) })),
    writer: socket.writer
  })

/** Keeps the result of a call back until its client has room for it. */
export const answerWhenRead = <A, E, R>(call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.tap(call, () => Effect.flatten(UntilRead))

/** The same for each part of a stream. */
export const partsWhenRead = <A, E, R>(parts: Stream.Stream<A, E, R>): Stream.Stream<A, E, R> =>
  Stream.flattenArray(Stream.tap(Stream.chunks(parts), () => Effect.flatten(UntilRead)))
