/**
 * An index from each key to the latest commit of this process that wrote it. An attempt may be thousands of local
 * commits behind. Comparing each of these commits with the read set would be slow, so `SpeculativeReads` looks up the
 * attempt's reads here.
 */
import type { Key } from "../../core/keys/Key.ts"
import { OrderedKeys } from "../../core/keys/OrderedKeys.ts"
import type { Version } from "../../core/commits/Version.ts"
import { appendKey } from "../../core/commits/Writes.ts"
import type { PendingCommit } from "./PendingCommit.ts"

interface LastWriter {
  pending: PendingCommit
}

export class LastWriters {
  private readonly byKey = new OrderedKeys<LastWriter>()
  /** The index has all commits up to this position. */
  private position = -1
  /**
   * Position of the newest commit that deletes a range or takes cells. The index lacks the keys that such a commit
   * changes.
   */
  private deletedRangeAt = -1

  /** Indexes those of the `recent` commits that are not indexed yet. */
  addNew(recent: ReadonlyArray<PendingCommit>): void {
    let first = recent.length
    while (first > 0 && recent[first - 1]!.position > this.position) first--
    for (let i = first; i < recent.length; i++) {
      const pending = recent[i]!
      this.position = pending.position
      for (const write of pending.writes) {
        if ("key" in write) this.set(write.key, pending)
        else if (write._tag !== "Append") this.deletedRangeAt = pending.position
      }
      this.committed(pending)
    }
  }

  /**
   * Indexes the keys that a commit has appended. These keys contain the commit's version, so they are known only once
   * the commit has taken effect.
   */
  committed(pending: PendingCommit): void {
    if (pending.status !== "committed" || pending.position > this.position) return
    for (const write of pending.writes)
      if (write._tag === "Append") this.set(appendKey(write, pending.version), pending)
  }

  private set(key: Key, pending: PendingCommit): void {
    const known = this.byKey.get(key)
    if (known === undefined) this.byKey.insert(key, { pending })
    else known.pending = pending
  }

  /**
   * Whether a commit after `position` writes a key of [start, end), and is not yet part of the store at `version`.
   * Appends of pending commits don't count. Returns `undefined` if the index can't tell, or would have to look at more
   * than `max` keys.
   */
  hasWritten(start: Key, end: Key, version: Version, position: number, max: number): boolean | undefined {
    if (this.deletedRangeAt > position) return undefined
    let found: boolean | undefined = false
    let left = max
    this.byKey.forEach(start, end, ({ pending }) => {
      const isStored = pending.settledAt <= version
      // If the last writer has failed, an earlier commit may still write this key. The index has forgotten that commit,
      // so it can't tell.
      if (pending.position > position && !isStored) found = pending.status === "failed" ? undefined : true
      else if (--left < 0) found = undefined
      return found === false
    })
    return found
  }
}
