/**
 * Which of the latest commits of this process wrote each key last. So an attempt that is thousands of commits behind
 * need not compare all of them with what it has read.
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
  /** All commits up to this position are here. */
  private position = -1
  /** Position of the newest commit that deletes a range or takes. Its keys are not known. */
  private deletedRangeAt = -1

  /** Adds those of the latest commits that are new, in order. */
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

  /** Adds the keys that a commit has appended. They are known once it has taken effect. */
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
   * Whether a commit after `position` that is not in the store at `version` has written a known key of [start, end).
   * `undefined` if that can't be told, or not by looking at `max` keys.
   */
  hasWritten(start: Key, end: Key, version: Version, position: number, max: number): boolean | undefined {
    if (this.deletedRangeAt > position) return undefined
    let found: boolean | undefined = false
    let left = max
    this.byKey.forEach(start, end, ({ pending }) => {
      const isStored = pending.status === "committed" && pending.version <= version
      // Behind a commit without effect, there may be one with an effect.
      if (pending.position > position && !isStored) found = pending.status === "failed" ? undefined : true
      else if (--left < 0) found = undefined
      return found === false
    })
    return found
  }
}
