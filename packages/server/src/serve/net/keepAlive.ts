/**
 * Sends each client the heartbeats by which it decides whether to fail over (`client/transport/failover.ts`). A client
 * looks for another server if its server is silent.
 *
 * A healthy server must not seem silent only because it is receiving a long message, so it responds to all bytes that
 * arrive. A server whose store is *late*, that is slow to respond (`store/storeWatch.ts`), wants its clients to fail
 * over to a healthy server. So it stops responding to pings.
 */
import type * as net from "node:net"
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { constPing, constPong } from "effect/rpc/RpcMessage"
import * as Socket from "effect/socket/Socket"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import type { ServerState } from "../../protocol/connection/handshake.ts"
import { frameOf } from "../../protocol/connection/pings.ts"
import { layerJsonLines } from "../../protocol/connection/webSocketFrames.ts"
import { layerSerialization } from "../../protocol/store/StoreRpcs.ts"
import type { MessageStream } from "./webSockets.ts"

/** A connection, and how many bytes it had read and written at the last periodic check. */
interface TrackedConnection {
  readonly socket: net.Socket
  readonly stream: Duplex
  read: number
  written: number
}

/**
 * Returns a function that tells each WebSocket when the server has lost its store, and when the store is back.
 * Otherwise an idle browser client would continue showing its results as current.
 */
const storeOutageNotifier = Effect.fnUntraced(function* (all: ReadonlySet<TrackedConnection>) {
  const lost = yield* frameOf({ ...constPing, hasLostStore: true }, layerJsonLines)
  const back = yield* frameOf({ ...constPing, hasLostStore: false }, layerJsonLines)
  const notified = new Set<TrackedConnection>()
  return ({ hasLostStore = false }: ServerState): void => {
    for (const counted of notified) {
      if (!hasLostStore && counted.stream.writable) counted.stream.write(back)
      if (!hasLostStore || !all.has(counted)) notified.delete(counted)
    }
    for (const counted of hasLostStore ? all : []) {
      if (notified.has(counted) || counted.stream === counted.socket || !counted.stream.writable) continue
      notified.add(counted)
      counted.stream.write(lost)
    }
  }
})

/**
 * Starts a periodic check of all connections, and returns the function that wraps each new connection. The check sleeps
 * while no connection needs it. `onLate` registers a listener that wakes it when the store is late.
 *
 * Normally, the check sends a pong on each connection that has received bytes and sent none. It does not wait for a
 * ping, because that may be stuck behind a long message for minutes.
 *
 * While the store is late, a connection responds to no pings. If it still sends other things, such as results from
 * memory, the server adds a ping of its own. That tells the client not to count these messages as heartbeats.
 *
 * `stream` is the `socket` itself for TCP, or else the WebSocket on top of it.
 */
export const keepAlive = Effect.fnUntraced(function* (
  state: () => ServerState,
  onLate?: (listener: () => void) => void
) {
  const pong = Buffer.from(yield* frameOf(constPong, layerSerialization))
  const jsonPong = yield* frameOf(constPong, layerJsonLines)
  const pings = [yield* frameOf(constPing, layerSerialization), yield* frameOf(constPing, layerJsonLines)] as const
  const all = new Set<TrackedConnection>()
  /**
   * The connections that the next check looks at: all but the WebSockets on which nothing has arrived. Checking 1,000
   * idle browser clients would take 10 ms of each second.
   */
  const watched = new Set<TrackedConnection>()
  const needsCheck = Latch.makeUnsafe()
  onLate?.(() => all.size > 0 && needsCheck.openUnsafe())
  const notify = yield* storeOutageNotifier(all)
  const checkConnections = Effect.sync(() => {
    notify(state())
    const isLate = state().isLate === true
    if (isLate) for (const counted of all) watched.add(counted)
    for (const before of watched) {
      const { socket, stream } = before
      if (stream !== socket && !isLate) watched.delete(before)
      const hasWritten = socket.bytesWritten > before.written
      if (stream.writable && isLate && hasWritten) stream.write(pings[stream === socket ? 0 : 1])
      if (stream.writable && !isLate && !hasWritten && socket.bytesRead > before.read)
        stream.write(stream === socket ? pong : jsonPong)
      before.read = socket.bytesRead
      before.written = socket.bytesWritten
    }
    if (watched.size === 0) needsCheck.closeUnsafe()
  })
  const check = Effect.delay(checkConnections, timeoutsOf(state().failoverMillis).checkMillis)
  yield* Effect.forkScoped(Effect.forever(needsCheck.whenOpen(check)))
  const isWithheld = (chunk: unknown) =>
    (chunk === jsonPong || (chunk instanceof Uint8Array && chunk.length === pong.length && pong.equals(chunk))) &&
    state().isLate === true
  // Responds to the pings of browser clients directly. Each idle one pings, and with many of them, passing these
  // through `effect/rpc` would be most of the server's work.
  const [jsonPing, response] = [Buffer.from(pings[1]), String(jsonPong)]
  const respondImmediately = (message: Buffer) =>
    jsonPing.equals(message) && state().isLate !== true ? response : undefined
  return (connection: Socket.Socket, socket: net.Socket, stream: MessageStream): Socket.Socket => {
    const counted = { socket, stream, read: socket.bytesRead, written: socket.bytesWritten }
    for (const set of socket.closed ? [] : [all, watched]) set.add(counted)
    needsCheck.openUnsafe()
    socket.once("close", () => {
      all.delete(counted)
      watched.delete(counted)
    })
    if (stream !== socket) {
      stream.respondImmediately = respondImmediately
      socket.prependListener("data", () => {
        if (watched.has(counted) || !all.has(counted)) return
        counted.written = socket.bytesWritten
        watched.add(counted)
        needsCheck.openUnsafe()
      })
    }
    return Socket.make({
      reader: connection.reader,
      writer: Effect.map(connection.writer, ({ write, writeAll }) => ({
        write: (chunk) => (isWithheld(chunk) ? Effect.void : write(chunk)),
        writeAll
      }))
    })
  }
})
