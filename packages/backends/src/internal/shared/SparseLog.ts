/**
 * Keeps the latest commits of a remote store for the streams of changes of this process, in a limited amount of memory.
 * The process fetches only the commits that its streams want. So the log is *sparse*: every other version reads as a
 * commit without changes. Pure.
 */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"

const maxCommits = 4096
const maxBytes = 16 * 1024 * 1024

/** Estimated memory of a change besides its key and values, in bytes. */
const changeBytes = 64

const bytesOf = ({ changes }: CommitRecord): number =>
  changes.reduce(
    (sum, { after, before, key }) =>
      sum + changeBytes + key.length + (before?.value.size ?? 0) + (after?.value.size ?? 0),
    0
  )

const emptyCommit: CommitRecord = {
  _tag: "Commit",
  version: -1,
  id: { client: "", sequence: 0 },
  atMillis: 0,
  changes: []
}

export class SparseLog {
  /** The log is complete after `start`, up to `version`. */
  version: Version
  /** As in `Progress`. It describes the store's log, not this copy. */
  expiring: Version | undefined = undefined
  /** How many commits the store's log keeps however old they are. */
  readonly certainCommits: number
  private start: Version
  private readonly records = new Map<Version, CommitRecord>()
  private bytes = 0

  constructor(version: Version, certainCommits = Infinity) {
    this.certainCommits = certainCommits
    this.version = version
    this.start = version
  }

  // Whether the log has all commits after `since`.
  remembers(since: Version): boolean {
    return since >= this.start && since <= this.version
  }

  record(version: Version): CommitRecord {
    return this.records.get(version) ?? emptyCommit
  }

  keysOf(version: Version): ReadonlyArray<Key> {
    return this.record(version).changes.map(({ key }) => key)
  }

  /** Moves on to `version`. `records` are in order, and may begin with some that the log has. */
  add(records: ReadonlyArray<CommitRecord>, version: Version): void {
    for (const record of records) {
      if (record.version <= this.version) continue
      this.records.set(record.version, record)
      this.bytes += bytesOf(record)
    }
    this.version = Math.max(this.version, version)
  }

  /** If the log is full, it drops the older half. */
  trim(): void {
    if (this.records.size <= maxCommits && this.bytes <= maxBytes) return
    for (const [version, record] of this.records) {
      if (this.records.size <= maxCommits / 2 && this.bytes <= maxBytes / 2) return
      this.records.delete(version)
      this.bytes -= bytesOf(record)
      this.start = version
    }
  }
}
