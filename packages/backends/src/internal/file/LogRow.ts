/**
 * Describes a row of a file store's log, the table `batches`, and computes its CRC-32 checksum. A row has the commits
 * of one write transaction. `Database.ts` stores and verifies the rows. Pure.
 */
import { crc32 } from "node:zlib"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"

/**
 * Where a row is in the log. `commits` and `bytesBefore` are running totals. Only their difference between two rows has
 * a meaning.
 */
export interface LogPosition {
  readonly seq: number
  readonly version: Version
  /** The number of commits in this row and in all earlier ones. */
  readonly commits: number
  /** The size of the bodies of all earlier rows, in bytes. */
  readonly bytesBefore: number
}

export interface LogRow extends LogPosition {
  /** The batch up to which `blocks` has all changes once this row is written: this one, or an earlier one. */
  readonly flushedTo: number
  /**
   * A flush writes cells to `blocks` in steps, in the order of their keys. If this batch takes such a step: the key
   * before which the step ends. UTF-8 in the file.
   */
  readonly endOfStep?: Key | undefined
  readonly body: Uint8Array
}

const numbers = Buffer.alloc(40)

export const rowSum = ({ body, commits, endOfStep, flushedTo, bytesBefore, seq, version }: LogRow): number => {
  numbers.writeDoubleBE(seq, 0)
  numbers.writeDoubleBE(version, 8)
  numbers.writeDoubleBE(commits, 16)
  numbers.writeDoubleBE(bytesBefore, 24)
  numbers.writeDoubleBE(flushedTo, 32)
  const sum = crc32(numbers, crc32(body))
  return endOfStep === undefined ? sum : crc32(endOfStep, sum)
}

export const insertLogRow =
  "INSERT INTO batches (seq, version, commits, bytesBefore, flushedTo, endOfStep, sum, body) VALUES (?, ?, ?, ?, ?, ?, ?, ?)"

/** The arguments of `insertLogRow`. */
export const columnsOf = (row: LogRow): ReadonlyArray<number | Uint8Array | null> => {
  const { body, commits, endOfStep, flushedTo, bytesBefore, seq, version } = row
  const step = endOfStep === undefined ? null : Buffer.from(endOfStep)
  return [seq, version, commits, bytesBefore, flushedTo, step, rowSum(row), body]
}
