/**
 * Holds all cells of a store in memory. Finds them by key, in key order, and as of an open snapshot.
 *
 * A map has one slot per key. `present` orders the keys that exist now. `deletedButVisible` orders the keys that are
 * absent now but exist in an open snapshot, so that normal reads never see them.
 *
 * The slot of a deleted key stays in the map for a while. If a key is deleted from a `Map` and set again many times, V8
 * gets up to 60 times slower.
 *
 * Invariants: A slot is in `present` exactly if it has a value. It is in `deletedButVisible` exactly if it has none,
 * but older states. It is in `slotsToRemove` exactly if `isQueued`.
 */
import type { Entry, Range } from "../commits/Commit.ts"
import { cellAt, History, Slot } from "./History.ts"
import type { Key } from "../keys/Key.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "../commits/Version.ts"

/** Default number of older states kept for open snapshots. */
export const defaultHistoryStates = 200_000

/** Default size of the values kept for open snapshots: 256 MiB. */
export const defaultHistoryBytes = 256 * 1024 * 1024

/** Slots of absent keys kept in addition to a quarter of the present ones. */
const minSlotsToRemove = 1024

const noEntries: ReadonlyArray<Entry> = []

export class Cells {
  private readonly slots = new Map<Key, Slot>()
  private readonly present = new OrderedKeys<Slot>()
  /** Keys that are absent now but exist in an open snapshot. */
  private readonly deletedButVisible = new OrderedKeys<Slot>()
  /** Slots to be removed from the map. They were absent when they were added here. */
  private slotsToRemove: Array<Slot> = []
  /** Length of `slotsToRemove` at which it is next cleaned up. */
  private maxSlotsToRemove = minSlotsToRemove
  readonly history: History

  constructor(historyStates: number, historyBytes: number) {
    this.history = new History(historyStates, historyBytes, (slot) => {
      if (slot.value === undefined) this.deletedButVisible.remove(slot.key)
    })
  }

  /** Number of present keys. */
  get size(): number {
    return this.present.size
  }

  /** Number of slots in the map, including those of absent keys. */
  get slotCount(): number {
    return this.slots.size
  }

  slot(key: Key): Slot | undefined {
    return this.slots.get(key)
  }

  range({ end, limit, reverse, start }: Range): ReadonlyArray<Entry> {
    const found: Array<Entry> = []
    const max = limit ?? Infinity
    if (max <= 0) return found
    if (max === 1 && reverse !== true) {
      // Most callers want only the first entry. An array that grows by itself would allocate room for 17.
      const slot = this.present.first(start, end)
      return slot === undefined ? noEntries : [{ key: slot.key, cell: slot.cell! }]
    }
    const visit = (slot: Slot): boolean => found.push({ key: slot.key, cell: slot.cell! }) < max
    if (reverse === true) this.present.forEachReverse(start, end, visit)
    else this.present.forEach(start, end, visit)
    return found
  }

  /** Calls `visit` for the present slots of [start, end) in order, until it returns false. */
  forEach(start: Key, end: Key, visit: (slot: Slot) => boolean): void {
    this.present.forEach(start, end, visit)
  }

  /** Like `range`, at a version held by an open snapshot. */
  rangeAt({ end, limit, reverse, start }: Range, at: Version): ReadonlyArray<Entry> {
    const found: Array<Entry> = []
    const max = limit ?? Infinity
    if (max <= 0) return found
    const visit = (slot: Slot): boolean => {
      const cell = cellAt(slot, at)
      return cell === undefined || found.push({ key: slot.key, cell }) < max
    }
    const order =
      this.deletedButVisible.size === 0 ? this.present : new MergedOrder(this.present, this.deletedButVisible)
    if (reverse === true) order.forEachReverse(start, end, visit)
    else order.forEach(start, end, visit)
    return found
  }

  /** Sets the value of a key at `version`. `slot` is the key's slot, if it has one. */
  setValue(key: Key, slot: Slot | undefined, value: Value | undefined, version: Version): void {
    if (slot === undefined) {
      if (value === undefined) return
      const newSlot = new Slot(key, value, version)
      this.slots.set(key, newSlot)
      this.present.insert(key, newSlot)
      return
    }
    const before = slot.value
    this.history.keepCurrentState(slot, version)
    slot.value = value
    slot.changed = version
    if (before === undefined) {
      if (value !== undefined) this.markPresent(slot)
    } else if (value === undefined) this.markAbsent(slot)
  }

  private markPresent(slot: Slot): void {
    if (this.deletedButVisible.size > 0) this.deletedButVisible.remove(slot.key)
    this.present.insert(slot.key, slot)
  }

  private markAbsent(slot: Slot): void {
    this.present.remove(slot.key)
    if (slot.older !== undefined) this.deletedButVisible.insert(slot.key, slot)
    if (slot.isQueued) return
    slot.isQueued = true
    this.slotsToRemove.push(slot)
  }

  /** If there are many absent keys, removes the slots of those absent longest. Amortised O(1) per deletion. */
  removeUnusedSlots(): void {
    if (this.slotsToRemove.length <= this.maxSlotsToRemove) return
    const { slotsToRemove } = this
    const stillNeeded: Array<Slot> = []
    const end = slotsToRemove.length - (this.maxSlotsToRemove >>> 1)
    for (let i = 0; i < end; i++) {
      const slot = slotsToRemove[i]!
      if (slot.value !== undefined) slot.isQueued = false
      else if (slot.older === undefined) this.slots.delete(slot.key)
      else stillNeeded.push(slot)
    }
    // Slots that an open snapshot still needs go to the end of the queue.
    this.slotsToRemove = slotsToRemove.slice(end).concat(stillNeeded)
    this.maxSlotsToRemove = Math.max(minSlotsToRemove + (this.present.size >>> 2), 2 * this.slotsToRemove.length)
  }
}

/** Iterates over two disjoint orders as one. */
class MergedOrder {
  private readonly a: OrderedKeys<Slot>
  private readonly b: OrderedKeys<Slot>

  constructor(a: OrderedKeys<Slot>, b: OrderedKeys<Slot>) {
    this.a = a
    this.b = b
  }

  forEach(start: Key, end: Key, visit: (slot: Slot) => boolean): void {
    let from = start
    let isEnded = false
    this.b.forEach(start, end, (other) => {
      this.a.forEach(from, other.key, (slot) => {
        isEnded = !visit(slot)
        return !isEnded
      })
      from = other.key
      if (!isEnded) isEnded = !visit(other)
      return !isEnded
    })
    if (!isEnded) this.a.forEach(from, end, visit)
  }

  forEachReverse(start: Key, end: Key, visit: (slot: Slot) => boolean): void {
    let to = end
    let isEnded = false
    this.b.forEachReverse(start, end, (other) => {
      this.a.forEachReverse(other.key, to, (slot) => {
        isEnded = !visit(slot)
        return !isEnded
      })
      to = other.key
      if (!isEnded) isEnded = !visit(other)
      return !isEnded
    })
    if (!isEnded) this.a.forEachReverse(start, to, visit)
  }
}
