/**
 * What the attempts of a transaction have used since its last wait for a change. This decides what its priority covers.
 *
 * Within the process, a priority grows with each read. But a priority cell is written before the attempt, so it must
 * list all that the attempt will read. If earlier attempts have not shown that, the cell covers the whole collections
 * in which the last conflict was. A slow body could not afford a cell that is too narrow, because `maxPriorityTime`
 * may allow only one attempt.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { Footprint, maxFootprintKeys } from "../../core/commits/Footprint.ts"
import { type Channel, channelOf, prefixOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { OutdatedRead } from "../kernel/AbortReason.ts"
import type { Attempt } from "../kernel/Attempt.ts"

export class UsedKeys {
  readonly reads = new Footprint()
  /** What the attempts have written or conflicted on. */
  readonly contested = new Footprint()
  /** Whether `reads` includes those of a body that has run to its end. */
  private hasWholeAttempt = false
  /** The first reads that attempts have asked for until then, to compare them with those of that body. */
  private readonly askedEarlier: Array<Key | Range> = []
  /** Whether another attempt has asked for other data. Its reads after that may differ in any collection. */
  private isVarying = false
  /** The collections of the last conflict in which the next attempt may read other keys. */
  private unpredictable: ReadonlyArray<Channel> = []
  /** The collections that a cell has covered. Later cells cover them, too, so that conflicts can't alternate. */
  private readonly widened = new Set<Channel>()

  /** Called before each read, because the read at which a conflict ends the body never joins the read set. */
  willRead(read: Key | Range): void {
    if (this.hasWholeAttempt)
      this.isVarying ||= !(typeof read === "string" ? this.reads.has(read) : this.reads.hasRange(read.start, read.end))
    else if (this.askedEarlier.length < maxFootprintKeys) this.askedEarlier.push(read)
  }

  addAttempt(attempt: Attempt): void {
    this.hasWholeAttempt ||= attempt.hasBodyEnded
    addReads(this.reads, attempt)
    if (this.hasWholeAttempt) for (const read of this.askedEarlier.splice(0)) this.willRead(read)
  }

  /**
   * Like `addAttempt`, for an attempt that has ended in a conflict or a stale read. `hasOneTry` says that the body is too
   * slow for a second attempt with priority, so it can't wait for a conflict to show that its varying reads are contested.
   */
  addConflict(attempt: Attempt, { keys, ranges }: OutdatedRead, hasOneTry = false): void {
    const { contested, reads } = this
    // A body that was cut short would probably have continued like the whole one, unless it has already differed.
    const isKnown = attempt.hasBodyEnded || (this.hasWholeAttempt && !this.isVarying)
    this.unpredictable = [
      ...keys.filter(({ key }) => !isKnown || !reads.has(key)).map(({ key }) => prefixOf(key)),
      ...ranges.filter((range) => !isKnown || !reads.hasRange(range.start, range.end)).map(channelOf)
    ]
    for (const { key } of keys) contested.addKey(key)
    for (const { end, start } of ranges) contested.addRange(start, end)
    contested.addWrites(attempt.journal.writes())
    this.addAttempt(attempt)
    if (hasOneTry && this.isVarying)
      this.unpredictable = [...keys.map(({ key }) => prefixOf(key)), ...ranges.map(channelOf)]
  }

  /** Returns what the next priority cell lists. */
  nextCell(): Footprint {
    const cell = this.reads.copy()
    for (const channel of this.unpredictable) this.widened.add(channel)
    for (const channel of this.widened) cell.widen(channel)
    return cell
  }
}

export const addReads = (reads: Footprint, { journal }: Attempt): void => {
  for (const entry of journal.entries) if (entry.read) reads.addKey(entry.key)
  for (const { end, start } of journal.ranges ?? []) reads.addRange(start, end)
}
