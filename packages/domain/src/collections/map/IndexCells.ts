/**
 * The cells of one generation of an index. The key of each cell has an index key, and then the key of an entry. So the
 * cells are in the order of the index keys.
 *
 * The invariant: each entry has all its index cells, or a *note* that it has changed. A writer that doesn't use this
 * generation only adds the note, and leaves the cells of the old value. Such cells are *stale*, so readers compare each
 * cell with its entry.
 */
import * as Result from "effect/Result"
import { notUnique, schemaMismatch, undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range as CellRange } from "../../core/commits/Commit.ts"
import { cellPrefix, type Generation } from "../../core/commits/Generations.ts"
import { uniqueMarker } from "../../core/commits/TakenItems.ts"
import { type Key, type Part, prefixEnd, successor } from "../../core/keys/Key.ts"
import { decodePart, format, formatPart } from "../../core/keys/KeyDecode.ts"
import type { Value } from "../../core/values/Value.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { expiryOf, hasSameContent } from "../../core/values/ValueMetadata.ts"
import { tryRead } from "../../schema/CollectionValues.ts"
import { KeyOf } from "../../schema/Key.ts"
import { limitsOf } from "../../transaction/kernel/refusals.ts"
import type { Item, TxView } from "../../transaction/kernel/TxView.ts"
import { type Collection, isExpiredNow, presenceMarker } from "../base/Collection.ts"
import { IndexKeys } from "./IndexKeys.ts"
import type { Keyed } from "./MapTypes.ts"

/** Most stale cells that one read removes. */
const maxRemovedCells = 500

/**
 * How many cells of one unique key are read at first. Usually there is at most one, but stale cells may lie before it.
 */
const holdersPerRead = 4

/** Most index cells of one entry that `compare` looks for. */
const maxComparedCells = 4

/** The index cells of an entry, without the key of the entry. */
export type EntryCells = ReadonlySet<Key>

const noCells: EntryCells = new Set()

/** A stored entry with its index cells, or the reason why this process can't compute them. */
export interface IndexedEntry {
  readonly entrySuffix: Key
  readonly found: Result.Result<EntryCells, StoreError>
}

/** An index cell that fits its entry. `item` is the entry. */
export interface Match {
  readonly key: Key
  readonly item: Item
}

/** An index cell, taken apart. */
interface Row {
  readonly key: Key
  /** The index key. */
  readonly part: Part
  readonly entrySuffix: Key
  /** The key of the entry in the store. */
  readonly cellKey: Key
}

/** The key of an entry, for messages. */
export const formatEntry = (entrySuffix: Key): string => formatPart(decodePart(entrySuffix, 0).part)

/**
 * One generation of an index. An entry is named by its suffix: its key in the store, without the prefix of the map.
 * `TotalCells` extends this class, and stores the cells of an entry in another way.
 */
export class IndexCells<K, V> {
  readonly id: number
  readonly name: string
  readonly isUnique: boolean
  readonly kind: "index" | "total"
  readonly label: string
  readonly key: KeyOf<any>
  readonly base: Collection<V>
  /** Prefix of the index cells. The index key and the entry's suffix follow it. */
  readonly cells: Key
  /**
   * Prefix of the notes. The suffix of an entry follows it, which another process has changed or which could not be
   * indexed.
   */
  readonly changedEntries: Key
  /**
   * Prefix of the records of flaws. The suffix of an entry follows it, which shared a unique key when it was indexed.
   */
  readonly flawedEntries: Key
  /** Key of the cell that says up to which entry a new generation is built. */
  readonly buildProgress: Key
  /**
   * The error for reads, if this process's `of` gives other keys than the `of` that built these cells. This process
   * then neither reads nor updates the cells.
   */
  mismatch: StoreError | undefined = undefined
  /**
   * Whether this process's code has built these cells, or was compared with all of them (`indexVerification.ts`). Until then this
   * process neither reads nor updates the cells.
   */
  isVerified = false
  readonly #entryKey: KeyOf<K>
  readonly #options: Keyed<K, V>
  readonly #indexKeys: IndexKeys
  readonly #computed = new WeakMap<TxView, Map<Key, { value: Value; found: Result.Result<EntryCells, StoreError> }>>()

  constructor(base: Collection<V>, entryKey: KeyOf<K>, generation: Generation, options: Keyed<K, V>) {
    this.id = generation.id
    this.name = generation.name
    this.isUnique = generation.isUnique
    this.kind = generation.isTotal === true ? "total" : "index"
    this.label = `${this.kind} ${JSON.stringify(this.name)} of map ${JSON.stringify(base.name)}`
    this.key = new KeyOf(options.key, this.label)
    this.base = base
    this.cells = cellPrefix(base.meta, generation.isTotal === true ? "totalCount" : "by", generation)
    this.changedEntries = cellPrefix(base.meta, "todo", generation)
    this.flawedEntries = cellPrefix(base.meta, "flaw", generation)
    this.buildProgress = cellPrefix(base.meta, "build", generation)
    this.#entryKey = entryKey
    this.#options = options
    this.#indexKeys = new IndexKeys((tx, cellKey, value) => this.#partsOf(tx, cellKey, value))
  }

  suffixOf(cellKey: Key): Key {
    return cellKey.slice(this.base.items.length)
  }

  /**
   * Returns the index cells of an entry, or the reason why this process can't compute them. Throws if a new value has
   * no valid index keys.
   */
  cellsOf(tx: TxView, cellKey: Key, value: Value | undefined, isNew = false): Result.Result<EntryCells, StoreError> {
    if (value === undefined) return Result.succeed(noCells)
    const entry = this.#decodeEntry(tx, cellKey, value)
    if (Result.isFailure(entry)) return Result.fail(entry.failure)
    // The key of an index cell also contains the entry's key, and both together may exceed `keyBytes`. For a stored
    // entry that is a flaw. A new entry needs no check here, because `TxView.set` refuses its cell.
    const maxLength = isNew ? Infinity : limitsOf(tx).keyBytes
    try {
      const found = this.encode(...entry.success)
      if (found.every((cell) => this.keyLengthOf(cell, cellKey) <= maxLength)) return Result.succeed(new Set(found))
      return Result.fail(cannotIndex(cellKey, "its key and its index key are too long together (the limit keyBytes)"))
    } catch (error) {
      if (isNew) throw error
      const why = this.kind === "total" ? "`of` or `sum` fails for it" : "`of` throws, or returns an invalid key"
      return Result.fail(cannotIndex(cellKey, `${why}: ${String(error)}`))
    }
  }

  /** Calls `of`, and encodes its keys. Throws if one is not valid. */
  protected encode(value: V, key: K): ReadonlyArray<Key> {
    return this.#options.of(value, key).map((each) => this.key.encode(this.cells, each))
  }

  /** Returns the length of the key under which a cell of an entry is stored. */
  protected keyLengthOf(cell: Key, cellKey: Key): number {
    return cell.length + cellKey.length - this.base.items.length
  }

  /** Whether `encode` may use the key of an entry. */
  protected get needsEntryKey(): boolean {
    return this.#options.of.length !== 1
  }

  /** Returns the keys in the store that record the cells of an entry. */
  storedKeysOf(entrySuffix: Key, cells: EntryCells): ReadonlyArray<Key> {
    return Array.from(cells, (cell) => cell + entrySuffix)
  }

  /** Whether one of the `storedKeysOf` of an entry holds what the entry's cells ask for. */
  isStored(tx: TxView, key: Key, _cells: EntryCells): boolean {
    return tx.get(key) !== undefined
  }

  /**
   * Like `cellsOf`, for a caller that goes on to read these cells. Its operation runs again after that fetch. If `of` then
   * gave other keys, as with a clock in it, the operation would fetch for ever. So an attempt computes them once.
   */
  cellsToRead(tx: TxView, cellKey: Key, value: Value | undefined): Result.Result<EntryCells, StoreError> {
    if (value === undefined) return Result.succeed(noCells)
    if (!this.#computed.has(tx)) this.#computed.set(tx, new Map())
    const computed = this.#computed.get(tx)!
    const known = computed.get(cellKey)
    const isSame = (other: Value) =>
      schemaNumberOf(other.bytes) === schemaNumberOf(value.bytes) &&
      expiryOf(other) === expiryOf(value) &&
      hasSameContent(other, value)
    if (known !== undefined && isSame(known.value)) return known.found
    const found = this.cellsOf(tx, cellKey, value)
    computed.set(cellKey, { value, found })
    return found
  }

  /** Returns the arguments of `of` for an entry. */
  #decodeEntry(tx: TxView, cellKey: Key, value: Value): Result.Result<readonly [V, K], StoreError> {
    const read = this.base.values.decodeOrError(tx, value, cellKey)
    if (Result.isFailure(read)) return Result.fail(read.failure)
    const key = tryRead(() => this.#entryKey.decode(cellKey, this.base.items.length))
    // A newer release may have written a key that this process can't decode. If `of` takes only the value, the entry
    // can be indexed all the same.
    if (Result.isFailure(key) && this.needsEntryKey) return Result.fail(key.failure)
    return Result.succeed([read.success, Result.getOrUndefined(key) as K])
  }

  /** Returns the index keys of an entry without encoding them, or none if this process can't compute them. */
  #partsOf(tx: TxView, cellKey: Key, value: Value): ReadonlyArray<unknown> {
    const entry = this.#decodeEntry(tx, cellKey, value)
    try {
      return Result.isFailure(entry) ? [] : this.key.partsOf(this.#options.of(...entry.success))
    } catch {
      // The caller then asks `cellsOf`, which says what is wrong.
      return []
    }
  }

  /**
   * Whether a newer release has written a value, so that it may have fields that this process does not see. The
   * writer's `of` may have used these fields.
   */
  #isNewer(tx: TxView, value: Value): boolean {
    return (
      value.codec !== this.base.codec && this.base.values.readingOf(tx, schemaNumberOf(value.bytes))?.how === "newer"
    )
  }

  // Writes -----------------------------------------------------------------------------------------------------------

  /**
   * Updates the index for the change of one entry. Before it checks unique keys, it calls `catchUp` with the ranges
   * that it will read. Throws `StoreError` (`NotUnique`).
   */
  update(
    tx: TxView,
    cellKey: Key,
    old: Value | undefined,
    next: Value | undefined,
    catchUp: (ranges: ReadonlyArray<CellRange>) => void
  ): void {
    const entrySuffix = this.suffixOf(cellKey)
    const known = this.cellsOf(tx, cellKey, old)
    // This process can't index the old value, so the entry has a note instead of index cells. The note is deleted with
    // its value, so that an interrupted take can write it back.
    if (Result.isFailure(known)) tx.delete(this.changedEntries + entrySuffix, presenceMarker)
    const before = Result.getOrElse(known, () => noCells)
    const after = Result.getOrThrow(this.cellsOf(tx, cellKey, next, true))
    const isKnown = old === undefined || !this.#isNewer(tx, old)
    const added = [...after].filter((cell) => !isKnown || !before.has(cell))
    if (this.isUnique && added.length > 0) {
      catchUp(added.map(holdersOf))
      for (const cell of added) {
        const other = this.otherHolder(tx, cell, entrySuffix)
        if (other !== undefined) throw this.#notUnique(entrySuffix, other)
      }
    }
    // The cells are deleted with a value, so that an interrupted take can write them back (`TakenItems.ts`).
    const held = this.isUnique ? uniqueMarker : presenceMarker
    for (const cell of before) if (!after.has(cell)) tx.delete(cell + entrySuffix, held)
    for (const cell of added) tx.set(cell + entrySuffix, presenceMarker)
  }

  /** Writes the cells of entries that are stored already, as far as this process can compute them. */
  store(tx: TxView, entries: ReadonlyArray<IndexedEntry>): void {
    for (const { entrySuffix, found } of entries) {
      if (Result.isSuccess(found)) for (const cell of found.success) tx.set(cell + entrySuffix, presenceMarker)
    }
  }

  /**
   * Returns the suffix of another entry that has the index key of `cell`, if there is any. Stale cells and expired
   * entries don't count.
   */
  otherHolder(tx: TxView, cell: Key, entrySuffix: Key): Key | undefined {
    for (let range = holdersOf(cell); ;) {
      const found = tx.range(range)
      for (const { key } of found) {
        const row = this.#rowOf(key)
        if (row.entrySuffix === entrySuffix) continue
        if (this.#statusOf(tx, row, tx.get(row.cellKey)) === "current") return row.entrySuffix
      }
      if (found.length < range.limit!) return undefined
      range = { ...range, start: successor(found.at(-1)!.key), limit: 2 * found.length }
    }
  }

  #notUnique(entrySuffix: Key, other: Key): StoreError {
    const { name } = this
    return notUnique(
      `Entry ${formatEntry(entrySuffix)} of map ${JSON.stringify(this.base.name)} has the same ${name} as entry ${formatEntry(other)}. Nothing was written. Choose another one, or change that entry first`,
      { index: name, key: formatEntry(other) }
    )
  }

  // Reads ------------------------------------------------------------------------------------------------------------

  #rowOf(key: Key): Row {
    const { next, part } = decodePart(key, this.cells.length)
    const entrySuffix = key.slice(next)
    return { key, part, entrySuffix, cellKey: this.base.items + entrySuffix }
  }

  /**
   * Compares an index cell with `value`, its entry:
   * - `current`: the entry has this index key. If this process can't compute the entry's keys, it trusts the process
   *   that wrote the cell.
   * - `hidden`: reads skip the cell, but must not remove it. The entry has expired, or a newer release may see other
   *   keys in it.
   * - `stale`: the entry is gone or has other keys now. The cell can be removed.
   */
  #statusOf(
    tx: TxView,
    { cellKey, entrySuffix, key, part }: Row,
    value: Value | undefined
  ): "current" | "hidden" | "stale" {
    if (value === undefined) return "stale"
    if (isExpiredNow(tx, value)) return "hidden"
    if (this.#indexKeys.includes(tx, cellKey, value, part)) return "current"
    const found = this.cellsOf(tx, cellKey, value)
    if (Result.isFailure(found) || found.success.has(key.slice(0, -entrySuffix.length))) return "current"
    return this.#isNewer(tx, value) ? "hidden" : "stale"
  }

  /**
   * Checks that this process's `of` agrees with the stored index. Returns `SchemaMismatch` if one of these entries
   * lacks an index cell and has no note. By the invariant, a different `of` must have indexed that entry.
   */
  compare(tx: TxView, entrySuffixes: ReadonlyArray<Key>): StoreError | undefined {
    tx.prefetch(
      entrySuffixes.map((entrySuffix) => this.base.items + entrySuffix),
      []
    )
    const expected = entrySuffixes.flatMap((entrySuffix) => {
      const cellKey = this.base.items + entrySuffix
      const found = this.cellsToRead(tx, cellKey, tx.get(cellKey))
      if (Result.isFailure(found)) return []
      const keys = this.storedKeysOf(entrySuffix, found.success).slice(-maxComparedCells)
      return keys.map((key) => ({ entrySuffix, key, cells: found.success }))
    })
    tx.prefetch(
      expected.flatMap(({ entrySuffix, key }) => [key, this.changedEntries + entrySuffix]),
      []
    )
    const missing = expected.find(
      ({ cells, entrySuffix, key }) =>
        !this.isStored(tx, key, cells) && tx.get(this.changedEntries + entrySuffix) === undefined
    )
    return missing && this.differsAt(missing.entrySuffix)
  }

  /** Returns the error for an entry whose stored index keys are not those of this process. */
  differsAt(entrySuffix: Key): StoreError {
    const next = (this.#options.version ?? 1) + 1
    const [what, code] = this.kind === "total" ? ["keys or another amount", "`of`, its `sum`"] : ["keys", "`of`"]
    return schemaMismatch(
      `The ${this.label} has other ${what} for entry ${formatEntry(entrySuffix)} than this process computes, so its ${code} or a migration has changed. Nothing was read or written. ` +
        `Give the ${this.kind} \`version: ${next}\`, and it is built anew. If no process with the other code runs, Migrations.migrate mends it, too`,
      { collection: this.base.name }
    )
  }

  /** Whether this process can decode an entry. If it then finds no index keys for the entry, `of` is the reason. */
  canDecode(tx: TxView, cellKey: Key, value: Value): boolean {
    return Result.isSuccess(this.#decodeEntry(tx, cellKey, value))
  }

  /**
   * Returns the index cells of a range that are `current`, with their entries, up to the range's limit. Leaves out the
   * entries whose keys are in `skipped`. Removes some of the stale cells that it passes, so that they don't pile up.
   * Throws `StoreError` (`SchemaMismatch`) if the cells only look stale because `of` has changed.
   */
  matches(tx: TxView, range: CellRange, skipped?: ReadonlyMap<Key, unknown>): ReadonlyArray<Match> {
    const { limit = Infinity, reverse } = range
    const out: Array<Match> = []
    const stale: Array<Row> = []
    let { end, start } = range
    for (let count = range.limit; out.length < limit; count = Math.max(count, Math.min(2 * count, maxRemovedCells))) {
      const cells = tx.range({ start, end, limit: count, reverse }).map(({ key }) => this.#rowOf(key))
      tx.prefetch(
        cells.map(({ cellKey }) => cellKey),
        []
      )
      for (const row of cells) {
        if (out.length === limit) break
        if (skipped?.has(row.cellKey) === true) continue
        const value = tx.get(row.cellKey)
        const status = this.#statusOf(tx, row, value)
        if (status === "stale" && stale.length < maxRemovedCells) stale.push(row)
        if (status === "current") out.push({ key: row.key, item: { key: row.cellKey, value: value! } })
      }
      if (count === undefined || cells.length < count) break
      if (reverse === true) end = cells.at(-1)!.key
      else start = successor(cells.at(-1)!.key)
    }
    if (stale.length === 0) return out
    const mismatch = this.compare(
      tx,
      stale.map(({ entrySuffix }) => entrySuffix)
    )
    if (mismatch !== undefined) throw mismatch
    for (const { key } of stale) tx.delete(key, presenceMarker)
    return out
  }
}

/** The error for a stored entry that has no valid index cells. */
export const cannotIndex = (cellKey: Key, why: string): StoreError =>
  undecodable(
    `The entry is unchanged, but ${why}. Change or remove the entry, or correct the index and raise its \`version\``,
    { key: format(cellKey) }
  )

/** Returns the range of the first index cells with the index key of `cell`. */
export const holdersOf = (cell: Key): CellRange => ({ start: cell, end: prefixEnd(cell), limit: holdersPerRead })
