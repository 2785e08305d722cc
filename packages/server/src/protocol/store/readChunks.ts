/**
 * Splits the reply to a large read into chunks, and joins them again. The server reads once, so all chunks have one
 * version. Between them, the connection carries the responses to other calls.
 */
import type { CacheUpdate } from "@weft/domain/unstable"
import type { Cell, Entry, ReadReply } from "@weft/domain/core/commits/Commit"
import { sizeOf } from "../messageSize.ts"

/** The size of a chunk on a fast link, in bytes. A chunk ends after the cell that fills it. */
export const chunkBytes = 4 * 1024 * 1024

/**
 * The maximum number of reads that a client has in flight. With several, a read need not wait for the previous read's
 * round trip.
 */
export const maxReadCalls = 4

/**
 * The name of the streaming variant of an operation that returns a list. It can't collide with an index's operations.
 */
export const inChunks = (operation: string): string => `inChunks:${operation}`

export type ReadResponse = ReadReply & CacheUpdate & { readonly nowMillis: number }

/** The next cells and entries of a response. Only the last chunk has `changed` and `recent`. */
export interface ReadChunk extends ReadResponse {
  /** The index of the range to which the first of `ranges` belongs. */
  readonly firstRange: number
}

export const fitsOneChunk = ({ cells, ranges }: ReadReply, maxBytes: number): boolean => {
  let bytes = 0
  for (const cell of cells) bytes += sizeOf("", cell)
  for (const range of ranges) for (const { cell, key } of range) bytes += sizeOf(key, cell)
  return bytes <= maxBytes
}

/** `maxBytes` returns the size of the next chunk. */
export function* chunksOf(response: ReadResponse, maxBytes: () => number): Generator<ReadChunk> {
  const { nowMillis, version } = response
  const begin = (firstRange: number, ranges: Array<Array<Entry>>) => {
    const cells: Array<Cell | undefined> = []
    return { version, nowMillis, firstRange, cells, ranges }
  }
  let chunk = begin(0, [])
  let bytes = 0
  for (const cell of response.cells) {
    if (bytes >= maxBytes()) {
      yield chunk
      chunk = begin(0, [])
      bytes = 0
    }
    chunk.cells.push(cell)
    bytes += sizeOf("", cell)
  }
  for (const [i, range] of response.ranges.entries()) {
    chunk.ranges.push([])
    for (const entry of range) {
      if (bytes >= maxBytes()) {
        yield chunk
        chunk = begin(i, [[]])
        bytes = 0
      }
      chunk.ranges.at(-1)!.push(entry)
      bytes += sizeOf(entry.key, entry.cell)
    }
  }
  yield { ...response, ...chunk }
}

/** Returns the response whose chunks these are. There is at least one. */
export const joinChunks = (chunks: ReadonlyArray<ReadChunk>): ReadResponse => {
  const parts: Array<Array<ReadonlyArray<Entry>>> = []
  for (const { firstRange, ranges } of chunks) ranges.forEach((part, i) => (parts[firstRange + i] ??= []).push(part))
  return { ...chunks.at(-1)!, cells: chunks.flatMap(({ cells }) => cells), ranges: parts.map((each) => each.flat()) }
}
