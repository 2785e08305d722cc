/**
 * Lets an earlier release keep using its index during a rolling deploy, although a later release writes values that it
 * can't read. Without their index keys, one such value might belong to any result, and would fail all reads of the
 * index.
 *
 * The later release knows these keys if it declares the index in the same way, and if its migrations change the index
 * keys of no entry. It tests that while it builds its own generation. When it then writes an entry, it leaves a *hint*
 * in the earlier release's generation: a cell with the index keys of the new value.
 *
 * The invariant: a hint belongs to the entry's current value. So a writer that can't give a hint removes the old one.
 *
 * An entry's *suffix* is its key in the store without the prefix of the map.
 */
import * as Result from "effect/Result"
import { cellPrefix, type Generation } from "../../core/commits/Generations.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import type { Collection } from "../base/Collection.ts"
import type { EntryCells, IndexedEntry } from "./IndexedEntry.ts"
import { IndexRecords, jsonOf, jsonValue } from "./IndexRecords.ts"

/** A hint which says that the index keys are unknown. It reads as if there were no hint. */
const unknownKeys = jsonValue(null)

const hintKey = ({ items, meta }: Collection<any>, generation: Generation, cellKey: Key): Key =>
  cellPrefix(meta, "hint", generation) + cellKey.slice(items.length)

/**
 * Sets the hint of an entry, or deletes it if `hint` is `undefined` or the entry is removed.
 *
 * A deletion passes a value to `tx.delete`. If the removal of the entry is interrupted, the engine writes the entry
 * back, and this cell with that value (`TakenItems.ts`).
 */
export const setHint = (
  tx: TxView,
  base: Collection<any>,
  generation: Generation,
  cellKey: Key,
  hint: Value | undefined,
  isEntryRemoved = false
): void => {
  const key = hintKey(base, generation, cellKey)
  if (hint === undefined || isEntryRemoved) tx.delete(key, hint ?? unknownKeys)
  else tx.set(key, hint)
}

/** The hints of a generation that this process uses. */
export class Hints {
  /** Prefix of the hints. The suffix of an entry follows it. */
  readonly prefix: Key
  private readonly base: Collection<any>
  private readonly generation: Generation
  private readonly records: IndexRecords
  /** Prefix of the generation's cells. */
  private readonly cells: Key
  /** Most processes can read all values. So a process fetches hints with their entries only after it has needed one. */
  private wasNeeded = false

  constructor(base: Collection<any>, generation: Generation, cells: Key) {
    this.prefix = cellPrefix(base.meta, "hint", generation)
    this.base = base
    this.generation = generation
    this.records = new IndexRecords(base)
    this.cells = cells
  }

  private mayExist(tx: TxView): boolean {
    return this.records.list(tx).some(({ hintsFrom, id }) => id === this.generation.id && hintsFrom !== undefined)
  }

  /** Makes a hint from cells of this generation. */
  encode(cells: EntryCells): Value {
    return jsonValue(Array.from(cells, (cell) => cell.slice(this.cells.length)))
  }

  /** Returns the cells of an entry by its hint, if it has one. */
  cellsOf(tx: TxView, cellKey: Key): EntryCells | undefined {
    if (!this.mayExist(tx)) return undefined
    this.wasNeeded = true
    const hint = tx.get(hintKey(this.base, this.generation, cellKey)) ?? unknownKeys
    const keys = jsonOf(hint) as ReadonlyArray<Key> | null
    return keys === null ? undefined : new Set(keys.map((key) => this.cells + key))
  }

  /** Returns the keys to fetch together with some entries. */
  toFetch(cellKeys: ReadonlyArray<Key>): ReadonlyArray<Key> {
    return this.wasNeeded ? cellKeys.map((cellKey) => hintKey(this.base, this.generation, cellKey)) : []
  }

  /**
   * Called after pending entries were indexed, to keep their hints and their cells consistent.
   *
   * Two earlier releases may share this generation although only one of them has a `migrationBack` for the later
   * release's values. That migration may give other index keys than the hint does. So:
   * - A process that has the migration overwrites the hint with the keys that it has computed.
   * - A process without it records the schemas whose values it has indexed by hints. A release that can migrate such
   *   values then no longer chooses this generation, and builds its own (`IndexRecords.find`).
   */
  afterIndexing(tx: TxView, entries: ReadonlyArray<IndexedEntry>): void {
    if (!this.mayExist(tx)) return
    const { items, values } = this.base
    const unreadable = new Set<number>()
    for (const { entrySuffix, found } of entries) {
      const value = tx.get(items + entrySuffix)
      if (value === undefined || Result.isFailure(found)) continue
      const number = schemaNumberOf(value.bytes)
      const reading = values.readingOf(tx, number)
      if (reading?.how === "refuse") unreadable.add(number)
      else if (reading?.how === "migrate" && reading.isNewer)
        setHint(tx, this.base, this.generation, items + entrySuffix, this.encode(found.success))
    }
    if (unreadable.size > 0) this.records.addHintedSchemas(tx, this.generation.id, unreadable)
  }
}
