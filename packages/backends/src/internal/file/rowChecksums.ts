/** CRC-32 checksums for the rows of a file store: `cellSum` for a stored key, `rowSum` for a row of the log. Pure. */
import { crc32 } from "node:zlib"
import type { Version } from "@weft/domain/core/commits/Version"

const versionBytes = Buffer.alloc(8)
export const cellSum = (key: Buffer, version: Version, value: Uint8Array): number => {
  versionBytes.writeDoubleBE(version)
  return crc32(value, crc32(versionBytes, crc32(key)))
}

/** `flushedTo` is a column of the log: the row up to which the table of cells is up to date. */
export const rowSum = (seq: number, version: Version, flushedTo: number, body: Uint8Array): number => {
  versionBytes.writeDoubleBE(version)
  let sum = crc32(versionBytes, crc32(body))
  versionBytes.writeDoubleBE(seq)
  sum = crc32(versionBytes, sum)
  versionBytes.writeDoubleBE(flushedTo)
  return crc32(versionBytes, sum)
}
