/** The CRC-32 checksum of a row of a file store's log. Pure. */
import { crc32 } from "node:zlib"
import type { Version } from "@weft/domain/core/commits/Version"

const versionBytes = Buffer.alloc(8)

/** `flushedTo` is a column of the log: the row up to which the table of cells is up to date. */
export const rowSum = (seq: number, version: Version, flushedTo: number, body: Uint8Array): number => {
  versionBytes.writeDoubleBE(version)
  let sum = crc32(versionBytes, crc32(body))
  versionBytes.writeDoubleBE(seq)
  sum = crc32(versionBytes, sum)
  versionBytes.writeDoubleBE(flushedTo)
  return crc32(versionBytes, sum)
}
