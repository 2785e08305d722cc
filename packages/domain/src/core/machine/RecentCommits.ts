/**
 * The most recent commits of a store, in a ring buffer. Change streams, checks of ranges and reads at older versions
 * use it.
 *
 * The data is kept in columns, so that a commit of one key allocates no object that lives as long as the ring. The
 * versions are contiguous. `lowWatermark` is the version before the oldest commit kept, so all changes after
 * `lowWatermark` are known. When the store may have lost commits (a new epoch), the ring starts empty.
 *
 * The number of commits is limited, and so are the bytes of their keys and values, before and after each change.
 */
import type { CommitId, CommitRecord, KeyChange, RecentKeys } from "../commits/Commit.ts"
import * as LogAge from "../commits/LogAge.ts"
import { listRecentKeys } from "./KeyLog.ts"
import { cellOf } from "./Cells.ts"
import type { Key } from "../keys/Key.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "../commits/Version.ts"

const minCapacity = 256

/** Default limit of the bytes of keys and values in the kept commits: 64 MiB. */
export const defaultRecentBytes = 64 * 1024 * 1024

/**
 * A commit is *expiring* once it and the later ones fill this share of a log's limit of bytes (`Progress.expiring`).
 */
export const expiringShare = 3 / 4

/** The changes of a commit: for each key in order, the key, the value and version before, and the value after. */
export type Changes = ReadonlyArray<Key | Version | Value | undefined>
export const changeWidth = 4

/** Estimated memory of a key in `Changes` besides its characters, in bytes. */
const listedKeyBytes = 64

/** The maximum number of keys that `changedKeys` lists. */
const maxChangedKeys = 10_000

export class RecentCommits {
  /** Commits kept after a trim. */
  private readonly maxCommits: number
  private readonly recentMillis: number
  /** How many commits the store keeps however old they are. */
  readonly certainCommits: number
  private readonly maxBytes: number
  /** Bytes of the kept commits. */
  bytes = 0
  /** Bytes of all commits so far, including forgotten ones. */
  private totalBytes = 0
  /** For each kept commit, what `totalBytes` was right after it. */
  private cumulativeBytes: Array<number> = []
  private readonly maxCapacity: number
  private capacity = minCapacity
  /** Index of the next commit. */
  private next = 0
  version: Version
  lowWatermark: Version
  private clients: Array<string> = []
  private sequences: Array<number> = []
  private atMillis: Array<number> = []
  /**
   * For a commit of one key: that key. The next columns have its value and version before, and its value after. For a
   * commit of several keys this is `undefined`, and `multiKeyChanges` has them. The columns hold no `Cell`, because
   * that would be one more object that lives as long as the ring.
   */
  private keys: Array<Key | undefined> = []
  private before: Array<Value | undefined> = []
  private beforeVersions: Array<Version> = []
  private after: Array<Value | undefined> = []
  private multiKeyChanges: Array<Changes | undefined> = []
  /**
   * The keys that the kept commits have deleted, in order, and perhaps some older ones. `Machine.changed` needs them to
   * check a range. The versions of the range's present cells show all other changes, but a deleted cell leaves no
   * trace.
   */
  private deletedKeys: Array<Key> = []
  private deletedAt: Array<Version> = []
  private maxDeletions: number

  /** `kept` is the number of commits to keep after a trim. `slack` is how many more may arrive between two trims. */
  constructor(
    version: Version,
    kept: number,
    slack: number,
    maxBytes: number = defaultRecentBytes,
    recentMillis: number = LogAge.unlimited
  ) {
    this.version = version
    this.lowWatermark = version
    this.maxCommits = kept
    this.recentMillis = recentMillis
    this.certainCommits = LogAge.certainCommits({ recentCommits: kept, recentMillis })
    this.maxBytes = maxBytes
    this.maxDeletions = 2 * kept
    let maxCapacity = minCapacity
    while (maxCapacity < kept + slack) maxCapacity *= 2
    this.maxCapacity = maxCapacity
  }

  /** Adds a commit of one key at the next version. */
  pushOne(
    id: CommitId,
    atMillis: number,
    key: Key,
    before: Value | undefined,
    beforeVersion: Version,
    after: Value | undefined
  ): void {
    const i = this.addRow(id, atMillis, key.length + sizeOf(before) + sizeOf(after))
    this.setRow(i, key, before, after, beforeVersion)
    if (after === undefined) this.pushDeletion(key)
  }

  push(id: CommitId, atMillis: number, changes: ReadonlyArray<KeyChange>): void {
    if (changes.length === 1) {
      const { after, before, key } = changes[0]!
      this.pushOne(id, atMillis, key, before?.value, before?.version ?? 0, after?.value)
      return
    }
    const flatChanges: Array<Changes[number]> = new Array(changes.length * changeWidth)
    for (let c = 0, m = 0; c < changes.length; c++) {
      const { after, before, key } = changes[c]!
      flatChanges[m++] = key
      flatChanges[m++] = before?.value
      flatChanges[m++] = before?.version
      flatChanges[m++] = after?.value
    }
    this.pushChanges(id, atMillis, flatChanges)
  }

  /** Like `push`, for several changes. The ring keeps the array. */
  pushChanges(id: CommitId, atMillis: number, flatChanges: Changes): void {
    let bytes = 0
    for (let m = 0; m < flatChanges.length; m += changeWidth) {
      bytes +=
        (flatChanges[m] as Key).length +
        sizeOf(flatChanges[m + 1] as Value | undefined) +
        sizeOf(flatChanges[m + 3] as Value | undefined)
    }
    this.pushMultiKey(id, atMillis, bytes, flatChanges)
    for (let m = 0; m < flatChanges.length; m += changeWidth) {
      if (flatChanges[m + 3] === undefined) this.pushDeletion(flatChanges[m] as Key)
    }
  }

  /**
   * Like `push`, but keeps only the keys of a commit. The method `deleted` does not see the deletions of such a commit.
   */
  pushKeys(id: CommitId, atMillis: number, changes: ReadonlyArray<KeyChange>): void {
    if (changes.length === 1) {
      const { key } = changes[0]!
      return this.setRow(this.addRow(id, atMillis, key.length), key, undefined, undefined)
    }
    const flatChanges: Array<Changes[number]> = new Array(changes.length * changeWidth)
    let bytes = 0
    for (let c = 0; c < changes.length; c++) {
      const { key } = changes[c]!
      flatChanges[c * changeWidth] = key
      bytes += listedKeyBytes + key.length
    }
    this.pushMultiKey(id, atMillis, bytes, flatChanges)
  }

  private pushMultiKey(id: CommitId, atMillis: number, bytes: number, flatChanges: Changes): void {
    const i = this.addRow(id, atMillis, bytes)
    this.setRow(i, undefined, undefined, undefined)
    this.multiKeyChanges[i] = flatChanges
  }

  /** Sets all columns, because `makeRoom` needs them to have the same length. */
  private setRow(
    i: number,
    key: Key | undefined,
    before: Value | undefined,
    after: Value | undefined,
    beforeVersion: Version = 0
  ): void {
    this.keys[i] = key
    this.before[i] = before
    this.beforeVersions[i] = beforeVersion
    this.after[i] = after
    this.multiKeyChanges[i] = undefined
  }

  private pushDeletion(key: Key): void {
    this.deletedKeys.push(key)
    this.deletedAt.push(this.version)
  }

  /** Forgets commits beyond the limits. Call it at the end of a batch. */
  trim(): void {
    while (
      (this.version - this.lowWatermark > this.maxCommits || this.bytes > this.maxBytes) &&
      this.lowWatermark < this.version
    )
      this.forgetOldest()
    if (this.deletedAt.length > this.maxDeletions) this.trimDeletions()
  }

  /** Forgets some commits if they are old (`LogAge.ts`). Call it once after each batch that has added commits. */
  trimByAge(): void {
    const end = this.lowWatermark + LogAge.stepCommits
    if (this.recentMillis === LogAge.unlimited || this.version - end < LogAge.minCommits) return
    const atMillis = this.atMillis[this.indexOf(end + LogAge.marginCommits)]!
    if (!LogAge.isOld(atMillis, this.atMillis[this.indexOf(this.version)]!, this.recentMillis)) return
    while (this.lowWatermark < end) this.forgetOldest()
  }

  /** Forgets the oldest commit. */
  private forgetOldest(): void {
    this.lowWatermark++
    const i = this.indexOf(this.lowWatermark)
    this.bytes = this.totalBytes - this.cumulativeBytes[i]!
    this.setRow(i, undefined, undefined, undefined)
  }

  private trimDeletions(): void {
    const first = this.firstDeletionAfter(this.lowWatermark)
    this.deletedKeys = this.deletedKeys.slice(first)
    this.deletedAt = this.deletedAt.slice(first)
    // The kept commits alone may have more deletions than the old limit. The next trim would then come immediately and
    // free nothing. So it waits until the list has doubled.
    this.maxDeletions = 2 * Math.max(this.maxCommits, this.deletedAt.length)
  }

  private firstDeletionAfter(version: Version): number {
    let low = 0
    let high = this.deletedAt.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.deletedAt[middle]! <= version) low = middle + 1
      else high = middle
    }
    return low
  }

  /** The newest commit that is expiring, if any. Cost: O(log commits). */
  get expiring(): Version | undefined {
    const safeBytes = expiringShare * this.maxBytes
    if (this.bytes <= safeBytes) return undefined
    let [low, high] = [this.lowWatermark + 1, this.version]
    while (low < high) {
      const middle = low + Math.floor((high - low) / 2)
      if (this.totalBytes - this.cumulativeBytes[this.indexOf(middle)]! > safeBytes) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Number of commits after `since`, which must still be remembered. */
  countAfter(since: Version): number {
    return this.version - since
  }

  /**
   * Whether a commit after `since` deleted a key in [start, end). Requires `remembers(since)`. Cost: the deletions
   * since then.
   */
  deleted(start: Key, end: Key, since: Version): boolean {
    for (let i = this.deletedAt.length - 1; i >= 0 && this.deletedAt[i]! > since; i--) {
      const key = this.deletedKeys[i]!
      if (start <= key && key < end) return true
    }
    return false
  }

  /** Whether every commit after `since` is kept. */
  remembers(since: Version): boolean {
    return since >= this.lowWatermark && since <= this.version
  }

  /**
   * Whether a commit after `since` changed a key in [start, end). Requires `remembers(since)`. Cost: the commits since
   * then.
   */
  changed(start: Key, end: Key, since: Version): boolean {
    for (let n = this.version - since, i = this.next; n > 0; n--) {
      i = i === 0 ? this.capacity - 1 : i - 1
      const key = this.keys[i]
      if (key !== undefined) {
        if (start <= key && key < end) return true
        continue
      }
      const flatChanges = this.multiKeyChanges[i]!
      for (let m = 0; m < flatChanges.length; m += changeWidth) {
        const changedKey = flatChanges[m] as Key
        if (start <= changedKey && changedKey < end) return true
      }
    }
    return false
  }

  /**
   * Lists the keys that were changed after `since`, sorted. `unknown` if there are too many, or if a commit is not
   * kept.
   */
  changedKeys(since: Version): ReadonlyArray<Key> | "unknown" {
    if (!this.remembers(since)) return "unknown"
    const keys = new Set<Key>()
    for (let version = since + 1; version <= this.version; version++) {
      for (const { key } of this.changes(version)) keys.add(key)
      if (keys.size > maxChangedKeys) return "unknown"
    }
    return [...keys].sort()
  }

  /** The keys of each commit after `from`, up to `to`. None if they are forgotten or too many. */
  recentKeys(from: Version, to: Version): RecentKeys {
    if (!this.remembers(from) || to > this.version) return []
    return listRecentKeys(from, to, (version) => this.keysOf(version))
  }

  /** Returns the commit at a version that is still kept. */
  record(version: Version): CommitRecord {
    const i = this.indexOf(version)
    const id = { client: this.clients[i]!, sequence: this.sequences[i]! }
    return { _tag: "Commit", version, id, atMillis: this.atMillis[i]!, changes: this.changes(version) }
  }

  /** Returns the changes of a commit that is still kept. */
  changes(version: Version): ReadonlyArray<KeyChange> {
    const i = this.indexOf(version)
    const key = this.keys[i]
    if (key !== undefined) {
      const before = cellOf(this.before[i], this.beforeVersions[i]!)
      return [{ key, before, after: cellOf(this.after[i], version) }]
    }
    const flatChanges = this.multiKeyChanges[i]!
    const changes: Array<KeyChange> = []
    for (let m = 0; m < flatChanges.length; m += changeWidth) {
      const before = cellOf(flatChanges[m + 1] as Value | undefined, flatChanges[m + 2] as Version)
      changes.push({
        key: flatChanges[m] as Key,
        before,
        after: cellOf(flatChanges[m + 3] as Value | undefined, version)
      })
    }
    return changes
  }

  /** Like `changes`, but only the keys. */
  keysOf(version: Version): ReadonlyArray<Key> {
    const key = this.keys[this.indexOf(version)]
    return key === undefined ? this.changes(version).map((change) => change.key) : [key]
  }

  private indexOf(version: Version): number {
    const i = this.next - 1 - (this.version - version)
    return i < 0 ? i + this.capacity : i
  }

  private addRow(id: CommitId, atMillis: number, bytes: number): number {
    if (this.version - this.lowWatermark >= this.capacity) this.makeRoom()
    this.bytes += bytes
    const i = this.next
    this.next = i + 1 === this.capacity ? 0 : i + 1
    this.version++
    this.clients[i] = id.client
    this.sequences[i] = id.sequence
    this.atMillis[i] = atMillis
    this.cumulativeBytes[i] = this.totalBytes += bytes
    return i
  }

  /** Makes room for a commit: enlarges the ring up to `maxCapacity`, or drops the oldest commit. */
  private makeRoom(): void {
    if (this.capacity >= this.maxCapacity) {
      this.forgetOldest()
      return
    }
    // The ring is full, so the oldest commit is at `next`. Each column is rotated to begin with that commit, so that
    // the new space follows the newest commit.
    const rotate = <A>(column: Array<A>): Array<A> => column.slice(this.next).concat(column.slice(0, this.next))
    this.clients = rotate(this.clients)
    this.sequences = rotate(this.sequences)
    this.atMillis = rotate(this.atMillis)
    this.cumulativeBytes = rotate(this.cumulativeBytes)
    this.keys = rotate(this.keys)
    this.before = rotate(this.before)
    this.beforeVersions = rotate(this.beforeVersions)
    this.after = rotate(this.after)
    this.multiKeyChanges = rotate(this.multiKeyChanges)
    this.next = this.capacity
    this.capacity *= 2
  }
}

const sizeOf = (value: Value | undefined): number => (value === undefined ? 0 : value.size)
