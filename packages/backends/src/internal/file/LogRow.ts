/** A row of a file store's log, and its CRC-32 checksum. Pure. */
import { crc32 } from "node:zlib"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"

export interface LogRow {
  readonly seq: number
  readonly version: Version
  /** The batch up to which `blocks` has all changes once this row is written: this one, or an earlier one. */
  readonly flushedTo: number
  /** If this batch takes one of several steps of a flush: the key before which it ends. UTF-8 in the file. */
  readonly endOfStep?: Key | undefined
  readonly body: Uint8Array
}

const versionBytes = Buffer.alloc(8)

export const rowSum = ({ body, endOfStep, flushedTo, seq, version }: LogRow): number => {
  versionBytes.writeDoubleBE(version)
  let sum = crc32(versionBytes, crc32(body))
  versionBytes.writeDoubleBE(seq)
  sum = crc32(versionBytes, sum)
  versionBytes.writeDoubleBE(flushedTo)
  sum = crc32(versionBytes, sum)
  return endOfStep === undefined ? sum : crc32(endOfStep, sum)
}
