/**
 * Bounds the memory for responses that a client does not read, because it is slow, paused or hostile. Beyond
 * `maxUnreadBytes`, the server takes no more calls from the connection, and those that it has taken wait before they run.
 */
import type { Duplex } from "node:stream"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import * as Socket from "effect/socket/Socket"

/** Bytes of responses that may wait for one client, besides the last response. */
const maxUnreadBytes = 16 * 1024 * 1024

/** Returns an effect that waits while too many responses wait for a client, or `undefined` if there is room now. */
type UntilRead = () => Effect.Effect<void> | undefined

export const UntilRead = Context.Reference<UntilRead>("@weft/server/UntilRead", { defaultValue: () => () => undefined })

export const untilReadOf = (socket: Duplex): UntilRead => {
  const hasRoom = () => socket.writableLength <= maxUnreadBytes || socket.destroyed
  const changed = Latch.makeUnsafe()
  const report = () => void changed.openUnsafe()
  // Each response that waits has listeners of its own.
  socket.setMaxListeners(0).on("drain", report).on("close", report)
  const wait: Effect.Effect<void> = Effect.suspend(() => {
    if (hasRoom()) return Effect.void
    changed.closeUnsafe()
    return Effect.andThen(changed.await, wait)
  })
  return () => (hasRoom() ? undefined : wait)
}

/** Returns the same connection. It gives the next calls only after `untilRead`. */
export const readingAfter = (socket: Socket.Socket, untilRead: UntilRead): Socket.Socket =>
  Socket.make({
    reader: Effect.map(socket.reader, (reader) => ({
      ...reader,
      pull: Effect.suspend(() => Effect.andThen(untilRead() ?? Effect.void, reader.pull))
    })),
    writer: socket.writer
  })

/**
 * Runs a call when its client has room for a response, and keeps the result back until it has room again. Many calls may
 * have begun before the first response was written. So the result of a read is not kept: the read runs again.
 */
export const answerWhenRead = <A, E, R>(call: Effect.Effect<A, E, R>, isRead: boolean): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const untilRead = fiber.getRef(UntilRead)
    const waiting = untilRead()
    if (waiting !== undefined) return Effect.andThen(waiting, answerWhenRead(call, isRead))
    return Effect.flatMap(call, (result) => {
      const waiting = untilRead()
      if (waiting === undefined) return Effect.succeed(result)
      return isRead ? answerWhenRead(call, isRead) : Effect.as(waiting, result)
    })
  })

const whenRead = Effect.flatMap(UntilRead, (untilRead) => untilRead() ?? Effect.void)

/** Begins a stream, and sends each of its parts, when the client has room. */
export const partsWhenRead = <A, E, R>(parts: Stream.Stream<A, E, R>): Stream.Stream<A, E, R> =>
  Stream.unwrap(Effect.as(whenRead, Stream.flattenArray(Stream.tap(Stream.chunks(parts), () => whenRead))))
