/**
 * Bounds the memory for responses that a client does not read, because it is slow, paused or hostile. Beyond
 * `maxUnreadBytes`, the server takes no more calls from the connection, and those that it has taken wait before they run.
 *
 * Calls and streams that are already running hold their results back. Thousands may wake at the same commit, each with
 * its own copy of a value. So beyond `maxUnreadBytes` of such results, the server interrupts further calls as they
 * finish. The client treats that as a lost response: it retries, and gets the stored outcome or the rest of the stream.
 *
 * Errors count as results. They can be just as large: `Unconfirmed` contains a result, and a function declares its own.
 */
import type { Duplex } from "node:stream"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import * as Socket from "effect/socket/Socket"
import { payloadBytes } from "../../protocol/calls/payloadBytes.ts"
import type { Account } from "./Memory.ts"

/** Bytes of responses that may wait for one client, besides the last response. */
export const maxUnreadBytes = 16 * 1024 * 1024

/**
 * Returns an effect that waits until the client has read enough of its responses, or `undefined` if there is no need to
 * wait. `kept` is the result that the waiting call holds in memory, which is counted during the wait.
 */
type UntilRead = (kept?: unknown) => Effect.Effect<void> | undefined

export const UntilRead = Context.Reference<UntilRead>("@weft/server/UntilRead", { defaultValue: () => () => undefined })

/** Returns the `UntilRead` of a socket. Results that wait count in the connection's `account` (`Memory.ts`). */
export const untilReadOf = (socket: Duplex, account?: Account): UntilRead => {
  const hasRoom = () => socket.writableLength <= maxUnreadBytes || socket.destroyed
  const changed = Latch.makeUnsafe()
  const signalChange = () => void changed.openUnsafe()
  // Each waiting response adds its own listeners to the socket, so turn off Node's warning about too many.
  socket.setMaxListeners(0).on("drain", signalChange).on("close", signalChange)
  const wait: Effect.Effect<void> = Effect.suspend(() => {
    if (hasRoom()) return Effect.void
    changed.closeUnsafe()
    return Effect.andThen(changed.await, wait)
  })
  let keptBytes = 0
  const count = (bytes: number): void => {
    keptBytes += bytes
    account?.add(2 * bytes)
  }
  const holdResult = (result: unknown) =>
    Effect.acquireUseRelease(
      Effect.suspend(() => {
        if (keptBytes > maxUnreadBytes) return Effect.interrupt
        const bytes = payloadBytes(result, maxUnreadBytes)
        count(bytes)
        return Effect.succeed(bytes)
      }),
      () => wait,
      (bytes) => Effect.sync(() => count(-bytes))
    )
  return (kept) => (hasRoom() ? undefined : kept === undefined ? wait : holdResult(kept))
}

/** Wraps a connection so that the server reads no further calls from it while there is no room for their responses. */
export const readingAfter = (socket: Socket.Socket, untilRead: UntilRead): Socket.Socket =>
  Socket.make({
    reader: Effect.map(socket.reader, (reader) => ({
      ...reader,
      pull: Effect.suspend(() => Effect.andThen(untilRead() ?? Effect.void, reader.pull))
    })),
    writer: socket.writer
  })

/**
 * Runs a call when there is room for its response. Other calls may fill that room meanwhile. The result of a write is
 * then held back until there is room again. The result of a read is dropped instead, to save memory, and the read runs
 * again later. `onDroppedFailure` is called if a write has failed, and its client gets an interruption instead.
 */
export const respondWhenRead = <A, E, R>(
  call: Effect.Effect<A, E, R>,
  isRead: boolean,
  onDroppedFailure?: () => void
): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const untilRead = fiber.getRef(UntilRead)
    const waiting = untilRead()
    if (waiting !== undefined) return Effect.andThen(waiting, respondWhenRead(call, isRead, onDroppedFailure))
    return Effect.matchCauseEffect(call, {
      onSuccess: (result) => {
        const waiting = untilRead(result)
        if (waiting === undefined) return Effect.succeed(result)
        return isRead ? respondWhenRead(call, isRead) : Effect.as(waiting, result)
      },
      onFailure: (cause) => {
        const waiting = untilRead(Cause.squash(cause))
        if (waiting === undefined) return Effect.failCause(cause)
        if (isRead) return respondWhenRead(call, isRead)
        const held = Effect.onInterrupt(waiting, () => Effect.sync(() => onDroppedFailure?.()))
        return Effect.andThen(held, Effect.failCause(cause))
      }
    })
  })

const whenRead = (chunk?: unknown) => Effect.flatMap(UntilRead, (untilRead) => untilRead(chunk) ?? Effect.void)

const whenFailureRead = (cause: Cause.Cause<unknown>) => whenRead(Cause.squash(cause))

/** Begins a stream, and sends each of its chunks and its error, when the client has room. */
export const chunksWhenRead = <A, E, R>(stream: Stream.Stream<A, E, R>): Stream.Stream<A, E, R> =>
  Stream.unwrap(
    Effect.as(
      whenRead(),
      Stream.flattenArray(Stream.tap(Stream.chunks(Stream.tapCause(stream, whenFailureRead)), whenRead))
    )
  )
