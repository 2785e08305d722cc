/**
 * The read set and the write set of a batch of commits, so that `GroupCommit.ts` can tell whether two batches may be in
 * flight together. Pure.
 *
 * The store may apply such batches in either order: they may travel on different connections, or one may be sent again.
 * So neither batch may read or write what the other one writes. There are two exceptions, for writes that conflict with
 * nothing and leave the result to the store:
 * - Two additions to one counter may be applied in either order. The sum is the same.
 * - Appends and takes may be reordered, too. No transaction sees their keys before their outcome.
 */
import type { Write } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { stampBytes } from "../../core/keys/KeyCodec.ts"
import type { PendingCommit } from "./PendingCommit.ts"

/**
 * Each range is compared with each key of the other batch, which is slow for many ranges. So a `KeySet` with more
 * ranges than this is treated as if it covered all keys.
 */
const maxRanges = 64

/** The keys of [start, end) that end with `suffix`. */
interface Span {
  readonly start: Key
  readonly end: Key
  readonly suffix: Key
}

class KeySet {
  readonly keys = new Set<Key>()
  private readonly spans: Array<Span> = []

  addRange(start: Key, end: Key, suffix: Key = ""): void {
    const { spans } = this
    if (spans.length > maxRanges) return
    if (!spans.some((span) => span.start === start && span.end === end && span.suffix === suffix))
      spans.push({ start, end, suffix })
  }

  intersects(other: KeySet): boolean {
    if (this.isEmpty || other.isEmpty) return false
    if (this.spans.length > maxRanges || other.spans.length > maxRanges) return true
    for (const key of this.keys) if (other.keys.has(key)) return true
    return (
      this.spans.some((span) => other.hasKeyIn(span) || other.spans.some((each) => overlap(span, each))) ||
      other.spans.some((span) => this.hasKeyIn(span))
    )
  }

  private get isEmpty(): boolean {
    return this.keys.size + this.spans.length === 0
  }

  private hasKeyIn({ end, start, suffix }: Span): boolean {
    for (const key of this.keys) if (start <= key && key < end && key.endsWith(suffix)) return true
    return false
  }
}

const overlap = (a: Span, b: Span): boolean => a.start < b.end && b.start < a.end

export class BatchFootprint {
  private readonly read = new KeySet()
  /** Sets and deletions. */
  private readonly replaced = new KeySet()
  private readonly added = new KeySet()
  /** Where the store chooses the keys: appends and takes. */
  private readonly chosen = new KeySet()

  /** `version` is any version that the store had before the commits were sent. Their appends get later stamps. */
  constructor(commits: ReadonlyArray<Pick<PendingCommit, "reads" | "ranges" | "writes">>, version: Version) {
    const firstStamp = stampBytes(version + 1, 0)
    for (const { ranges, reads, writes } of commits) {
      for (const { key } of reads) this.read.keys.add(key)
      for (const { end, start } of ranges) this.read.addRange(start, end)
      for (const write of writes) this.addWrite(write, firstStamp)
    }
  }

  private addWrite(write: Write, firstStamp: Key): void {
    switch (write._tag) {
      case "Set":
      case "Delete":
        return void this.replaced.keys.add(write.key)
      case "DeleteRange":
        return this.replaced.addRange(write.start, write.end)
      case "Add":
      case "Count":
        return void this.added.keys.add(write.key)
      case "Append":
        return this.chosen.addRange(write.prefix + firstStamp, prefixEnd(write.prefix))
      case "Take":
        this.chosen.addRange(write.from, prefixEnd(write.from))
        if (write.to !== undefined) this.chosen.addRange(write.to, prefixEnd(write.to), write.suffix)
    }
  }

  /** Whether the order of the two batches matters. */
  dependsOn(other: BatchFootprint): boolean {
    return this.replaced.intersects(other.replaced) || this.isChangedBy(other) || other.isChangedBy(this)
  }

  /** Compares sets of different kinds. Each pair of kinds occurs once, so `dependsOn` calls this in both directions. */
  private isChangedBy({ added, chosen, replaced }: BatchFootprint): boolean {
    return (
      this.read.intersects(replaced) ||
      this.read.intersects(added) ||
      this.read.intersects(chosen) ||
      this.replaced.intersects(added) ||
      this.replaced.intersects(chosen) ||
      this.added.intersects(chosen)
    )
  }
}
