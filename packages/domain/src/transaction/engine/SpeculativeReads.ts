/**
 * Lets transactions read writes of this process that the store has not acknowledged yet. They see the store at
 * `version` plus all pending commits in their order, as if these had taken effect.
 *
 * While only this process commits, its commits get consecutive versions and form one *lineage*. If another process
 * commits in between, or a commit fails, a new lineage begins. Transactions then wait for the commits of the old one
 * instead of reading from them.
 *
 * `rows` caches the ranges that were read, and every write updates it. So a consumer finds the head of a queue where
 * the last one left it, and a range costs no more than the rows it returns.
 */
import type { Cell, Entry, Range, Write } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { prefixEnd, type Key } from "../../core/keys/Key.ts"
import { stampBytes } from "../../core/keys/KeyCodec.ts"
import { KnownRows } from "../../core/machine/KnownRows.ts"
import type { Version } from "../../core/commits/Version.ts"
import { appendKey, rangesOfTake } from "../../core/commits/Writes.ts"
import type { AttemptState } from "./AttemptState.ts"
import { LastWriters } from "./LastWriters.ts"
import { rangeOf, type ReadPoint } from "./reads/Fetched.ts"
import { UnacknowledgedWrites, computeValue, type UnacknowledgedWrite } from "./UnacknowledgedWrites.ts"
import { dependencyOf, type Lineage, type Overwritten, type PendingCommit } from "./PendingCommit.ts"

/**
 * How many writes to remember, and how many bytes of them: 16 MiB. After that, attempts in progress must read again what
 * they have read.
 */
const maxRememberedWrites = 16_384
const maxRememberedBytes = 16 * 1024 * 1024

/** An attempt that is up to so many commits behind is compared with each of them. */
const maxComparedCommits = 32

/** Greater than every key that the codec makes. */
export const lastKey: Key = "\xff"

/** Maximum size of the cached rows, in bytes: 16 MiB. */
const maxRowBytes = 16 * 1024 * 1024

/** What a commit changes: one key, or keys of a range that are not known yet. */
interface Change {
  readonly key: Key | undefined
  readonly start: Key
  readonly end: Key
  /** Whether the commit has taken effect. */
  readonly isStored: boolean
}

export class SpeculativeReads {
  lineage: Lineage = { version: -1, isBroken: false }
  /** The store's version when this lineage began. */
  private startVersion: Version = -1
  /** Position of the newest commit in the order of this engine. */
  position = -1
  readonly unacknowledged = new UnacknowledgedWrites()
  /** The rows of the newest state that were read. */
  readonly rows = new KnownRows(maxRowBytes)
  /** All commits after the position `forgottenUpTo`, in order. */
  private recent: Array<PendingCommit> = []
  private forgottenUpTo = -1
  /** Made for attempts that are many commits behind. */
  private lastWriters: LastWriters | undefined = undefined
  /** Number of writes of the resolved ones, and their size in bytes. */
  private resolvedWriteCount = 0
  private resolvedBytes = 0

  get version(): Version {
    return this.lineage.version
  }

  /** Begins a new lineage. Attempts and commits of the old one can't continue in it. */
  restart(version: Version): void {
    this.lineage = { version, isBroken: false }
    this.startVersion = version
    this.rows.clear()
  }

  /** Whether transactions can read the writes of a pending commit. */
  isReadable(pending: PendingCommit): boolean {
    return pending.lineage === this.lineage
  }

  // Attempts ----------------------------------------------------------------------------------------------------------

  /**
   * Moves an attempt to the newest speculative state. Returns `"impossible"` if the attempt must read the store
   * instead, or a read that was overwritten, if there is one.
   */
  moveToNewest({ journal, snapshot }: AttemptState): "moved" | "impossible" | Overwritten {
    const { lineage, position } = this
    const { version } = lineage
    if (snapshot.state === "empty") {
      if (version < 0) return "impossible"
    } else {
      if (snapshot.state === "speculative" && snapshot.lineage !== lineage) return "impossible"
      if (snapshot.version > version || snapshot.version < this.startVersion) return "impossible"
      if (snapshot.version === version && snapshot.position === position) return "moved"
      if (snapshot.position < this.forgottenUpTo) return "impossible"
      const overwritten = this.findOverwritten(journal, snapshot)
      if (overwritten !== undefined) return overwritten
    }
    snapshot.advance(version, position)
    return "moved"
  }

  /** Returns a read that a local commit has overwritten or will overwrite. The attempt can't commit any more. */
  findOverwritten(journal: Journal, { position, version }: ReadPoint): Overwritten | undefined {
    const lost = journal.entries.find((entry) => entry.read && dependencyOf(entry)?.status === "failed")
    if (lost !== undefined) return { key: lost.key }
    if (this.position - position > maxComparedCommits + journal.entries.length) {
      const found = this.findOverwrittenByKey(journal, version, position)
      if (found !== "unknown") return found
    }
    for (const { end, key, start } of this.changesSince(version, position)) {
      const entry =
        key === undefined
          ? journal.entries.find((each) => each.read && start <= each.key && each.key < end)
          : journal.find(key)
      if (entry?.read === true) return { key: entry.key }
      const range = journal.ranges?.find((read) => start < read.end && read.start < end)
      if (range !== undefined) return range
    }
    return undefined
  }

  /** The same for an attempt that is many commits behind, without comparing it with each of them. */
  private findOverwrittenByKey(
    { entries, ranges = [] }: Journal,
    version: Version,
    position: number
  ): Overwritten | undefined | "unknown" {
    for (const { key, read } of entries) {
      const isOverwritten = read && this.hasWritten(key, `${key}\0`, version, position)
      if (isOverwritten !== false) return isOverwritten === true ? { key } : "unknown"
    }
    for (const range of ranges) {
      const isOverwritten = this.hasWritten(range.start, range.end, version, position)
      if (isOverwritten !== false) return isOverwritten === true ? range : "unknown"
    }
    return undefined
  }

  /**
   * Whether a local commit after `position` that is not in the store at `version` writes in [start, end). `undefined` if
   * finding out means to compare all of them.
   */
  private hasWritten(start: Key, end: Key, version: Version, position: number): boolean | undefined {
    const appends = this.unacknowledged.appendsWithin(start, end, this.version)
    if (appends?.some((pending) => pending.position > position && !pending.isResolved) === true) return true
    this.lastWriters ??= new LastWriters()
    this.lastWriters.addNew(this.recent)
    return this.lastWriters.hasWritten(start, end, version, position, this.position - position)
  }

  /** Returns a position up to which the store has all commits of this process at `version`. */
  positionAt(version: Version): number {
    const last = this.recent.findLast((pending) => pending.status === "committed" && pending.version <= version)
    return last?.position ?? this.forgottenUpTo
  }

  /** Whether a range fetched at `version` may have changed since. */
  mayHaveChanged(range: Range, version: Version, position: number): boolean {
    if (position < this.forgottenUpTo) return true
    const hasChanged =
      this.position - position > maxComparedCommits
        ? this.hasWritten(range.start, range.end, version, position)
        : undefined
    return (
      hasChanged ??
      this.changesSince(version, position).some(({ end, start }) => start < range.end && range.start < end)
    )
  }

  /** Returns the changes by local commits after `position` that are not in the store at `version`. */
  private changesSince(version: Version, position: number): ReadonlyArray<Change> {
    const changes: Array<Change> = []
    for (let i = this.recent.length - 1; i >= 0 && this.recent[i]!.position > position; i--) {
      const { status, version: committedAt, effects } = this.recent[i]!
      const isStored = status === "committed"
      // Commits take effect in order, so all earlier ones are in the store as well.
      if (isStored && committedAt <= version) break
      if (status === "failed") continue
      for (const write of effects) {
        if (write._tag === "DeleteRange") changes.push({ isStored, key: undefined, start: write.start, end: write.end })
        else if (write._tag === "Take")
          for (const range of rangesOfTake(write)) changes.push({ isStored, key: undefined, ...range })
        else if (isStored || write._tag !== "Append") {
          const key = write._tag === "Append" ? appendKey(write, committedAt) : write.key
          changes.push({ isStored, key, start: key, end: `${key}\0` })
        } else {
          // Greater than all keys that the store has.
          const start = write.prefix + stampBytes(this.version + 1, 0)
          changes.push({ isStored, key: undefined, start, end: prefixEnd(write.prefix) })
        }
      }
    }
    return changes
  }

  /** Whether a pending commit writes in [start, end). */
  isWritten(start: Key, end: Key): boolean {
    return (
      this.unacknowledged.writes(start, end) ||
      this.unacknowledged.writesUnknownKeys(start, end, this.version) !== undefined
    )
  }

  // Reading ----------------------------------------------------------------------------------------------------------

  /** Returns a pending commit in a range whose writes can't be read yet. */
  findUnreadable(start: Key, end: Key): PendingCommit | undefined {
    let found: PendingCommit | undefined
    this.unacknowledged.forEach(start, end, (_, { obstacle, pending }) => {
      if (!this.isReadable(pending)) found = pending
      else if (obstacle?.isResolved === false) found = obstacle
      return found === undefined
    })
    return found
  }

  /** Like `addRows`, for one key. */
  addCell(key: Key, cell: Cell | undefined, version: Version, since: number): void {
    this.addRows(rangeOf(key), cell === undefined ? [] : [{ key, cell }], version, since)
  }

  /**
   * Adds all rows of a range, as the store had them at `version`. Ignores them if that is before this lineage, and keeps
   * the parts that are known already. `since` is what `rows.overflows` was when the reader began.
   */
  addRows({ end, start }: Range, found: ReadonlyArray<Entry>, version: Version, since: number): void {
    if (version < this.startVersion) return
    const rows = found.length > 1 && found[0]!.key > found[1]!.key ? found.toReversed() : found
    let next = 0
    for (let part = this.rows.firstUnknownPart({ start, end }); part.start < end;) {
      while (next < rows.length && rows[next]!.key < part.start) next++
      const first = next
      while (next < rows.length && rows[next]!.key < part.end) next++
      this.addUnknownRows(part, rows.slice(first, next), version, since)
      if (part.end >= end) return
      part = this.rows.firstUnknownPart({ start: part.end, end })
    }
  }

  private addUnknownRows(range: Range, rows: ReadonlyArray<Entry>, version: Version, since: number): void {
    this.rows.addRead(range, rows, since)
    for (const { isStored, key } of version < this.version ? this.changesSince(version, this.forgottenUpTo) : []) {
      if (isStored && key !== undefined && key >= range.start && key < range.end) this.rows.forget(key)
    }
    this.unacknowledged.forEach(range.start, range.end, (key, newest) => {
      if (!newest.isKnown && this.rows.has(key)) computeValue(newest, this.rows.get(key)?.cell)
      this.updateRow(key, newest)
      return true
    })
  }

  /** Updates the cached row of a key after a write. */
  private updateRow(key: Key, { cell, isKnown, pending }: UnacknowledgedWrite): void {
    if (!isKnown || !this.isReadable(pending)) this.rows.forget(key)
    else if (cell === undefined) this.rows.delete(key)
    else this.rows.set({ key, cell })
  }

  // Writing ----------------------------------------------------------------------------------------------------------

  /** Called when a commit is queued. */
  add(pending: PendingCommit): void {
    this.unacknowledged.add(pending)
    this.recent.push(pending)
    for (const write of pending.writes) {
      if (!("key" in write) || !this.rows.has(write.key)) continue
      const newest = this.unacknowledged.get(write.key)!
      if (!newest.isKnown) computeValue(newest, this.rows.get(write.key)?.cell)
      this.updateRow(write.key, newest)
    }
  }

  /** Called when a commit took effect, in the order of the batch. */
  committed(pending: PendingCommit, version: Version): void {
    this.unacknowledged.remove(pending)
    this.lastWriters?.committed(pending)
    const { lineage } = this
    if (pending.lineage !== undefined && pending.lineage !== lineage) pending.lineage.isBroken = true
    if (version > lineage.version) {
      if (version !== lineage.version + 1 || !pending.takesVersion || !this.canFollow(pending)) {
        lineage.isBroken = true
        this.restart(version)
      } else {
        lineage.version = version
        for (const write of pending.writes) {
          if (write._tag === "Append")
            this.rows.set({ key: appendKey(write, version), cell: { value: write.value, version } })
        }
        for (const write of movesOf(pending)) {
          if (write._tag === "Set") this.rows.set({ key: write.key, cell: { value: write.value, version } })
          else if (write._tag === "Delete") this.rows.delete(write.key)
        }
      }
    }
    this.rows.trim()
    this.forgetResolved(pending)
  }

  /**
   * Whether the rows can be updated after a commit. Its keys must be known. And no later commit may write a key that it
   * has moved, because the rows already show that write on top of the old cell.
   */
  private canFollow(pending: PendingCommit): boolean {
    return (
      !pending.effects.some(({ _tag }) => _tag === "DeleteRange" || _tag === "Take") &&
      !movesOf(pending).some((write) => "key" in write && this.unacknowledged.get(write.key) !== undefined)
    )
  }

  /** Called when a commit failed. Whatever was read from it is invalid. */
  failed(pending: PendingCommit): void {
    this.unacknowledged.remove(pending)
    if (pending.lineage !== undefined) {
      pending.lineage.isBroken = true
      if (pending.lineage === this.lineage) this.restart(this.version)
    }
    this.forgetResolved(pending)
  }

  /** Forgets the oldest commits once enough writes are resolved. */
  private forgetResolved({ bytes, effects }: PendingCommit): void {
    this.resolvedWriteCount += Math.max(1, effects.length)
    this.resolvedBytes += bytes
    if (this.resolvedWriteCount <= maxRememberedWrites && this.resolvedBytes <= maxRememberedBytes) return
    const open = this.recent.findIndex(({ isResolved }) => !isResolved)
    const resolved = this.recent.splice(0, open < 0 ? this.recent.length : open)
    this.forgottenUpTo = resolved.at(-1)?.position ?? this.forgottenUpTo
    this.lastWriters = undefined
    this.startVersion = this.version
    this.resolvedWriteCount = 0
    this.resolvedBytes = 0
  }
}

/** The deletions and sets that the takes of a commit have made. Takes are the last writes of a commit. */
const movesOf = ({ effects, writes }: PendingCommit): ReadonlyArray<Write> =>
  effects === writes ? noWrites : effects.slice(writes.findIndex(({ _tag }) => _tag === "Take"))

const noWrites: ReadonlyArray<Write> = []
