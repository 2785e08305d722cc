/**
 * The data on a `MemoryDisk`, and how the writes of a Raft node change it. It survives a simulated crash. Only
 * `MemoryLogStorage.ts` uses it. A *work* is one atomic write that the Raft core asks for (`PersistWork`).
 */
import type { Entry, HardState, Index, PersistWork, Restored, SnapshotMeta } from "../core/Types.ts"
import type { Stage } from "../LogStorage.ts"
import * as Extents from "./logExtent.ts"

export interface StoredSnapshot {
  readonly meta: SnapshotMeta
  readonly chunks: ReadonlyArray<Uint8Array>
}

/** Everything that survives a crash. Only `entries` is changed in place: `entries[i]` has index `offset + i`. */
export interface Image {
  hardState: HardState
  /** The first and last index of the log, the index of its snapshot, and its corrupted ranges. */
  extent: Extents.ExtentFields
  offset: Index
  entries: Array<Entry>
  /** Index and term of the last entry, if they are known. */
  tail: { readonly index: Index; readonly term: number } | undefined
  snapshot: StoredSnapshot | undefined
  snapshotCorrupted: boolean
  hardStateCorrupted: boolean
  /** Snapshots that are being received or made. */
  staged: { readonly arrived: StoredSnapshot | undefined; readonly made: StoredSnapshot | undefined }
}

export const emptyImage = (): Image => ({
  hardState: { term: 0, vote: undefined, commit: 0, recoverTo: 0 },
  extent: Extents.emptyExtent,
  offset: 1,
  entries: [],
  tail: undefined,
  snapshot: undefined,
  snapshotCorrupted: false,
  hardStateCorrupted: false,
  staged: { arrived: undefined, made: undefined }
})

/** Returns a snapshot's description, and how many of its bytes are stored. */
export const stagedSnapshot = (stored: StoredSnapshot | undefined): Extents.StagedSnapshot | undefined =>
  stored && { meta: stored.meta, length: stored.chunks.reduce((sum, chunk) => sum + chunk.length, 0) }

/** Bytes of the entries and chunks that are still needed. Cost: O(entries). */
export const storedBytes = ({ entries, extent, offset, snapshot, staged }: Image): number => {
  let bytes = 0
  for (const { data } of entries.slice(extent.first - offset)) bytes += data.length
  for (const stored of [snapshot, staged.arrived, staged.made]) bytes += stagedSnapshot(stored)?.length ?? 0
  return bytes
}

/** Returns the entries from `from` to `to`, both included, without the corrupted ones. */
export const readableEntries = (image: Image, from: Index, to: Index): ReadonlyArray<Entry> => {
  const { corrupted } = image.extent
  const entries = image.entries.slice(from - image.offset, to + 1 - image.offset)
  return corrupted.length === 0 ? entries : entries.filter(({ index }) => !Extents.contains(corrupted, index))
}

/** Returns what a node reads when it starts. */
export const restoredFrom = (image: Image): Restored => ({
  hardState: image.hardState,
  snapshot: image.snapshot?.meta,
  snapshotCorrupted: image.snapshotCorrupted,
  entries: readableEntries(image, image.extent.first, image.extent.last),
  corrupted: image.extent.corrupted,
  tail: image.tail
})

/**
 * The fast path for the usual work, which only appends entries after the last one. Returns false, and changes nothing,
 * if the work needs `applyWork`.
 */
export const appendWork = (image: Image, { compactTo, entries, hardState, truncateFrom }: PersistWork): boolean => {
  const { extent, offset } = image
  if (truncateFrom > 0 || compactTo > 0) return false
  let { last } = extent
  for (const { index } of entries) if (index !== ++last) return false
  if (hardState !== undefined) image.hardState = hardState
  for (const entry of entries) image.entries[entry.index - offset] = entry
  const newest = entries.at(-1)
  if (newest !== undefined) image.tail = { index: last, term: newest.term }
  image.extent = { first: extent.first, last, snapshot: extent.snapshot, corrupted: extent.corrupted }
  return true
}

/** Changes the image as one write of a node does. */
export const applyWork = (image: Image, work: PersistWork): void => {
  const extent = new Extents.LogExtent(image.extent)
  if (work.hardState !== undefined) image.hardState = work.hardState
  if (work.truncateFrom > 0 && work.truncateFrom <= extent.last) {
    image.entries.length = work.truncateFrom - image.offset
    const last = image.entries.at(-1)
    const known = last !== undefined && !Extents.contains(extent.corrupted, last.index)
    image.tail = known ? { index: last.index, term: last.term } : undefined
  }
  for (const entry of work.entries) image.entries[entry.index - image.offset] = entry
  extent.persist(Extents.affectedIndexes(work))
  const last = work.entries.at(-1)
  if (last !== undefined && last.index === extent.last) image.tail = { index: last.index, term: last.term }
  image.extent = { first: extent.first, last: extent.last, snapshot: extent.snapshot, corrupted: extent.corrupted }
  dropPrefix(image)
}

/** Frees the dropped prefix once it is half of the array, which costs O(1) per entry on average. */
export const dropPrefix = (image: Image): void => {
  const dropped = image.extent.first - image.offset
  if (dropped > 64 && dropped * 2 > image.entries.length) {
    image.entries = image.entries.slice(dropped)
    image.offset = image.extent.first
  }
  if (image.extent.first > image.extent.last) image.tail = undefined
}

/** Makes the received or newly made snapshot the current one. */
export const installStaged = (image: Image, stage: Stage, meta: SnapshotMeta): void => {
  image.snapshot = { meta, chunks: image.staged[stage]?.chunks ?? [] }
  image.snapshotCorrupted = false
  image.staged = { ...image.staged, [stage]: undefined }
}
