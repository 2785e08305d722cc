/**
 * Encodes a batch of commits as one row of a store's log, for the file and Ceph stores: its commits with the cells
 * (keys with their values) before and after, and the outcomes of requests that changed nothing. Pure.
 *
 * Layout: format byte 1, count of commits (u32), commits, count of outcomes (u32), outcomes. `bytes.ts` has the parts.
 *
 * - Commit: version, atMillis, client (u8 length), sequence, resolvedBelow, count of changes (u32), changes.
 * - Change: key, flags (1: before, 2: after, 4: the bytes of after are omitted), before as version (varint), length
 *   (varint) and bytes, after as length (varint) and bytes. The version of `after` is the commit's.
 * - Outcome: client, sequence, resolvedBelow, committed (u8), version.
 *
 * Numbers without a width are float64, which holds every safe integer exactly.
 */
import { Value } from "@weft/domain/core/values/Value"
import type { Cell, CommitRecord, KeyChange } from "@weft/domain/core/commits/Commit"
import type { Delta, OutcomeRecord } from "@weft/domain/core/commits/Apply"
import type { Version } from "@weft/domain/core/commits/Version"
import { asBuffer, ByteReader, ByteWriter } from "./bytes.ts"

export interface LoggedChange extends KeyChange {
  /** The size of the new value, if the row was encoded with `omitNewValues`. `after` is missing then. */
  readonly omittedBytes?: number
}

export interface LoggedCommit extends CommitRecord {
  readonly resolvedBelow: number
  readonly changes: ReadonlyArray<LoggedChange>
}

export interface LoggedDelta extends Pick<Delta, "commits" | "outcomes"> {
  readonly omitNewValues?: boolean
}

export interface Batch {
  readonly commits: ReadonlyArray<LoggedCommit>
  /** The outcomes of requests that took no version number: those that were rejected or changed nothing. */
  readonly outcomes: ReadonlyArray<OutcomeRecord>
}

const formatByte = 1

const Flag = { before: 1, after: 2, omitted: 4 } as const

/** A value may share the memory of its row if the row has at most this many bytes. See `detached`. */
const maxSharedBytes = 1024

export class LogWriter {
  private readonly to = new ByteWriter()

  /**
   * Encodes the changes of a batch. The result is valid until the next call. A store sets `omitNewValues` for a delta
   * whose new values it writes elsewhere, in the same atomic step.
   */
  encode(deltas: ReadonlyArray<LoggedDelta>): Uint8Array {
    const { to } = this
    to.reset()
    to.u8(formatByte)
    let commitCount = 0
    let outcomeCount = 0
    for (const { commits, outcomes } of deltas) {
      commitCount += commits.length
      outcomeCount += outcomes.length - commits.length
    }
    to.u32(commitCount)
    for (const { commits, omitNewValues = false, outcomes } of deltas) {
      let next = 0
      // Each commit has one outcome that took a version number (`tookNumber`), in the same order.
      for (const { resolvedBelow, tookNumber } of outcomes) {
        if (tookNumber) this.commit(commits[next++]!, resolvedBelow, omitNewValues)
      }
    }
    to.u32(outcomeCount)
    for (const { outcomes } of deltas) {
      for (const outcome of outcomes) if (!outcome.tookNumber) this.outcome(outcome)
    }
    return to.written
  }

  private commit({ atMillis, changes, id, version }: CommitRecord, resolvedBelow: number, omit: boolean): void {
    const { to } = this
    to.f64(version)
    to.f64(atMillis)
    this.client(id.client)
    to.f64(id.sequence)
    to.f64(resolvedBelow)
    to.u32(changes.length)
    let previous = ""
    for (const change of changes) {
      to.key(change.key, previous)
      previous = change.key
      this.cells(change, omit)
    }
  }

  private outcome({ committed, id, resolvedBelow, version }: OutcomeRecord): void {
    const { to } = this
    this.client(id.client)
    to.f64(id.sequence)
    to.f64(resolvedBelow)
    to.u8(committed ? 1 : 0)
    to.f64(version)
  }

  private cells({ after, before }: KeyChange, omit: boolean): void {
    const { to } = this
    const afterFlags = omit ? Flag.after | Flag.omitted : Flag.after
    to.u8((before === undefined ? 0 : Flag.before) | (after === undefined ? 0 : afterFlags))
    if (before !== undefined) {
      to.varint(before.version)
      to.varint(before.value.size)
      to.value(before.value)
    }
    if (after === undefined) return
    to.varint(after.value.size)
    if (!omit) to.value(after.value)
  }

  private client(name: string): void {
    this.to.u8(name.length)
    this.to.latin1(name)
  }
}

/**
 * How much of a row to decode: whole cells, cells whose values stay in the row (see `detached`), only keys, or only the
 * outcomes of requests. Each costs less than the one before.
 */
export type DecodeDetail = "cells" | "views" | "keys" | "ids"

/** Decodes a row whose checksum was verified. Throws `RangeError` if the format is unknown. */
export const decodeBatch = (row: Uint8Array, detail: DecodeDetail = "cells"): Batch => {
  const from = new ByteReader(asBuffer(row))
  if (from.u8() !== formatByte) throw new RangeError(`A log row has the unknown format ${row[0]}. Use a newer Weft.`)
  const commits: Array<LoggedCommit> = []
  for (let n = from.u32(); n > 0; n--) {
    const version = from.f64()
    const atMillis = from.f64()
    const id = { client: from.latin1(from.u8()), sequence: from.f64() }
    const resolvedBelow = from.f64()
    const changes: Array<LoggedChange> = []
    for (let m = from.u32(); m > 0; m--) {
      if (detail === "cells") changes.push(detachedChange(readChange(from, version)))
      else if (detail === "views") changes.push(readChange(from, version))
      else {
        if (detail === "keys") changes.push({ key: from.key() })
        else from.skipKey()
        skipCells(from)
      }
    }
    commits.push({ _tag: "Commit", version, atMillis, id, resolvedBelow, changes })
  }
  const outcomes: Array<OutcomeRecord> = []
  for (let n = from.u32(); n > 0; n--) {
    const id = { client: from.latin1(from.u8()), sequence: from.f64() }
    outcomes.push({ id, resolvedBelow: from.f64(), committed: from.u8() === 1, tookNumber: false, version: from.f64() })
  }
  return { commits, outcomes }
}

const readChange = (from: ByteReader, version: Version): LoggedChange => {
  const key = from.key()
  const flags = from.u8()
  const before = flags & Flag.before ? { version: from.varint(), value: readValue(from) } : undefined
  if (flags & Flag.omitted) return { key, before, omittedBytes: from.varint() }
  return { key, before, after: flags & Flag.after ? { version, value: readValue(from) } : undefined }
}

const readValue = (from: ByteReader): Value => new Value(from.view(from.varint()))

/**
 * Returns a cell that is safe to keep for long. A cell that was decoded as `"views"` shares the memory of its row, so a
 * small value would keep a large row alive. Such a value is copied.
 */
export const detached = (cell: Cell): Cell => {
  const { bytes } = cell.value
  const wouldRetainRow = bytes.buffer.byteLength > Math.max(maxSharedBytes, 2 * bytes.length)
  return wouldRetainRow ? { version: cell.version, value: new Value(bytes.slice()) } : cell
}

export const detachedChange = ({ after, before, key, omittedBytes }: LoggedChange): LoggedChange =>
  omittedBytes === undefined
    ? { key, before: before && detached(before), after: after && detached(after) }
    : { key, before: before && detached(before), omittedBytes }

const skipCells = (from: ByteReader): void => {
  const flags = from.u8()
  if (flags & Flag.before) {
    from.varint()
    from.skip(from.varint())
  }
  if (flags & Flag.omitted) from.varint()
  else if (flags & Flag.after) from.skip(from.varint())
}
