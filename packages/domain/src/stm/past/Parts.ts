/**
 * Records for which keys of a snapshot the undo log is complete, and up to which version. Each `HeldVersion` has one
 * `Parts`.
 *
 * A *part* is a range of keys, together with the version up to which the log is complete for them (`knownUpTo`). A scan
 * has a part for each of its ranges. A transaction gets a part for each collection when it first reads there. Its body
 * may read any other collection later, so it also has a *reserve*: a part of all keys. A new part begins at the version
 * that the reserve has reached.
 *
 * A part is *lost* if the log will never get a commit that the part needs. Parts are lost one by one, so a gap in one
 * collection ends only the reads of that collection.
 */
import type { Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { channelOf, collectionOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { allKeys, keysOfCollection } from "../../core/machine/UndoLog.ts"
import type { SnapshotLoss } from "./snapshotErrors.ts"

export interface Part extends Range {
  /** The log has all that the snapshot needs of these keys, from the commits up to this version. */
  knownUpTo: Version
  /** Whether the running stream of changes serves this part. */
  isFollowed: boolean
  loss: SnapshotLoss | undefined
}

export const contains = (outer: Range, inner: Range): boolean => outer.start <= inner.start && inner.end <= outer.end

const overlaps = (a: Range, b: Range): boolean => a.start < b.end && b.start < a.end

const has = (parts: ReadonlyArray<Part>, key: Key): boolean => parts.some(({ end, start }) => start <= key && key < end)

const partOf = ({ end, start }: Range, knownUpTo: Version, loss?: SnapshotLoss): Part => ({
  start,
  end,
  knownUpTo,
  isFollowed: false,
  loss
})

export class Parts {
  /** The parts that are being read, and are not lost. */
  read: ReadonlyArray<Part>
  /** Only a transaction has a reserve. A scan names all its ranges in advance. */
  readonly reserve: Part | undefined
  /** The ranges that are lost. A read that overlaps one of them fails, even if a larger part contains the read. */
  private readonly holes: Array<Part> = []

  constructor(version: Version, ranges: ReadonlyArray<Range> | undefined) {
    this.read = ranges?.map((range) => partOf(range, version)) ?? []
    this.reserve = ranges === undefined ? partOf(allKeys, version) : undefined
  }

  /** The parts that are not lost, with the reserve. */
  get live(): ReadonlyArray<Part> {
    const { read, reserve } = this
    return reserve === undefined || reserve.loss !== undefined ? read : [...read, reserve]
  }

  /** Returns the part that serves a range, which may be lost. If that part is new, calls `onNew` with it first. */
  of(range: Range, onNew: (part: Part) => void): Part {
    const known = this.holes.find((hole) => overlaps(hole, range)) ?? this.read.find((part) => contains(part, range))
    if (known !== undefined) return known
    const { reserve } = this
    if (reserve === undefined) throw new RangeError("A scan has read outside of its ranges")
    if (reserve.loss !== undefined) return reserve
    const part = { ...reserve, ...keysOfCollection(collectionOf(channelOf(range))) }
    this.read = [...this.read, part]
    onNew(part)
    return part
  }

  serves(key: Key): boolean {
    const { holes, read, reserve } = this
    return ((reserve !== undefined && reserve.loss === undefined) || has(read, key)) && !has(holes, key)
  }

  /**
   * Called when the log will never get the commit that follows `version`. Loses each part that still needs that commit.
   */
  loseAfter(version: Version, loss: SnapshotLoss): void {
    for (const part of this.live) if (part.knownUpTo <= version) part.loss = loss
    this.holes.push(...this.read.filter((part) => part.loss !== undefined))
    this.read = this.read.filter((part) => part.loss === undefined)
  }

  /**
   * Called when the log lacks cells of a range. Marks that range as lost. If `after` is given, only the cells of the
   * commit that follows this version are missing, so parts that have come further already are not affected.
   */
  loseRange(range: Range, loss: SnapshotLoss, after: Version = Infinity): void {
    const isHit = this.live.some((part) => overlaps(part, range) && part.knownUpTo <= after)
    if (!isHit || this.holes.some((hole) => contains(hole, range))) return
    this.holes.push(partOf(range, -1, loss))
    for (const part of this.live) if (contains(range, part)) part.loss = loss
    this.read = this.read.filter((part) => part.loss === undefined)
  }
}
