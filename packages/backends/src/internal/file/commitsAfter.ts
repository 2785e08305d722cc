/** Extracts the commits after a version from log rows of a file store, for streams of changes. */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { LogRow } from "./Database.ts"
import { decodeBatch } from "../shared/logCodec.ts"

/**
 * A step of a stream ends after so many log rows, or after the commit with which its values exceed so many bytes. Each
 * subscriber has a whole step in memory.
 */
const maxRows = 64
const maxBytes = 8 * 1024 * 1024

const bytesOf = ({ changes }: CommitRecord): number =>
  changes.reduce((sum, { after, before }) => sum + (before?.value.size ?? 0) + (after?.value.size ?? 0), 0)

/** Returns the next commits after `from` in these log rows, and the version they reach. */
export const commitsAfter = (
  from: Version,
  rows: Iterable<LogRow>
): { readonly records: ReadonlyArray<CommitRecord>; readonly to: Version } => {
  const records: Array<CommitRecord> = []
  let to = from
  let bytes = 0
  let left = maxRows
  for (const row of rows) {
    for (const { resolvedBelow: _, ...record } of decodeBatch(row.body).commits) {
      if (record.version <= from) continue
      records.push(record)
      bytes += bytesOf(record)
      if (bytes > maxBytes) return { records, to: record.version }
    }
    to = Math.max(to, row.version)
    if (--left === 0) break
  }
  return { records, to }
}
