/**
 * Keeps calls and responses within the maximum length of a message, on clients and servers. The other side can't read a
 * longer message. The connection would break, with all its calls, waits and leases, and again each time the call is
 * retried.
 */
import * as Exit from "effect/Exit"
import { hasProperty } from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Rpc from "effect/rpc/Rpc"
import type { RpcSerialization } from "effect/rpc/RpcSerialization"
import type { Cell, Change, CommitRequest, Range, Reply } from "@weft/domain/core/commits/Commit"
import { sizeOf as bytesOfWrite } from "@weft/domain/core/commits/Writes"
import { gapFor } from "@weft/domain/core/machine/MachineReads"
import { limitExceeded } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"

/** Longest message in bytes. A batch of commits is one message. */
export const maxFrameBytes = 128 * 1024 * 1024

/** The maximum size of a cell or a commit without its keys and values: lengths, versions and names. */
const overheadBytes = 512

/** An upper bound of the bytes that a key and its cells take in a message. A character of a key takes one or two. */
export const sizeOf = (key: string, ...cells: ReadonlyArray<Cell | undefined>): number =>
  cells.reduce((sum, cell) => sum + (cell === undefined ? 0 : cell.value.size + 32), 2 * key.length + 8)

/** Bytes of the bounds of ranges. */
export const bytesOfRanges = (ranges: ReadonlyArray<Range>): number =>
  ranges.reduce((sum, { end, start }) => sum + start.length + end.length, 0)

/** Bytes of the keys and values of a request. */
export const bytesOfCommit = ({ ranges, reads, writes }: CommitRequest): number => {
  let bytes = reads.reduce((sum, { key }) => sum + key.length, bytesOfRanges(ranges))
  for (const { entries = [] } of ranges) for (const { key } of entries) bytes += key.length
  return writes.reduce((sum, write) => sum + bytesOfWrite(write), bytes)
}

/** The maximum size of a counter's sum in a message. */
const sumBytes = 18

/**
 * Drops the results of additions (`sums`) and takes (`taken`) from commit replies that would not fit into one message.
 * The client then reads those cells itself.
 */
export const repliesInOneMessage = (replies: ReadonlyArray<Reply>): ReadonlyArray<Reply> => {
  let bytes = 0
  return replies.map((reply) => {
    if (reply._tag !== "Committed") return reply
    bytes += sumBytes * (reply.sums?.length ?? 0)
    for (const moved of reply.taken ?? []) for (const { cell, key } of moved) bytes += sizeOf(key, cell)
    return bytes <= maxFrameBytes / 2 ? reply : { _tag: "Committed", version: reply.version }
  })
}

export const tooLong = (bytes: number): StoreError =>
  limitExceeded(
    `The call or its response would have ${bytes} bytes, more than the ${maxFrameBytes} of one message. It was not sent. Write or take less at a time, or read with a limit`,
    { limit: "maxFrameBytes", max: maxFrameBytes, actual: bytes }
  )

/**
 * Sends changes in several messages if they are too long for one. A commit that is too long by itself becomes a `Gap`,
 * after which a client reads the present cells.
 */
export const splitIntoMessages = <E, R>(changes: Stream.Stream<Change, E, R>): Stream.Stream<Change, E, R> =>
  Stream.flattenArray(Stream.mapArray(Stream.chunks(changes), ([all]) => split(all)))

type Changes = readonly [Change, ...Array<Change>]

const split = ([first, ...rest]: Changes): [Changes, ...Array<Changes>] => {
  let message: [Change, ...Array<Change>] = [gapIfTooLong(first)]
  const messages: [Changes, ...Array<Changes>] = [message]
  let bytes = sizeOfChange(message[0])
  for (const change of rest.map(gapIfTooLong)) {
    const size = sizeOfChange(change)
    bytes += size
    if (bytes <= maxFrameBytes) message.push(change)
    else {
      messages.push((message = [change]))
      bytes = size
    }
  }
  return messages
}

const gapIfTooLong = (change: Change): Change =>
  change._tag === "Commit" && sizeOfChange(change) > maxFrameBytes ? gapFor(change) : change

const sizeOfChange = (change: Change): number =>
  change._tag === "Commit"
    ? change.changes.reduce((sum, { after, before, key }) => sum + sizeOf(key, before, after), overheadBytes)
    : overheadBytes

/**
 * Stand-ins for any call and any stream, used to encode a failure. Its encoding does not depend on the type of the
 * result.
 */
const anyCall = Rpc.make("call", { error: StoreError })
const anyStream = Rpc.make("stream", { success: Schema.Void, error: StoreError, stream: true })

/**
 * Wraps a serialization so that it writes no message that is too long. A response that is too long is replaced by the
 * error `LimitExceeded`. For a request, `encode` throws that error.
 */
export const limitMessages = (serialization: RpcSerialization["Service"]): RpcSerialization["Service"] => {
  const encodeExit = Schema.encodeSync(serialization.codecFor(Rpc.exitSchema(anyCall)))
  const encodeEnd = Schema.encodeSync(serialization.codecFor(Rpc.exitSchema(anyStream)))
  return {
    ...serialization,
    makeUnsafe: (options) => {
      const parser = serialization.makeUnsafe(options)
      /**
       * Streams whose chunk was too long, and was replaced by an error. Their handlers still wait for the client to
       * acknowledge that chunk. So the next `decode` adds an `Interrupt` for each.
       */
      let ended: Array<unknown> = []
      return {
        decode: (data) => {
          const messages = parser.decode(data)
          if (ended.length === 0) return messages
          const interrupts = ended.map((requestId) => ({ _tag: "Interrupt", requestId }))
          ended = []
          return [...interrupts, ...messages]
        },
        encode: (message) => {
          const content = overheadBytes + contentBytes(message)
          const encoded = content <= maxFrameBytes ? parser.encode(message) : undefined
          // `contentBytes` counts only binary content. With JSON, the length is known only after encoding.
          const bytes = typeof encoded === "string" ? encoded.length : content
          if (bytes <= maxFrameBytes) return encoded
          if (!hasProperty(message, "requestId")) throw tooLong(bytes)
          const { requestId } = message
          const isStream = hasProperty(message, "values")
          if (isStream) ended.push(requestId)
          return parser.encode({
            _tag: "Exit",
            requestId,
            exit: (isStream ? encodeEnd : encodeExit)(Exit.fail(tooLong(bytes)))
          })
        }
      }
    }
  }
}

/** Bytes of what a message of `effect/rpc` carries, which is encoded already. */
const contentBytes = (message: unknown): number => {
  if (hasProperty(message, "payload")) return lengthOf(message.payload)
  if (hasProperty(message, "exit")) return lengthOf(message.exit)
  return hasProperty(message, "values") ? lengthOf(message.values) : 0
}

const lengthOf = (encoded: unknown): number => {
  if (encoded instanceof Uint8Array) return encoded.length
  return Array.isArray(encoded) ? encoded.reduce<number>((sum, each) => sum + lengthOf(each), 0) : 0
}
