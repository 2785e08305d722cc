/**
 * Tells cheaply whether an entry has an index key. `IndexCells.ts` asks that for each cell that a read returns. `of` is
 * the function of the index that gives an entry's index keys.
 *
 * A read can't trust an index cell by itself. A process without the index leaves stale cells, and so does one whose `of`
 * has changed. But encoding all index keys of each row is costly if an entry has many keys. So this
 * compares the keys without encoding them, and caches long lists of them. A stored value never changes, so its keys
 * stay right as long as the store or the read cache returns the same object.
 */
import { type Key, type Part, Stamp } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import type { Value } from "../../../../core/values/Value.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"

/** If an entry has fewer index keys than this, computing them again costs less than caching them. */
const minRememberedKeys = 4

/** The maximum number of index keys that one index caches, in about 10 MB. Beyond that, it clears the cache. */
const maxRememberedKeys = 131_072

type PartsOf = (tx: TxView, cellKey: Key, value: Value) => ReadonlyArray<unknown>

/** `own` is an index key of this process, which has not been validated. */
const isSamePart = (own: unknown, stored: Part): boolean => {
  if (typeof stored !== "object" || stored === null) return own === stored
  if (!Array.isArray(stored)) return isBytesOrStamp(own) && encodePart(own) === encodePart(stored)
  if (!Array.isArray(own) || own.length !== stored.length) return false
  for (let i = 0; i < own.length; i++) if (!isSamePart(own[i], stored[i])) return false
  return true
}

const isBytesOrStamp = (own: unknown): own is Part => own instanceof Uint8Array || Stamp.is(own)

export class IndexKeys {
  private readonly partsOf: PartsOf
  private remembered = new WeakMap<Value, { readonly cellKey: Key; readonly parts: ReadonlyArray<unknown> }>()
  private count = 0

  constructor(partsOf: PartsOf) {
    this.partsOf = partsOf
  }

  /** Whether `of` returns `part` for an entry. Also returns `false` if this process can't compute the entry's keys. */
  includes(tx: TxView, cellKey: Key, value: Value, part: Part): boolean {
    const known = this.remembered.get(value)
    // `of` also gets the key of the entry, and one value may be stored under several keys.
    const parts = known?.cellKey === cellKey ? known.parts : this.compute(tx, cellKey, value)
    for (let i = 0; i < parts.length; i++) if (isSamePart(parts[i], part)) return true
    return false
  }

  private compute(tx: TxView, cellKey: Key, value: Value): ReadonlyArray<unknown> {
    const parts = this.partsOf(tx, cellKey, value)
    if (parts.length < minRememberedKeys) return parts
    if ((this.count += parts.length) > maxRememberedKeys) {
      this.remembered = new WeakMap()
      this.count = parts.length
    }
    // `of` may return an array that it uses again, so this keeps a copy.
    this.remembered.set(value, { cellKey, parts: parts.slice() })
    return parts
  }
}
