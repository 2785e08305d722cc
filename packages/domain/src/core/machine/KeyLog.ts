/**
 * Remembers which keys the last commits of a store have changed, in a limited amount of memory. A cache keeps such a
 * log to tell whether something that was read at an earlier version is still valid.
 */
import type { Range, RecentKeys } from "../commits/Commit.ts"
import type { Version } from "../commits/Version.ts"
import type { Key } from "../keys/Key.ts"

/**
 * The maximum number of commits and keys in `RecentKeys`. A cache that is further behind is cheaper to drop than to
 * update.
 */
export const maxRecentCommits = 1024
const maxRecentKeys = 8192

/** Estimated memory of a key besides its characters, and of a commit besides its keys, in bytes. */
const overheadBytes = 48

/** Lists the keys of the commits after `from`, up to `to`. Returns none if there are too many. */
export const listRecentKeys = (
  from: Version,
  to: Version,
  keysOf: (version: Version) => ReadonlyArray<Key>
): RecentKeys => {
  if (to - from > maxRecentCommits) return []
  const commits: Array<ReadonlyArray<Key>> = []
  for (let version = from + 1, count = 0; version <= to; version++) {
    const keys = keysOf(version)
    count += keys.length
    if (count > maxRecentKeys) return []
    commits.push(keys)
  }
  return commits
}

const bytesOf = (keys: ReadonlyArray<Key>): number => {
  let bytes = overheadBytes
  for (let i = 0; i < keys.length; i++) bytes += overheadBytes + keys[i]!.length
  return bytes
}

const emptyCommit: ReadonlyArray<Key> = []

const noKeys: ReadonlySet<Key> = new Set()

export class KeyLog {
  /** The version of the last commit. -1 until the log has started. */
  version: Version = -1
  private commits: Array<ReadonlyArray<Key>> = []
  private bytes = 0
  private readonly maxBytes: number

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes
  }

  /** Forgets all commits. The next one follows `version`. */
  restart(version: Version): void {
    this.version = version
    this.commits = []
    this.bytes = 0
  }

  /** Adds the next commit. When the log is full, it drops the older half. */
  push(keys: ReadonlyArray<Key>): void {
    this.version++
    this.commits.push(keys)
    this.bytes += bytesOf(keys)
    if (this.bytes <= this.maxBytes) return
    let forgotten = 0
    while (this.bytes > this.maxBytes / 2) this.bytes -= bytesOf(this.commits[forgotten++]!)
    this.commits = this.commits.slice(forgotten)
  }

  /** Adds commits without keys, up to `version`. */
  skipTo(version: Version): void {
    while (this.version < version) this.push(emptyCommit)
  }

  /** Whether the log has every commit after `since`. */
  remembers(since: Version): boolean {
    return since >= 0 && since >= this.version - this.commits.length && since <= this.version
  }

  /** The keys of each commit after `from`, up to `to`. None if they are forgotten or too many. */
  recentKeys(from: Version, to: Version): RecentKeys {
    return this.remembers(from) && to <= this.version ? listRecentKeys(from, to, (each) => this.keysOf(each)) : []
  }

  /** The same keys as one set. */
  changedKeys(from: Version, to: Version): ReadonlySet<Key> | "unknown" {
    if (from === to) return noKeys
    const commits = this.recentKeys(from, to)
    if (commits.length === 0) return "unknown"
    const changed = new Set<Key>()
    for (const keys of commits) for (const key of keys) changed.add(key)
    return changed
  }

  /** Whether a commit after `since` has a key in a range, or is forgotten. */
  mayHaveChanged({ end, start }: Range, since: Version): boolean {
    if (!this.remembers(since)) return true
    for (let version = since + 1; version <= this.version; version++) {
      const keys = this.keysOf(version)
      for (let i = 0; i < keys.length; i++) if (start <= keys[i]! && keys[i]! < end) return true
    }
    return false
  }

  private keysOf(version: Version): ReadonlyArray<Key> {
    return this.commits[this.commits.length - 1 - (this.version - version)]!
  }
}
