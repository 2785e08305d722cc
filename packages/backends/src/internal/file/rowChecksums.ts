/** The CRC-32 checksum of a row of a file store's log. Pure. */
import { crc32 } from "node:zlib"
import type { LogRow } from "./Database.ts"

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
