/**
 * Cuts the traffic of a WebSocket into messages, and parses it again, for clients and servers. A WebSocket carries a
 * stream of bytes, as TCP does: first the handshake, then the messages of `effect/rpc`. These are lines of JSON,
 * because the binary format would add 22 kB to a browser bundle.
 */
import * as Layer from "effect/Layer"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import { limitMessages, maxFrameBytes } from "../messageSize.ts"

/**
 * The maximum size of a WebSocket message. It is small, so that a server buffers little for an unauthenticated client.
 */
export const maxChunkBytes = 64 * 1024

/**
 * The maximum size of a message with a part of a response. A browser delivers only whole messages, so on a slow link a
 * longer message would look like a dead connection. A link of 160 kbit/s carries this size within a second, which is
 * how long a client waits by default.
 */
export const maxResponseChunkBytes = 16 * 1024

export function* chunksOf<B extends ArrayBufferLike>(
  bytes: Uint8Array<B>,
  maxBytes = maxChunkBytes
): Generator<Uint8Array<B>> {
  for (let start = 0; start < bytes.length; start += maxBytes) yield bytes.subarray(start, start + maxBytes)
}

/**
 * Collects chunks until a line is complete. Otherwise the parser would search all of a long line again for each chunk.
 */
const inWholeLines = (parser: RpcSerialization.Parser): RpcSerialization.Parser => {
  const decoder = new TextDecoder()
  let pending = ""
  return {
    encode: parser.encode,
    decode: (chunk) => {
      const text = typeof chunk === "string" ? chunk : decoder.decode(chunk, { stream: true })
      pending += text
      if (!text.includes("\n") && pending.length <= maxFrameBytes) return []
      const lines = pending
      pending = ""
      return parser.decode(lines)
    }
  }
}

export const layerJsonLines: Layer.Layer<RpcSerialization.RpcSerialization> = Layer.sync(
  RpcSerialization.RpcSerialization,
  () => {
    const ndjson = RpcSerialization.makeNdjson({ maxBufferSize: maxFrameBytes })
    return limitMessages({ ...ndjson, makeUnsafe: (options) => inWholeLines(ndjson.makeUnsafe(options)) })
  }
)
