/**
 * The keys and ranges for which the writers of this process wait for a turn. Pure.
 *
 * A single key counts as a range with one key. A range is identified by its start, which is called its
 * *name*. The name stays the same when entries are added to the range or removed.
 *
 * A range becomes *hot* when a transaction keeps conflicting on it with other processes (`Contender.ts`). Each turn
 * that finds a change by another process keeps it hot for longer. Once it has cooled, writers commit without waiting
 * again.
 */
import type { Range } from "../../core/commits/Commit.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import { maxTurnKeys, maxTurnWaitMillis, turnLeaseMillis } from "../../core/commits/Turns.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, successor } from "../../core/keys/Key.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"
import { fewConflicts } from "./nextMove.ts"

/** How long a key stays hot before its first turn, in milliseconds. */
const initialHotMillis = 100

/**
 * If another process has changed a range since the last turn, the range stays hot for this many times the turn's
 * duration. If writes are rarer than that, they mostly commit without a turn.
 */
const heatFactor = 16

/** Moving averages cover about this many transactions. */
export const averageWindow = 16

/**
 * A turn also serializes transactions that only read the range, and write elsewhere. So turns are worthwhile only if at
 * least this share of the writing transactions that read the range also change it.
 */
const minWriteShare = 0.25

export class HotRange {
  readonly start: Key
  end: Key
  /**
   * How many transactions wait for a turn on this range. The range stays hot while there are any. Otherwise later
   * transactions of this process would skip the turn queue, and make those that wait conflict.
   */
  users = 0
  /** Without users, the range is hot until this monotonic time. */
  untilMillis = 0
  /** After a slow turn, the range shares no turn with unrelated ranges until this monotonic time. */
  slowUntilMillis = 0
  /** The store's version after its last turn in this process. */
  version: Version = -1
  private needlessTurns = 0
  private writers = 1
  private writeShare = 1

  constructor({ end, start }: Range) {
    this.start = start
    this.end = end
  }

  isHot(nowMillis: number): boolean {
    return this.users > 0 || nowMillis < this.untilMillis
  }

  /**
   * Whether enough of its writers change the range that they should wait for a turn immediately, instead of trying to
   * commit first.
   */
  get isWorthTurns(): boolean {
    return this.writeShare >= minWriteShare
  }

  noteWriter(hasChangedIt: boolean): void {
    this.writeShare += (Number(hasChangedIt) - this.writeShare) / Math.min(++this.writers, averageWindow)
  }

  /**
   * Extends or shortens the time for which the range stays hot, after a turn. `wasNeeded` says that another process has
   * changed the range since the turn before. `askedMillis` is when the turn was asked for.
   */
  noteTurn(wasNeeded: boolean, askedMillis: number, nowMillis: number): void {
    this.needlessTurns = wasNeeded ? 0 : this.needlessTurns + 1
    let left = Math.max(this.untilMillis - nowMillis, 0)
    if (wasNeeded) left += heatFactor * (nowMillis - askedMillis)
    else if (this.needlessTurns >= fewConflicts) left /= this.needlessTurns
    this.untilMillis = nowMillis + Math.min(left, maxTurnWaitMillis)
  }
}

export class HotRanges {
  private readonly ranges = new Map<Key, HotRange>()
  /** The prefixes of the collections that are never hot, each with the number of its handles. */
  private readonly exempted = new Map<Key, number>()
  private readonly handles = new WeakSet<object>()
  private readonly onCollected = new FinalizationRegistry<Key>((prefix) => {
    const left = this.exempted.get(prefix)! - 1
    if (left > 0) this.exempted.set(prefix, left)
    else this.exempted.delete(prefix)
  })
  private sweptMillis = 0

  get isEmpty(): boolean {
    return this.ranges.size === 0
  }

  /**
   * Exempts a collection from turns, because its consumers avoid conflicts in their own way, as in queues and job
   * queues. An application may create any number of collections, so the exemption lasts only as long as the collection
   * has a handle.
   */
  exempt(prefix: Key, handle: object): void {
    if (this.handles.has(handle)) return
    this.handles.add(handle)
    this.exempted.set(prefix, (this.exempted.get(prefix) ?? 0) + 1)
    this.onCollected.register(handle, prefix)
  }

  /** Weft's own cells are never hot, so no turn delays a heartbeat or a lock. */
  mayBeHot(name: Key): boolean {
    return !isSystemKey(name) && !this.exempted.has(name.slice(0, name.indexOf("\0") + 1))
  }

  heat(range: Range, nowMillis: number): HotRange {
    const hotRange = this.ranges.get(range.start) ?? new HotRange(range)
    if (range.end > hotRange.end) hotRange.end = range.end
    // A store enforces turns only on keys. If a process let a range cool too early, it would commit without a turn, and
    // make the members of other processes' turns conflict. So a range stays hot for a whole lease.
    const millis = hotRange.end === successor(hotRange.start) ? initialHotMillis : turnLeaseMillis
    hotRange.untilMillis = Math.max(hotRange.untilMillis, nowMillis + millis)
    this.ranges.set(hotRange.start, hotRange)
    return hotRange
  }

  /** Returns the hot ranges among some reads, as many as fit into a turn. */
  among({ keys, ranges }: Reads, nowMillis: number): ReadonlyArray<HotRange> {
    if (nowMillis - this.sweptMillis > turnLeaseMillis) this.sweep(nowMillis)
    const found = new Set<HotRange>()
    for (const name of [...ranges.map(({ start }) => start), ...keys]) {
      const range = this.ranges.get(name)
      if (range?.isHot(nowMillis) === true && found.size < maxTurnKeys) found.add(range)
    }
    return [...found]
  }

  private sweep(nowMillis: number): void {
    this.sweptMillis = nowMillis
    for (const range of this.ranges.values()) if (!range.isHot(nowMillis)) this.ranges.delete(range.start)
  }
}

/**
 * Groups the waiters into up to `max` new turns, and returns the ranges of each turn. `wanted` has the ranges of each
 * waiter, the oldest first, and `busy` those of the turns that exist.
 *
 * Waiters that are linked by common ranges share a turn. Unrelated waiters share one only if there would otherwise be
 * more than `max`. A waiter that needs a busy range gets no turn yet, and neither does a later one that shares a range
 * with it.
 */
export const groupsOf = <A>(wanted: Iterable<ReadonlyArray<A>>, busy: Iterable<A>, max: number): Array<Set<A>> => {
  const blocked = new Set(busy)
  let groups: Array<Set<A>> = []
  for (const ranges of max > 0 ? wanted : []) {
    const linked = groups.filter((group) => ranges.some((range) => group.has(range)))
    if (linked.length === 1 && ranges.every((range) => linked[0]!.has(range))) continue
    if (linked.length === 0 && groups.length === max) linked.push(groups.at(-1)!)
    const joined = new Set([...linked.flatMap((group) => [...group]), ...ranges])
    if (joined.size > maxTurnKeys || ranges.some((range) => blocked.has(range)))
      for (const range of ranges) blocked.add(range)
    else groups = [...groups.filter((group) => !linked.includes(group)), joined]
  }
  return groups
}
