/**
 * Encodes the entries of a shard, which is a Ceph object with the cells (keys with their values) of one key range. The
 * entries are the cells and a header that says how new they are. Pure.
 *
 * A commit first goes to the store's log, as a numbered *row* (`headCodec.ts`). A *flush* later copies the cells of
 * these rows to the shards.
 */
import type { Entry } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import { keyOf } from "./omapKeys.ts"

/**
 * The state of a shard. Its cells change only when it is flushed or split. While a flush is in progress, some are newer
 * than `flushedTo`, but none is newer than `since`.
 */
export interface ShardHeader {
  /** The shard has the cells of all rows up to this one. */
  readonly flushedTo: number
  /** Only a process that knows the rows up to this one may use the cells. */
  readonly since: number
  /** Number of the cells in the object, and their size with their names, in bytes. */
  readonly cells: number
  readonly bytes: number
  /**
   * Counts the writes to the object. Each write checks that the header is unchanged, to notice other writers. A write
   * may leave all other fields as they are, so this count makes sure that the header changes.
   */
  readonly writes: number
}

const emptyHeader: ShardHeader = { flushedTo: 0, since: 0, cells: 0, bytes: 0, writes: 0 }

export const encodeShardHeader = ({ bytes, cells, flushedTo, since, writes }: ShardHeader): Uint8Array => {
  const entry = Buffer.allocUnsafe(40)
  let at = 0
  for (const number of [flushedTo, since, cells, bytes, writes]) at = entry.writeDoubleBE(number, at)
  return entry
}

/** Decodes the header of a shard. A new shard has none. */
export const decodeShardHeader = (entry: Uint8Array | undefined): ShardHeader => {
  if (entry === undefined || entry.length === 0) return emptyHeader
  const bytes = Buffer.from(entry.buffer, entry.byteOffset, entry.byteLength)
  return {
    flushedTo: bytes.readDoubleBE(0),
    since: bytes.readDoubleBE(8),
    cells: bytes.readDoubleBE(16),
    bytes: bytes.readDoubleBE(24),
    writes: bytes.readDoubleBE(32)
  }
}

const versionBytes = 8

export const encodeCell = ({ value, version }: Entry["cell"]): Uint8Array => {
  const entry = Buffer.allocUnsafe(versionBytes + value.size)
  entry.writeDoubleBE(version)
  entry.set(value.bytes, versionBytes)
  return entry
}

export const decodeCell = ([name, entry]: readonly [string, Uint8Array]): Entry => {
  const version = Buffer.from(entry.buffer, entry.byteOffset, entry.byteLength).readDoubleBE()
  return { key: keyOf(name), cell: { version, value: new Value(entry.subarray(versionBytes)) } }
}
