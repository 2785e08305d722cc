/**
 * One key that a transaction uses: what was read from it and what will be written. A `Journal` has one entry for each
 * key.
 */
import type { Cell, Write } from "./Commit.ts"
import { makeSet } from "./shortLived.ts"
import type { Key } from "../keys/Key.ts"
import { placeholderStamp } from "../keys/KeyCodec.ts"
import type { Value } from "../values/Value.ts"

/** What a transaction will do to a key. */
export const WriteKind = { none: 0, set: 1, delete: 2, add: 3, append: 4 } as const
export type WriteKind = (typeof WriteKind)[keyof typeof WriteKind]

/** The parts of an appended key before and after its stamp. */
export interface AppendedKey {
  readonly prefix: Key
  readonly index: number
  readonly suffix: Key
}

/** The key under which only the transaction itself sees an item that it appends. */
export const placeholderOf = ({ prefix, suffix }: Omit<AppendedKey, "index">, index: number): Key =>
  prefix + placeholderStamp(index) + suffix

/** An addition that failed: the sum is not a safe integer, or the cell is not a counter. */
export interface FailedAddition {
  readonly key: Key
  readonly delta: number
  readonly reason: "overflow" | "not a counter"
}

/**
 * What a transaction has read from a key and will write to it. Both share one object, because there is one per key that
 * a transaction uses.
 *
 * It is a class, because V8 allocates literals in its old generation once a large transaction has kept many of them.
 * Then every later transaction leaves garbage there, which is expensive to collect.
 */
export class JournalEntry {
  declare readonly key: Key
  /** Whether `base` is known at the version that the attempt reads at. */
  known = false
  /** Whether the transaction has seen `base`. Then it must be unchanged at commit. */
  read = false
  /** The cell as the transaction found it. `undefined` if it was absent, or is not known. */
  base: Cell | undefined = undefined
  /** The unacknowledged local request that wrote `base`. `undefined` if `base` comes from the store. */
  dependsOn: object | undefined = undefined
  kind: WriteKind = WriteKind.none
  /** The value to write. For a deleted cell, its old value if the caller passed it. */
  value: Value | undefined = undefined
  /** The amount of an addition. For a set or deletion: 1 if the transaction does not know whether the key was there. */
  delta = 0
  /** The entry of the counter that has counted this key as present (`Journal.setCounted`). */
  counter: JournalEntry | undefined = undefined
  /** For such a counter: the entries of these keys. */
  counted: Array<JournalEntry> | undefined = undefined
  appendedKey: AppendedKey | undefined = undefined
  /** The value of `Journal.changeCount` when the write last changed. 0 if there was none. */
  changed = 0

  constructor(key: Key) {
    this.key = key
  }
}

/** Whether the counter of an entry must rise by 1 if the store lacks its key. */
export const isUncounted = ({ counter, delta, kind }: JournalEntry): boolean =>
  delta === 1 && kind !== WriteKind.add && counter?.kind === WriteKind.add

/** Returns the final write of a key. */
export const writeOf = ({ appendedKey, delta, key, kind, value }: JournalEntry): Write => {
  switch (kind) {
    case WriteKind.set:
      return makeSet(key, value!)
    case WriteKind.add:
      return { _tag: "Add", key, delta }
    case WriteKind.append:
      return { _tag: "Append", ...appendedKey!, value: value! }
    default:
      return { _tag: "Delete", key }
  }
}
