/**
 * Shares the event loop fairly: decoding one end user's messages may take only a part of each iteration. Decoding a
 * call, and opening a stream or a live query, happen before any lane of `Workload`. Without this, 60 connections that
 * opened streams delayed another user's response by more than 30 seconds.
 *
 * So each end user has one more lane, its *intake*, and a connection needs a permit of it for each few kilobytes that
 * the server decodes. The lane has no limit of concurrency. It only pauses when it has used up its time.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Socket from "effect/socket/Socket"
import { defaultMaxQueueMillis } from "@weft/domain/internal"
import { Lane, type Permit } from "./Lane.ts"
import type { Account } from "./Memory.ts"

/** Waits for a permit for a connection. Returns the function that releases it. */
export type Intake = Effect.Effect<() => void>

/** The intake of the present connection. Only end users have one. */
export const Intake = Context.Reference<Intake | undefined>("@weft/server/Intake", { defaultValue: () => undefined })

/**
 * Returns the function that makes the intake of a connection from its account (`Memory.ts`). The addresses of a user
 * are served round-robin, and so are the connections of an address.
 */
export const intakes = () => {
  const lanes = new WeakMap<object, Lane>()
  return (account: Account): Intake => {
    const intake: Intake = Effect.withFiber((fiber) => {
      const { owners } = account
      // The connection has ended. What it has sent and the server has not read is lost, as it could be on the network.
      if (owners === undefined) return Effect.interrupt
      const policy = { limitsRunning: false, sheds: false }
      const lane = lanes.get(owners.user) ?? new Lane(policy, defaultMaxQueueMillis, fiber.getRef(Clock.Clock))
      lanes.set(owners.user, lane)
      const connection = owners.address
      const permit: Permit = {
        connection,
        weight: 1,
        isQuiet: false,
        sinceMillis: 0,
        state: "outside",
        resume: undefined
      }
      const leave = () => lane.leave(permit, fiber)
      if (lane.enter(permit)) return Effect.succeed(leave)
      const waited = Effect.onInterrupt(lane.wait(permit, fiber), () => Effect.sync(leave))
      return Effect.flatMap(waited, (isStarted) => (isStarted ? Effect.succeed(leave) : intake))
    })
    return intake
  }
}

/** The bytes for one permit: about 30 small calls. */
const permitBytes = 4096

/**
 * Cuts bytes at line ends into chunks, each of which needs one permit. The parser works only when a line is complete.
 */
function* chunksOf(bytes: Buffer): Generator<Buffer> {
  for (let start = 0; start < bytes.length;) {
    const end = bytes.indexOf("\n", start + permitBytes) + 1 || bytes.length
    yield bytes.subarray(start, end)
    start = end
  }
}

/** Returns the same connection. Each chunk of its bytes needs a permit, which lasts until the next pull. */
export const readingWithPermits = (socket: Socket.Socket, intake: Intake): Socket.Socket =>
  Socket.make({
    reader: Effect.map(socket.reader, (reader) => {
      let chunks: Array<Uint8Array> = []
      let leave = () => {}
      const read = Effect.map(reader.pull, (messages) => {
        // The stream of a WebSocket has no strings.
        chunks = messages.flatMap((message) => [...chunksOf(message as Buffer)])
      })
      const next = Effect.map(intake, (end) => {
        leave = end
        return [chunks.shift()!] as const
      })
      const pull = Effect.suspend(() => {
        leave()
        return chunks.length > 0 ? next : Effect.andThen(read, next)
      })
      return { ...reader, pull }
    }),
    writer: socket.writer
  })
