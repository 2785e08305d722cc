/**
 * Adapts the chunks of a large read to the speed of its client's link. The response to a heartbeat waits behind all
 * that the server has sent before it. On a slow link, one response of a megabyte would cost the client its session.
 *
 * A server sends the next chunk when the client has acknowledged the last one, so it can measure how long that took. On a
 * fast link, this costs one large read two or three more round trips every 10 seconds.
 */
import type * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import { monotonicMillis } from "@weft/domain/internal"
import {
  chunkBytes,
  chunksOf,
  fitsOneChunk,
  type ReadChunk,
  type ReadResponse
} from "../../protocol/store/readChunks.ts"

/** The size while the speed is unknown, in bytes. A link of 256 kbit/s carries it in 2 seconds. */
const minBytes = 64 * 1024

/** How long a chunk should take, in milliseconds. */
const targetMillis = 1000

/** How long a measurement counts, in milliseconds. The link may change. */
const measurementTtlMillis = 10_000

interface ChunkPace {
  /** Returns the size of the next chunk, in bytes. */
  readonly bytes: () => number
  /**
   * Splits a response. Pull each chunk when the previous chunk is acknowledged, because the time between pulls is
   * measured.
   */
  readonly chunksOf: (response: ReadResponse) => Iterable<ReadChunk>
}

/** The pace of the present connection. Only Weft's own listeners measure it. */
export const ChunkPace = Context.Reference<ChunkPace>("@weft/server/ChunkPace", {
  defaultValue: () => ({ bytes: () => chunkBytes, chunksOf: (response) => chunksOf(response, () => chunkBytes) })
})

export const measuredPace = (clock: Clock.Clock): ChunkPace => {
  let [measuredBytes, measuredMillis] = [minBytes, 0]
  const bytes = () => (monotonicMillis(clock) - measuredMillis > measurementTtlMillis ? minBytes : measuredBytes)
  return {
    bytes,
    *chunksOf(response) {
      let size = bytes()
      for (const chunk of chunksOf(response, () => size)) {
        const sentMillis = monotonicMillis(clock)
        yield chunk
        // A short last chunk says nothing of the link.
        if (fitsOneChunk(chunk, size - 1)) continue
        measuredMillis = monotonicMillis(clock)
        const fitting = (size * targetMillis) / Math.max(1, measuredMillis - sentMillis)
        measuredBytes = size = Math.max(minBytes, Math.min(chunkBytes, fitting))
      }
    }
  }
}
