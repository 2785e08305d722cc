/**
 * Keeps older values of keys, but only while a reader has an open snapshot that can see them.
 *
 * Each key has a slot with its current value and a chain of older states. When the value is replaced, the old state is
 * kept only if the newest open snapshot can see it. Old states are dropped in the order in which they were replaced, as
 * old snapshots close.
 */
import type { Cell } from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "../commits/Version.ts"

/**
 * The current value of a key, the version that set it, and older states. A store has millions of slots, so a slot makes
 * its `cell` only when it is read.
 */
export class Slot {
  declare readonly key: Key
  /** `undefined`: absent since `changed`. */
  declare value: Value | undefined
  /** Version of the last commit that changed the key. */
  declare changed: Version
  declare older: OlderState | undefined
  /** Whether the slot is in the queue of absent keys. */
  isQueued = false

  constructor(key: Key, value: Value, changed: Version) {
    this.key = key
    this.value = value
    this.changed = changed
    this.older = undefined
  }

  get cell(): Cell | undefined {
    return this.value === undefined ? undefined : { value: this.value, version: this.changed }
  }
}

/** Makes a cell, or `undefined` if there is no value. */
export const cellOf = (value: Value | undefined, version: Version): Cell | undefined =>
  value === undefined ? undefined : { value, version }

/** A state that was replaced at version `until`. */
class OlderState {
  readonly slot: Slot
  value: Value | undefined
  readonly changed: Version
  readonly until: Version
  older: OlderState | undefined

  constructor(slot: Slot, until: Version, prev: OlderState | undefined) {
    this.slot = slot
    this.value = slot.value
    this.changed = slot.changed
    this.until = until
    this.older = prev
  }
}

/** Called when a slot has lost its last older state. */
export type OnDropped = (slot: Slot) => void

export class History {
  /** Most older states kept, and most bytes in their values. Beyond either limit, the oldest snapshot is closed. */
  private readonly maxStates: number
  private readonly maxBytes: number
  private bytes = 0
  private readonly onDropped: OnDropped
  /** Open snapshots in order, from `firstOpen` on, and how often each is open. Closed ones in between have count 0. */
  private versions: Array<Version> = []
  private counts: Array<number> = []
  private firstOpen = 0
  /** Older states in the order of `until`, from `firstState` on. */
  private states: Array<OlderState> = []
  private firstState = 0

  constructor(maxStates: number, maxBytes: number, onDropped: OnDropped) {
    this.maxStates = maxStates
    this.maxBytes = maxBytes
    this.onDropped = onDropped
  }

  /** Number of open snapshots at different versions. */
  get snapshotCount(): number {
    return this.versions.length - this.firstOpen
  }

  /** Number of older states. */
  get stateCount(): number {
    return this.states.length - this.firstState
  }

  /** Keeps what is visible at `version` until `closeSnapshot` was called as often. */
  openSnapshot(version: Version): void {
    const last = this.versions.length - 1
    if (last >= this.firstOpen && this.versions[last] === version) this.counts[last]!++
    else {
      this.versions.push(version)
      this.counts.push(1)
    }
  }

  /** Returns whether a snapshot at this version is open. */
  isOpen(at: Version): boolean {
    const i = this.find(at)
    return i >= 0 && this.counts[i]! > 0
  }

  closeSnapshot(at: Version): void {
    const i = this.find(at)
    if (i < 0 || this.counts[i] === 0) return
    this.counts[i]!--
    if (this.counts[i]! > 0) return
    while (this.versions.length > this.firstOpen && this.counts[this.counts.length - 1] === 0) {
      this.versions.pop()
      this.counts.pop()
    }
    while (this.firstOpen < this.versions.length && this.counts[this.firstOpen] === 0) this.firstOpen++
    if (this.firstOpen === this.versions.length) {
      this.firstOpen = 0
      this.versions.length = 0
      this.counts.length = 0
    } else if (this.firstOpen > 64 && this.firstOpen * 2 > this.versions.length) {
      this.versions = this.versions.slice(this.firstOpen)
      this.counts = this.counts.slice(this.firstOpen)
      this.firstOpen = 0
    }
    if (this.firstState < this.states.length) this.dropInvisible()
  }

  /** Closes every snapshot. Their data may no longer be part of the store. */
  clear(): void {
    this.firstOpen = 0
    this.versions.length = 0
    this.counts.length = 0
    this.dropInvisible()
  }

  /**
   * Keeps the slot's current state if an open snapshot can see it. Call it before the slot changes at version `until`.
   */
  keepCurrentState(slot: Slot, until: Version): void {
    const last = this.versions.length - 1
    if (last < this.firstOpen) {
      slot.older = undefined
      return
    }
    if (this.versions[last]! < slot.changed) return
    const state = new OlderState(slot, until, slot.older)
    slot.older = state
    this.states.push(state)
    if (slot.value !== undefined) this.bytes += slot.value.size
    if (this.states.length - this.firstState > this.maxStates || this.bytes > this.maxBytes) this.closeOldest()
  }

  private closeOldest(): void {
    this.firstOpen++
    while (this.firstOpen < this.versions.length && this.counts[this.firstOpen] === 0) this.firstOpen++
    this.dropInvisible()
  }

  /** Drops the states that no open snapshot can see. */
  private dropInvisible(): void {
    const oldest = this.firstOpen < this.versions.length ? this.versions[this.firstOpen]! : Infinity
    const { states } = this
    while (this.firstState < states.length && states[this.firstState]!.until <= oldest) {
      const state = states[this.firstState++]!
      // A newer state of the slot may still point to the dropped state. So its value and its chain are cleared, to free
      // their memory. No open snapshot is old enough to read them.
      if (state.value !== undefined) this.bytes -= state.value.size
      state.value = undefined
      state.older = undefined
      if (state.slot.older === state) {
        state.slot.older = undefined
        this.onDropped(state.slot)
      }
    }
    if (this.firstState === states.length) {
      states.length = 0
      this.firstState = 0
    } else if (this.firstState > 1024 && this.firstState * 2 > states.length) {
      this.states = states.slice(this.firstState)
      this.firstState = 0
    }
  }

  private find(at: Version): number {
    let low = this.firstOpen
    let high = this.versions.length - 1
    if (high >= low && this.versions[high] === at) return high
    while (low <= high) {
      const middle = (low + high) >>> 1
      const version = this.versions[middle]!
      if (version === at) return middle
      if (version < at) low = middle + 1
      else high = middle - 1
    }
    return -1
  }
}

/** The cell of a slot at version `at`, which an open snapshot must hold. */
export const cellAt = (slot: Slot, at: Version): Cell | undefined => {
  if (slot.changed <= at) return slot.cell
  let state = slot.older
  while (state !== undefined && state.changed > at) state = state.older
  return state === undefined ? undefined : cellOf(state.value, state.changed)
}
