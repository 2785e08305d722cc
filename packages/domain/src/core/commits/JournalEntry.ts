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
 * This is a class and not an object literal, for the garbage collector. Once a large transaction has kept many objects
 * of one literal, V8 allocates all later ones in its old generation. Every later transaction would then leave garbage
 * there, which is expensive to collect.
 */
export class JournalEntry {
  declare readonly key: Key
  /** Whether `base` is known at the version that the attempt reads at. */
  known = false
  /** Whether `base` is in the read set. The commit then succeeds only if the cell is unchanged. */
  read = false
  /** The cell as the transaction found it. `undefined` if it was absent, or is not known. */
  base: Cell | undefined = undefined
  /** The unacknowledged local request that wrote `base`. `undefined` if `base` comes from the store. */
  dependsOn: object | undefined = undefined
  kind: WriteKind = WriteKind.none
  /** The value to write. */
  value: Value | undefined = undefined
  /**
   * For an addition, the amount. For a set or a deletion, 1 if the store must find out whether the key was absent
   * (`isUncounted`), else 0.
   */
  delta = 0
  /** The entry of the counter that must rise if this key turns out to be absent (`Journal.setCounted`). */
  counter: JournalEntry | undefined = undefined
  /** In the entry of a counter: the entries whose `counter` is this entry. */
  counted: Array<JournalEntry> | undefined = undefined
  appendedKey: AppendedKey | undefined = undefined
  /** The value of `Journal.changeCount` at the last write of this key. 0 if it was never written. */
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
    case WriteKind.append: {
      const { index, prefix, suffix } = appendedKey!
      return { _tag: "Append", prefix, index, suffix, value: value! }
    }
    default:
      return { _tag: "Delete", key }
  }
}
