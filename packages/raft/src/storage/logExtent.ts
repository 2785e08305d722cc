/**
 * Tracks which indexes a Raft log contains, and checks which writes are allowed. All log storages share these rules.
 *
 * Invariants: `first <= last + 1`. `corrupted` is sorted, disjoint, not adjacent, and within `[first, last]`. Once there
 * is a snapshot, `snapshot <= last`, so the log never ends before it.
 *
 * A *work* (`PersistWork`) is one write that the protocol core asks for: a truncation, new entries, and a compaction.
 */
import { maxNameChars } from "../core/membership/Configurations.ts"
import type { CorruptedRange, IndexRange, Index, Install, PersistWork, SnapshotMeta } from "../core/Types.ts"
import type { Stage, StorageLimits } from "../LogStorage.ts"
import type { FailureReason } from "./FailureReason.ts"

/** Removes `[from, to]` from the ranges. Cost: O(ranges). */
export const removeRange = (ranges: ReadonlyArray<IndexRange>, from: Index, to: Index): ReadonlyArray<IndexRange> => {
  if (from > to || ranges.length === 0) return ranges
  return ranges.flatMap((range) => {
    if (range.to < from || range.from > to) return [range]
    const left = range.from < from ? [{ from: range.from, to: from - 1 }] : []
    const right = range.to > to ? [{ from: to + 1, to: range.to }] : []
    return [...left, ...right]
  })
}

/** Adds `[from, to]` to the ranges, and merges adjacent ones. Cost: O(ranges). */
export const addRange = (ranges: ReadonlyArray<IndexRange>, from: Index, to: Index): ReadonlyArray<IndexRange> => {
  if (from > to) return ranges
  const separate = ranges.filter((range) => range.to < from - 1 || range.from > to + 1)
  const touching = ranges.filter((range) => range.to >= from - 1 && range.from <= to + 1)
  const merged = {
    from: Math.min(from, ...touching.map((range) => range.from)),
    to: Math.max(to, ...touching.map((range) => range.to))
  }
  return [...separate, merged].sort((a, b) => a.from - b.from)
}

export const contains = (ranges: ReadonlyArray<IndexRange>, index: Index): boolean =>
  ranges.some(({ from, to }) => from <= index && index <= to)

export interface ExtentFields {
  readonly first: Index
  readonly last: Index
  readonly snapshot: Index
  readonly corrupted: ReadonlyArray<CorruptedRange>
}

export const emptyExtent: ExtentFields = { first: 1, last: 0, snapshot: 0, corrupted: [] }

/** The indexes that a work affects. `runs`: the index ranges of its entries, both ends included, in order. */
export interface AffectedIndexes {
  readonly truncateFrom: Index
  readonly compactTo: Index
  readonly runs: ReadonlyArray<IndexRange>
}

/** Cost: O(entries). */
export const affectedIndexes = ({ compactTo, entries, truncateFrom }: PersistWork): AffectedIndexes => {
  const runs: Array<{ from: Index; to: Index }> = []
  for (const { index } of entries) {
    const run = runs.at(-1)
    if (run !== undefined && run.to + 1 === index) run.to = index
    else runs.push({ from: index, to: index })
  }
  return { truncateFrom, compactTo, runs }
}

/** Checks the rules that do not depend on the log's contents. Cost: O(entries). */
export const workRefusal = (works: ReadonlyArray<PersistWork>, limits: StorageLimits): FailureReason | undefined => {
  for (const { entries, hardState } of works) {
    for (const { data, index, kind } of entries) {
      if (kind === "corrupted") return refuse("placeholders of corrupted entries are not stored", `index ${index}`)
      // A configuration is exempt from the limit. The core bounds its size already, by `maxMembers` and the length of
      // names.
      if (data.length > limits.maxEntryBytes && kind !== "configuration") {
        return { _tag: "TooLarge", limit: "maxEntryBytes", bytes: data.length, maxBytes: limits.maxEntryBytes }
      }
    }
    if ((hardState?.vote?.length ?? 0) > maxNameChars) {
      return refuse(`the name of a node has at most ${maxNameChars} characters`, `${hardState!.vote!.length}`)
    }
  }
  return undefined
}

const refuse = (rule: string, detail: string): FailureReason => ({ _tag: "Refused", rule, detail })

export class LogExtent {
  /** Lowest stored index, or `last + 1` if the log is empty. */
  first: Index
  last: Index
  /** Index of the current snapshot, 0 for none. */
  snapshot: Index
  corrupted: ReadonlyArray<CorruptedRange>

  constructor(fields: ExtentFields) {
    this.first = fields.first
    this.last = fields.last
    this.snapshot = fields.snapshot
    this.corrupted = fields.corrupted
  }

  /** Returns why `work` is not allowed, or `undefined`. Changes nothing. Cost: O(runs). */
  refusal({ compactTo, runs, truncateFrom }: AffectedIndexes): FailureReason | undefined {
    if (truncateFrom > 0 && truncateFrom < this.first) {
      return refuse(
        "a truncation stays above the dropped prefix",
        `from ${truncateFrom}, the log begins at ${this.first}`
      )
    }
    if (truncateFrom > 0 && truncateFrom <= this.snapshot) {
      return refuse(
        "a truncation stays above the snapshot",
        `from ${truncateFrom}, the snapshot covers ${this.snapshot}`
      )
    }
    if (compactTo > this.snapshot) {
      return refuse(
        "only entries that a snapshot covers are dropped",
        `up to ${compactTo}, the snapshot covers ${this.snapshot}`
      )
    }
    let last = truncateFrom > 0 ? Math.min(this.last, truncateFrom - 1) : this.last
    for (const [at, { from, to }] of runs.entries()) {
      if (at > 0 && from !== runs[at - 1]!.to + 1) {
        return refuse("the indexes of a write are contiguous", `${from} follows ${runs[at - 1]!.to}`)
      }
      const known = Math.min(to, last)
      if (
        from > last + 1 ||
        (from <= last && !this.corrupted.some((range) => range.from <= from && known <= range.to))
      ) {
        const note = from <= last ? " and an entry there is intact" : ""
        return refuse(
          "entries continue the log or replace corrupted ones",
          `indexes ${from} to ${to}, the log ends at ${last}${note}`
        )
      }
      last = Math.max(last, to)
    }
    return undefined
  }

  /** Returns why the sequence of `works` is not allowed, or `undefined`. Changes nothing. */
  refusalOfAll(works: ReadonlyArray<AffectedIndexes>): FailureReason | undefined {
    if (works.length === 1) return this.refusal(works[0]!)
    const copy = new LogExtent(this)
    for (const work of works) {
      const refusal = copy.refusal(work)
      if (refusal !== undefined) return refusal
      copy.persist(work)
    }
    return undefined
  }

  /** Updates the extent for a work that has passed `refusal`. */
  persist({ compactTo, runs, truncateFrom }: AffectedIndexes): void {
    if (truncateFrom > 0 && truncateFrom <= this.last) {
      this.corrupted = removeRange(this.corrupted, truncateFrom, this.last)
      this.last = truncateFrom - 1
    }
    for (const { from, to } of runs) {
      this.corrupted = removeRange(this.corrupted, from, to)
      this.last = Math.max(this.last, to)
    }
    if (compactTo >= this.first) this.dropTo(Math.min(compactTo, this.last))
  }

  // Updates the extent for a snapshot that was received from another node.
  install({ keepLog, meta }: Install): void {
    if (keepLog && this.last >= meta.index) this.dropTo(meta.index)
    else {
      this.first = meta.index + 1
      this.last = meta.index
      this.corrupted = []
    }
    this.snapshot = meta.index
  }

  // Updates the extent for a snapshot that this node has made.
  adopt(meta: SnapshotMeta): void {
    this.snapshot = meta.index
  }

  /** Returns why `meta` may not become the current snapshot, or `undefined`. Does not check its chunks. */
  snapshotRefusal(meta: SnapshotMeta, stage: Stage): FailureReason | undefined {
    if (meta.index < this.snapshot) {
      return refuse("a snapshot is not older than the one before", `${meta.index} after ${this.snapshot}`)
    }
    return stage === "made" && meta.index > this.last
      ? refuse("a snapshot made here ends within the log", `${meta.index}, the log ends at ${this.last}`)
      : undefined
  }

  private dropTo(index: Index): void {
    if (index < this.first) return
    this.first = index + 1
    this.corrupted = removeRange(this.corrupted, 0, index)
  }
}

/** The chunks stored so far for a snapshot that is not complete yet. */
export interface StagedSnapshot {
  readonly meta: SnapshotMeta
  /** Number of bytes stored so far, from 0 on without gaps. */
  readonly length: number
}

/** Returns why a chunk does not continue the stored ones, or `undefined`. */
export const chunkRefusal = (
  staged: StagedSnapshot | undefined,
  chunk: { readonly meta: SnapshotMeta; readonly offset: number; readonly data: Uint8Array }
): FailureReason | undefined => {
  const { data, meta, offset } = chunk
  const isSame = staged !== undefined && staged.meta.index === meta.index && staged.meta.term === meta.term
  const length = offset === 0 ? 0 : isSame ? staged.length : 0
  if (offset !== length) {
    const detail = `offset ${offset} of snapshot ${meta.index}, stored ${length}`
    return refuse("a chunk begins where the one before ended", detail)
  }
  return offset + data.length > meta.bytes
    ? refuse("chunks stay within the length of their snapshot", `${offset + data.length} of ${meta.bytes} bytes`)
    : undefined
}

/** Returns an error if the chunk exceeds `maxChunkBytes`. */
export const chunkTooLarge = (data: Uint8Array, { maxChunkBytes }: StorageLimits): FailureReason | undefined =>
  data.length > maxChunkBytes
    ? { _tag: "TooLarge", limit: "maxChunkBytes", bytes: data.length, maxBytes: maxChunkBytes }
    : undefined
