/**
 * Holds all cells of a `Machine`, the store in memory. A map has one *slot* per key, an object that is changed in
 * place, and `present` orders the keys that exist.
 *
 * The slot of a deleted key stays in the map for a while. If a key is deleted from a `Map` and set again many times, V8
 * gets up to 60 times slower.
 *
 * Invariants: A slot is in `present` exactly if it has a value. It is in `slotsToRemove` exactly if `isQueued`.
 */
import type { Cell, Entry, Range } from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "../commits/Version.ts"

/** Makes a cell, or `undefined` if there is no value. */
export const cellOf = (value: Value | undefined, version: Version): Cell | undefined =>
  value === undefined ? undefined : { value, version }

/**
 * The value of a key, and the version that set it. A store has millions of slots, so to save memory, a slot makes its
 * `cell` object only when it is read.
 */
export class Slot {
  declare readonly key: Key
  /** `undefined`: absent since `changed`. */
  declare value: Value | undefined
  /** Version of the last commit that changed the key. */
  declare changed: Version
  /** Whether the slot is in the queue of absent keys. */
  isQueued = false

  constructor(key: Key, value: Value, changed: Version) {
    this.key = key
    this.value = value
    this.changed = changed
  }

  get cell(): Cell | undefined {
    return cellOf(this.value, this.changed)
  }
}

/** The map keeps up to this many slots of absent keys, plus a quarter of the number of present keys. */
const minSlotsToRemove = 1024

const noEntries: ReadonlyArray<Entry> = []

export class Cells {
  private readonly slots = new Map<Key, Slot>()
  private readonly present = new OrderedKeys<Slot>()
  /** Slots to be removed from the map. They were absent when they were added here. */
  private slotsToRemove: Array<Slot> = []
  /** Length of `slotsToRemove` at which it is next cleaned up. */
  private maxSlotsToRemove = minSlotsToRemove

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
    slot.value = value
    slot.changed = version
    if (before === undefined) {
      if (value !== undefined) this.present.insert(key, slot)
    } else if (value === undefined) this.markAbsent(slot)
  }

  private markAbsent(slot: Slot): void {
    this.present.remove(slot.key)
    if (slot.isQueued) return
    slot.isQueued = true
    this.slotsToRemove.push(slot)
  }

  /** If there are many absent keys, removes the slots of those absent longest. Amortised O(1) per deletion. */
  removeUnusedSlots(): void {
    if (this.slotsToRemove.length <= this.maxSlotsToRemove) return
    const { slotsToRemove } = this
    const end = slotsToRemove.length - (this.maxSlotsToRemove >>> 1)
    for (let i = 0; i < end; i++) {
      const slot = slotsToRemove[i]!
      if (slot.value !== undefined) slot.isQueued = false
      else this.slots.delete(slot.key)
    }
    this.slotsToRemove = slotsToRemove.slice(end)
    this.maxSlotsToRemove = minSlotsToRemove + (this.present.size >>> 2)
  }
}
