/**
 * Keeps the transactions that wait for a change of something they read, and wakes them. A waiter wakes if, and only if,
 * a commit after its snapshot touches a key or range that it read, and passes its filter if it has one.
 *
 * For each changed key, a commit costs one map lookup and O(log n) comparisons with the n ranges that are waited for.
 */
import type { Key, KeySpan } from "../../core/keys/Key.ts"
import { RangeMap } from "../../core/keys/RangeMap.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { WakeFilter } from "../kernel/EngineParts.ts"

/** A waiting transaction. */
export interface Waiter {
  readonly keys: ReadonlyArray<Key>
  readonly ranges: ReadonlyArray<KeySpan>
  /** Version of its snapshot. Commits up to here don't wake it. */
  readonly version: Version
  readonly wakes?: WakeFilter | undefined
  /** The `ChangeFeed` that reports the changes of its keys and ranges. `undefined` on a store in memory. */
  readonly feed?: object | undefined
  /** Called once, in a microtask of its own, never on the stack of the commit. */
  readonly wake: () => void
}

/**
 * Keys without waiters stay in the map, and are removed together when there are more than this. If one key were deleted
 * and added again and again, each lookup in V8's Map would walk over all its deleted entries.
 */
const maxEmptyKeys = 1024

/** The waiters of one engine. */
export class Waiters {
  private byKey = new Map<Key, Set<Waiter>>()
  readonly byRange = new RangeMap<Waiter>()
  private emptyKeys = 0
  private readonly all = new Set<Waiter>()
  private woken: Array<Waiter> = []
  /** Number of wake-ups so far, for tests that measure the cost of a change. */
  wakeUps = 0

  get size(): number {
    return this.all.size
  }

  add(waiter: Waiter): void {
    this.all.add(waiter)
    for (const key of waiter.keys) {
      const entry = this.byKey.get(key)
      if (entry === undefined) this.byKey.set(key, new Set([waiter]))
      else {
        if (entry.size === 0) this.emptyKeys--
        entry.add(waiter)
      }
    }
    for (const { end, start } of waiter.ranges) this.byRange.add(start, end, waiter)
  }

  /** Removes a waiter. Returns `false` if the waiter was woken or removed before. */
  remove(waiter: Waiter): boolean {
    if (!this.all.delete(waiter)) return false
    for (const key of waiter.keys) {
      const entry = this.byKey.get(key)!
      if (entry.delete(waiter) && entry.size === 0) this.emptyKeys++
    }
    for (const { end, start } of waiter.ranges) this.byRange.remove(start, end, waiter)
    if (this.emptyKeys > maxEmptyKeys && this.emptyKeys > this.byKey.size / 2) this.removeEmptyKeys()
    return true
  }

  /** Called after a commit, with all keys that it touched, or those of them that `feed` follows. */
  notify(version: Version, keys: ReadonlyArray<Key>, feed?: object): void {
    if (this.all.size === 0) return
    let filtered: Map<Waiter, Array<Key>> | undefined
    const touch = (waiter: Waiter, key: Key): void => {
      if (version <= waiter.version) return
      if (waiter.wakes === undefined) return this.wakeNow(waiter)
      // A waiter's filter (`wakes`) must see each commit exactly once, in order, and with all keys that the waiter has
      // read. Only the waiter's own feed guarantees that. Another feed may be further ahead, or have begun later.
      if (waiter.feed !== feed) return
      filtered ??= new Map()
      const touched = filtered.get(waiter)
      if (touched === undefined) filtered.set(waiter, [key])
      else if (touched.at(-1) !== key) touched.push(key)
    }
    for (const key of keys) {
      const entry = this.byKey.get(key)
      if (entry !== undefined) for (const waiter of entry) touch(waiter, key)
      for (const waiter of this.byRange.at(key)) touch(waiter, key)
    }
    if (filtered === undefined) return
    for (const [waiter, touched] of filtered) if (waiter.wakes!(version, touched)) this.wakeNow(waiter)
  }

  /** Returns all waiters, for example to check each one after changes were missed. */
  snapshot(): ReadonlyArray<Waiter> {
    return [...this.all]
  }

  /** Wakes a waiter whose read set is known to have changed. */
  wakeNow(waiter: Waiter): void {
    if (!this.remove(waiter)) return
    this.wakeUps++
    if (this.woken.push(waiter) === 1) queueMicrotask(() => this.resume())
  }

  wakeAll(): void {
    for (const waiter of this.all) this.wakeNow(waiter)
  }

  private resume(): void {
    const woken = this.woken
    this.woken = []
    for (const waiter of woken) waiter.wake()
  }

  private removeEmptyKeys(): void {
    const live = new Map<Key, Set<Waiter>>()
    for (const [key, entry] of this.byKey) if (entry.size > 0) live.set(key, entry)
    this.byKey = live
    this.emptyKeys = 0
  }
}
