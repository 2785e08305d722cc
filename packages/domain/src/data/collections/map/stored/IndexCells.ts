/**
 * Reads and writes the cells of one generation of an index. `MapIndexes.ts` calls it for each change of an entry, and
 * `indexReads.ts` for each read. `of` is the function of the index that gives an entry's index keys.
 *
 * There are two forms of index cell:
 * - Usually the cell's key is the index key, followed by the key of the entry. So the cells are in the order of the
 *   index keys.
 * - In a unique index, the cell's key is only the index key, and its value names the entry that owns it. So checking a
 *   unique key reads one cell. A write that gives an entry a unique key claims that key.
 *
 * Stored entries may still share a unique key, as after an import. Each but the owner is a duplicate. It gets a cell of
 * the usual form, and a `dup` cell that records the violation. An index key with a null field need not be unique, so
 * it always has the usual form.
 *
 * The invariants: each entry has all its index cells, or is *pending*: a `todo` cell says that it has changed. A writer
 * that can't compute the cells of the old value leaves them. Such cells are *stale*, and the entry of each has a *stale
 * flag* (`Generations.ts`).
 */
import * as Result from "effect/Result"
import { notUnique, schemaMismatch } from "../../../../backend/errors.ts"
import { StoreError } from "../../../../backend/StoreError.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import {
  cellPrefix,
  forNewerRelease,
  type Generation,
  labelOf,
  staleFlagOf,
  flagAsStale,
  ownerIn,
  ownerValue,
  splitIndexCell
} from "../../../../core/commits/Generations.ts"
import { type Key, type Part, prefixEnd, successor } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decodePart, formatPart } from "../../../../core/keys/KeyDecode.ts"
import type { Value } from "../../../../core/values/Value.ts"
import { schemaNumberOf } from "../../../../core/values/ValueCodec.ts"
import { expiryOf, hasSameContent } from "../../../../core/values/ValueMetadata.ts"
import { requestSearch } from "../../../expiry/pass.ts"
import { hasExpired } from "../../../expiry/renewals.ts"
import { tryRead } from "../../../schema/CollectionValues.ts"
import { viewIfSufficient } from "../../../schema/migrations/keptFields.ts"
import { wouldStoreInClear } from "../../../schema/keys/encryptedParts.ts"
import { KeyOf } from "../../../schema/keys/Key.ts"
import { turnOf } from "../../../../stm/contention/Contender.ts"
import { limitsOf } from "../../../../stm/kernel/refusals.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import { type Collection, isExpiredNow, presenceMarker } from "../../base/Collection.ts"
import { decodeOnce } from "./decodeOnce.ts"
import type { EntryCells, IndexedEntry } from "./IndexedEntry.ts"
import { IndexKeys } from "./IndexKeys.ts"
import { rangeWithin } from "./IndexRegistry.ts"
import { cannotIndex, cannotIndexSecret, indexKeyTooLong, tooLongTogether, whyNoKeys } from "./keyErrors.ts"
import { unlessPending } from "./todoCells.ts"
import type { Keyed } from "../MapTypes.ts"
import { schemaContextOf } from "../../../../stm/engine/Engine.ts"
import { isMissingSetting } from "../../../schema/synchronous.ts"

/** The maximum number of stale cells that one read removes. */
const maxRemovedCells = 500

/** How many cells `otherHolder` reads at first for a unique key, if the index has duplicates. */
const holdersPerRead = 4

/** The maximum number of index cells of one entry that `compare` looks for. */
const maxComparedCells = 4

/**
 * The maximum number of stale flags that a read fetches. If there are more, the read compares all its cells with their
 * entries.
 */
const maxReadStaleFlags = 256

/** By how many milliseconds the clock of another writer may be ahead of ours. See `mayHaveExpired`. */
const maxSkewMillis = 1_000

const noCells: EntryCells = new Set()

/** An index cell that matches its entry. `item` is the entry. */
export interface Match {
  readonly key: Key
  readonly item: Item
}

/** A parsed index cell. */
export interface Row {
  readonly key: Key
  /** The index key. */
  readonly part: Part
  /** Where the index key ends in `key`. */
  readonly next: number
  readonly entrySuffix: Key
  /** The key of the entry in the store. */
  readonly cellKey: Key
}

/**
 * How an index cell relates to its entry:
 * - `current`: the entry has this index key.
 * - `trusted`: this process can't compute the entry's keys, so it trusts the process that wrote the cell.
 * - `expired`: the entry has expired. Reads skip the cell, but must not remove it.
 * - `hidden`: this process finds other keys for the entry, but can't be sure, for example because a newer release has
 *   written the value. Reads skip the cell, but must not remove it.
 * - `stale`: the entry is gone or has other keys now. The cell can be removed.
 */
type CellStatus = "current" | "trusted" | "expired" | "hidden" | "stale"

/** Whether a read returns the entry of a cell with this status. */
const isVisible = (status: CellStatus): boolean => status === "current" || status === "trusted"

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
  readonly nullableFields: ReadonlyArray<number>
  readonly base: Collection<V>
  /** Prefix of the index cells. The index key follows it. */
  readonly cells: Key
  /**
   * Prefix of the `todo` cells, which the suffix of an entry follows. Such a cell marks the entry as pending: another
   * process has changed it, or it could not be indexed.
   */
  readonly changedEntries: Key
  /** Prefix of the stale flags. */
  readonly staleFlags: Key
  /**
   * Prefix of the `dup` cells, which the suffix of an entry follows. That entry was a duplicate when it was indexed.
   */
  readonly violatingEntries: Key
  /** The range that tells whether a unique index may have duplicates. */
  readonly firstViolation: CellRange
  /** Key of the cell with the progress of the build (backfill), and later with that of a verification of new code. */
  readonly progress: Key
  /**
   * The error for reads, if this process's `of` gives other keys than the `of` that built these cells. This process
   * then neither reads nor updates the cells.
   */
  mismatch: StoreError | undefined = undefined
  /**
   * How many entries are known to match this process's code (`indexVerification.ts`). With `none`, this process neither
   * reads nor updates the cells.
   */
  verified: "none" | "sample" | "all" = "none"
  /** How many failed verifications the generation had when `verified` was set (`IndexRegistry.setRefuted`). */
  refutations: number
  /** An operation calls this when it finds stale flags or pending entries. `MapIndexes` then removes the stale cells. */
  onStaleFlags: (tx: TxView) => void = () => {}
  /**
   * A request calls this when it finds many pending entries. `MapIndexes` then indexes them in the background, because
   * the request may time out before it has indexed them all.
   */
  onBacklog: (tx: TxView) => void = () => {}
  private readonly entryKey: KeyOf<K>
  private readonly options: Keyed<K, V>
  private readonly indexKeys: IndexKeys
  /** What `cellsToRead` has computed in each attempt, by the key of the entry. */
  private readonly cellsByAttempt = new WeakMap<
    TxView,
    Map<Key, { value: Value; found: Result.Result<EntryCells, StoreError> }>
  >()

  constructor(base: Collection<V>, entryKey: KeyOf<K>, generation: Generation, options: Keyed<K, V>) {
    this.id = generation.id
    this.name = generation.name
    this.refutations = generation.refutations ?? 0
    this.isUnique = generation.isUnique
    this.kind = generation.isTotal === true ? "total" : "index"
    this.label = labelOf(base.name, generation)
    this.key = new KeyOf(options.key, this.label, this.kind === "total")
    this.nullableFields = options.nullableFields ?? []
    this.base = base
    this.cells = cellPrefix(base.meta, generation.isTotal === true ? "totalCount" : "by", generation)
    this.changedEntries = cellPrefix(base.meta, "todo", generation)
    this.violatingEntries = cellPrefix(base.meta, "dup", generation)
    this.firstViolation = { ...rangeWithin(this.violatingEntries), limit: 1 }
    this.staleFlags = cellPrefix(base.meta, "stale", generation)
    this.progress = cellPrefix(base.meta, "build", generation)
    this.entryKey = entryKey
    this.options = options
    this.indexKeys = new IndexKeys((tx, cellKey, value) => this.partsOf(tx, cellKey, value))
  }

  /**
   * Whether only one entry may have the index key with which `cell` begins. `cell` may also be a posting
   * (`postingsOf`).
   */
  isUniqueCell(cell: Key): boolean {
    if (!this.isUnique || this.nullableFields.length === 0) return this.isUnique
    // The cast is right, because only an index of several fields has nullable ones.
    return !(decodePart(cell, this.cells.length).part as ReadonlyArray<Part>).includes(null)
  }

  /** Returns the given cells or postings whose index key must be unique. */
  uniqueAmong(cells: Iterable<Key>): ReadonlyArray<Key> {
    return this.isUnique ? [...cells].filter((cell) => this.isUniqueCell(cell)) : []
  }

  suffixOf(cellKey: Key): Key {
    return cellKey.slice(this.base.items.length)
  }

  /**
   * Returns the index cells of an entry, or the reason why this process can't compute them. `isNew` says that the value
   * is being written now. If such a value has no valid index keys, this throws.
   */
  cellsOf(tx: TxView, cellKey: Key, value: Value | undefined, isNew = false): Result.Result<EntryCells, StoreError> {
    if (value === undefined) return Result.succeed(noCells)
    const entry = this.decodeEntry(tx, cellKey, value)
    if (Result.isFailure(entry)) return Result.fail(entry.failure)
    // An index key and the entry's key together may exceed `keyBytes`. For a stored entry that is a violation. The
    // limit also holds in a unique index, because the entry may become a duplicate.
    const maxLength = limitsOf(tx).keyBytes
    let length: number
    try {
      const found = this.encode(tx, ...entry.success)
      if (isNew && this.revealsSecret(tx, ...entry.success)) throw wouldStoreInClear(this.label)
      const long = found.find((cell) => this.keyLengthOf(cell, cellKey) > maxLength)
      if (long === undefined) return Result.succeed(new Set(found))
      length = this.keyLengthOf(long, cellKey)
    } catch (error) {
      const reason = StoreError.is(error) ? error.reason : undefined
      if (reason?._tag !== "LimitExceeded" || reason.limit !== "keyBytes") {
        if (isNew || isMissingSetting(error)) throw error
        return Result.fail(cannotIndex(cellKey, `${whyNoKeys(this.kind, this.options)}: ${String(error)}`))
      }
      // The codec knows only the highest limit that any store allows. This store may have a lower one.
      length = reason.actual
    }
    if (isNew) throw indexKeyTooLong(this.label, cellKey, length, maxLength)
    return Result.fail(cannotIndex(cellKey, tooLongTogether(length, maxLength)))
  }

  /** Returns the index cells of a value that is being written. Throws if it has no valid index keys. */
  newCellsOf(tx: TxView, cellKey: Key, value: Value | undefined): EntryCells {
    return Result.getOrThrow(this.cellsOf(tx, cellKey, value, true))
  }

  /**
   * Returns the encoded index keys of an entry, even if they are too long to be stored. Returns `undefined` if the
   * entry can't be decoded, or `of` gives no valid keys.
   */
  wantedCellsOf(tx: TxView, cellKey: Key, value: Value): ReadonlyArray<Key> | undefined {
    const entry = this.decodeEntry(tx, cellKey, value)
    if (Result.isFailure(entry)) return undefined
    // `encodePart` throws if the cast is wrong.
    const encode = () =>
      this.key
        .partsOf(this.options.of(...entry.success), schemaContextOf(tx))
        .map((part) => this.cells + encodePart(part as Part))
    return Result.getOrUndefined(Result.try(encode))
  }

  /** Calls `of`, and encodes its keys. Throws if one is not valid. */
  protected encode(tx: TxView, value: V, key: K): ReadonlyArray<Key> {
    const context = schemaContextOf(tx)
    return this.options.of(value, key).map((each) => this.key.encode(this.cells, each, context))
  }

  /** Whether a Schema transforms a part of the keys, and so may encrypt it. */
  get hasTransformedKeys(): boolean {
    const { isEncrypted, returnsEncrypted, sumsEncrypted } = this.options
    return (isEncrypted ?? returnsEncrypted ?? sumsEncrypted ?? this.key.isEncrypted) !== undefined
  }

  /** Whether the keys of an entry have a part that its Schema encrypts. Cells that exist already can still be read. */
  private revealsSecret(tx: TxView, value: V, key: K): boolean {
    const { fields, isEncrypted, of, returnsEncrypted, sumsEncrypted } = this.options
    if (sumsEncrypted?.(value, key, schemaContextOf(tx)) === true) return true
    if (fields !== undefined) return isEncrypted?.(value, schemaContextOf(tx)) === true
    if (returnsEncrypted?.(value, key, schemaContextOf(tx)) === true) return true
    const inKey = this.key.isEncrypted
    return inKey !== undefined && of(value, key).some((each) => inKey(each, schemaContextOf(tx)))
  }

  /** Returns the cells that were `found` for a stored entry, unless it would reveal a secret to store them. */
  ifStorable(
    tx: TxView,
    cellKey: Key,
    value: Value | undefined,
    found: Result.Result<EntryCells, StoreError>
  ): typeof found {
    if (!this.hasTransformedKeys || value === undefined || Result.isFailure(found)) return found
    const entry = Result.getOrThrow(this.decodeEntry(tx, cellKey, value))
    return this.revealsSecret(tx, ...entry) ? Result.fail(cannotIndexSecret(cellKey, this.label)) : found
  }

  /** Returns the length of the key under which a cell of an entry is stored. */
  protected keyLengthOf(cell: Key, cellKey: Key): number {
    return cell.length + cellKey.length - this.base.items.length
  }

  /** Whether `encode` may use the key of an entry. It does not if `of` declares only one parameter, the value. */
  protected get needsEntryKey(): boolean {
    return this.options.of.length !== 1
  }

  /**
   * Like `cellsOf`, but computes the cells only once per attempt. It is for a caller that then reads these cells.
   * The engine then fetches them, and runs the operation again. If `of` gave other keys each time, for example because
   * it reads a clock, the operation would fetch forever.
   */
  cellsToRead(tx: TxView, cellKey: Key, value: Value | undefined): Result.Result<EntryCells, StoreError> {
    if (value === undefined) return Result.succeed(noCells)
    if (!this.cellsByAttempt.has(tx)) this.cellsByAttempt.set(tx, new Map())
    const cellsByAttempt = this.cellsByAttempt.get(tx)!
    const known = cellsByAttempt.get(cellKey)
    const isSame = (other: Value) =>
      schemaNumberOf(other.bytes) === schemaNumberOf(value.bytes) &&
      expiryOf(other) === expiryOf(value) &&
      hasSameContent(other, value)
    if (known !== undefined && isSame(known.value)) return known.found
    const found = this.cellsOf(tx, cellKey, value)
    cellsByAttempt.set(cellKey, { value, found })
    return found
  }

  /** Returns the arguments of `of` for an entry. */
  private decodeEntry(tx: TxView, cellKey: Key, value: Value): Result.Result<readonly [V, K], StoreError> {
    const read = decodeOnce(this.base, tx, cellKey, value)
    const key = tryRead(() => this.entryKey.decode(cellKey, this.base.items.length, schemaContextOf(tx)))
    const entryKey = Result.getOrUndefined(key) as K
    // If this process can't read a newer release's value, the index may need only the fields that were kept.
    const decoded = Result.isSuccess(read)
      ? read.success
      : this.base.values.decodeKept(tx, value, cellKey, (kept) => this.encode(tx, kept, entryKey))
    if (Result.isFailure(read) && decoded === undefined) return Result.fail(read.failure)
    // A newer release may have written a key that this process can't decode. If `of` takes only the value, the entry
    // can be indexed all the same.
    if (Result.isFailure(key) && this.needsEntryKey) return Result.fail(key.failure)
    return Result.succeed([decoded as V, entryKey])
  }

  /** Whether the cells of an entry follow from some of its fields alone. */
  needsOnly(tx: TxView, { key, value }: Item, fields: ReadonlyArray<string>): boolean {
    const entry = this.decodeEntry(tx, key, value)
    if (Result.isFailure(entry)) return true
    const [decoded, entryKey] = entry.success
    const get = (name: string) => Reflect.get(Object(decoded), name)
    return viewIfSufficient(fields, get, (view) => this.encode(tx, view, entryKey)) !== undefined
  }

  /** Returns the index keys of an entry without encoding them, or none if this process can't compute them. */
  private partsOf(tx: TxView, cellKey: Key, value: Value): ReadonlyArray<unknown> {
    const entry = this.decodeEntry(tx, cellKey, value)
    try {
      return Result.isFailure(entry) ? [] : this.key.partsOf(this.options.of(...entry.success), schemaContextOf(tx))
    } catch {
      // The caller then asks `cellsOf`, which says what is wrong.
      return []
    }
  }

  /**
   * Whether a newer release has written a value, so that it may have fields that this process does not see. The
   * writer's `of` may have used these fields.
   */
  private isNewer(tx: TxView, value: Value): boolean {
    return (
      value.codec !== this.base.codec && this.base.values.readingOf(tx, schemaNumberOf(value.bytes))?.how === "newer"
    )
  }

  // Writes -----------------------------------------------------------------------------------------------------------

  /**
   * Call this after indexing a value. If a newer release may find other keys for it, the entry becomes pending for that
   * release. It can't if the index only names fields.
   */
  leaveToNewerRelease(tx: TxView, entrySuffix: Key, value: Value | undefined): void {
    const { fields, sum } = this.options
    if (!this.base.values.hasNewerSchema(tx) || (fields !== undefined && sum === undefined)) return
    const todo = this.changedEntries + forNewerRelease + entrySuffix
    if (value !== undefined && this.isNewer(tx, value)) tx.set(todo, presenceMarker)
    else tx.delete(todo)
  }

  /**
   * Updates the index for an entry that changes from `old` to `next`. `after` has the index cells of `next`. If the
   * entry claims unique keys, this first calls `beforeUniqueCheck` with their cells, and then checks them. Throws
   * `StoreError` (`NotUnique`) if another entry has one of them.
   */
  update(
    tx: TxView,
    cellKey: Key,
    old: Value | undefined,
    next: Value | undefined,
    after: EntryCells,
    beforeUniqueCheck: (cellKey: Key, cells: ReadonlyArray<Key>) => void
  ): void {
    const entrySuffix = this.suffixOf(cellKey)
    const known = this.isUnique ? this.cellsToRead(tx, cellKey, old) : this.cellsOf(tx, cellKey, old)
    // This process can't index the old value, so the entry may be pending, without index cells. Delete its `todo` cell.
    // The deletion names the cell's value, so that the cell comes back if an interrupted take puts the entry back.
    if (Result.isFailure(known)) tx.delete(this.changedEntries + entrySuffix, presenceMarker)
    const before = Result.getOrElse(known, () => noCells)
    const isKnown = old === undefined || (Result.isSuccess(known) && !this.isNewer(tx, old))
    if (!isKnown) flagAsStale(tx, this.staleFlags, entrySuffix)
    if (!isKnown && next === undefined) requestSearch(tx, this.base)
    // If the old value has expired, another entry may have taken its unique keys since.
    const hasCells = isKnown && !(this.isUnique && old !== undefined && next !== undefined && isExpiredNow(tx, old))
    const added = [...after].filter((cell) => !hasCells || !before.has(cell))
    const claimed = this.uniqueAmong(added)
    if (claimed.length > 0) {
      beforeUniqueCheck(cellKey, claimed)
      for (const cell of claimed) {
        const other = this.otherHolder(tx, cell, entrySuffix)
        if (other !== undefined) throw this.notUnique(entrySuffix, other)
      }
    }
    const releasedCells = this.isUnique && this.uniqueAmong(after).length === 0 ? this.uniqueAmong(before) : []
    if (releasedCells.length > 0) tx.prefetch(releasedCells, [this.firstViolation])
    for (const cell of before) if (!after.has(cell)) this.remove(tx, cell, entrySuffix, next === undefined)
    if (isKnown ? releasedCells.length > 0 : this.isUnique && next === undefined) this.removeViolation(tx, entrySuffix)
    for (const cell of added) this.add(tx, cell, entrySuffix, !hasCells)
  }

  /**
   * Deletes an index cell. Each deletion names the cell's value, so that the engine can write the cell back if the
   * take of the entry is interrupted (`TakenItems.ts`).
   */
  private remove(tx: TxView, cell: Key, entrySuffix: Key, isEntryRemoved: boolean): void {
    if (!this.isUniqueCell(cell)) return tx.delete(cell + entrySuffix, presenceMarker)
    const owner = tx.get(cell)
    if (owner !== undefined && ownerIn(owner) === entrySuffix) return tx.delete(cell, owner)
    // The entry does not own this key: it is a duplicate, or is still pending, or has lost the key when it expired. If
    // an interrupted take puts the entry back, it must be indexed anew. Deleting its `todo` cell with a value achieves
    // that, because the engine then writes that cell back, too.
    if (isEntryRemoved) tx.delete(this.changedEntries + entrySuffix, presenceMarker)
    // If the entry was pending, it may have stale cells. Without its `todo` cell, the catch-up (`indexEntries.ts`)
    // would miss them, so ask for their removal now.
    if (isEntryRemoved) this.onStaleFlags(tx)
    if (this.hasDuplicates(tx) && tx.get(cell + entrySuffix) !== undefined)
      tx.delete(cell + entrySuffix, presenceMarker)
  }

  /**
   * Deletes the `dup` cell of an entry that no longer has a unique key. That cell contains the entry's key, which may
   * be personal data, so it must not be left behind.
   */
  private removeViolation(tx: TxView, entrySuffix: Key): void {
    const cell = this.violatingEntries + entrySuffix
    if (tx.peek(this.firstViolation).length > 0 && tx.get(cell) !== undefined) tx.delete(cell, presenceMarker)
  }

  /**
   * Writes an index cell. For a unique key, the entry becomes the owner if the key is free, or if its owner is stale or
   * has expired. Otherwise the entry is stored as a duplicate.
   */
  private add(tx: TxView, cell: Key, entrySuffix: Key, mayBeDuplicate: boolean): void {
    if (!this.isUniqueCell(cell)) return tx.set(cell + entrySuffix, presenceMarker)
    const value = tx.get(cell)
    const owner = value && this.rowOf({ key: cell, value })
    if (owner?.entrySuffix === entrySuffix) return
    const status = owner === undefined ? "stale" : this.statusOf(tx, owner)
    if (status === "stale" || status === "expired") {
      tx.set(cell, ownerValue(entrySuffix))
      if (mayBeDuplicate) tx.delete(cell + entrySuffix)
    } else {
      tx.set(cell + entrySuffix, presenceMarker)
      tx.set(this.violatingEntries + entrySuffix, presenceMarker)
    }
  }

  /** Writes the cells of entries that are stored already, as far as this process can compute them. */
  store(tx: TxView, entries: ReadonlyArray<IndexedEntry>): void {
    for (const { entrySuffix, found, isLive } of entries) {
      for (const cell of Result.getOrElse(found, () => noCells))
        if (isLive || !this.isUniqueCell(cell) || tx.get(cell) === undefined) this.add(tx, cell, entrySuffix, true)
    }
  }

  /**
   * Whether the index may have duplicates, which `dup` cells record. Without a `dup` cell, the owner is the only entry
   * that can have a unique key. A wrong `true` only costs reads. So this peeks first, and needs no round trip after
   * each such cell that the transaction deletes.
   */
  private hasDuplicates(tx: TxView): boolean {
    return tx.peek(this.firstViolation).length > 0 || tx.range(this.firstViolation).length > 0
  }

  /** Prefetches what `otherHolder` reads for these cells. */
  prefetchHolders(tx: TxView, cells: ReadonlyArray<Key>): void {
    tx.prefetch(cells, [this.firstViolation])
    const ranges = this.hasDuplicates(tx) ? cells.map(holderRangeOf) : []
    tx.prefetch([], ranges)
    const owners = cells.flatMap((key) => {
      const value = tx.get(key)
      return value === undefined ? [] : [{ key, value }]
    })
    this.prefetchStatus(
      tx,
      [...owners, ...ranges.flatMap((range) => tx.peek(range))].map((cell) => this.rowOf(cell))
    )
  }

  /** Fetches what `update` of a unique index reads to remove the cells of some stored entries. */
  prefetchOldCells(tx: TxView, items: ReadonlyArray<Item>): void {
    const own = items.flatMap(({ key: cellKey, value }) => {
      const cells = Result.getOrElse(this.cellsToRead(tx, cellKey, value), () => noCells)
      return this.uniqueAmong(cells).map((cell) => ({ cell, entrySuffix: this.suffixOf(cellKey) }))
    })
    if (own.length === 0) return
    tx.prefetch(
      own.map(({ cell }) => cell),
      [this.firstViolation]
    )
    if (!this.hasDuplicates(tx)) return
    tx.prefetch(
      own.flatMap(({ cell, entrySuffix }) => [cell + entrySuffix, this.violatingEntries + entrySuffix]),
      []
    )
  }

  /**
   * Returns the suffix of another entry that has the index key of `cell`, if there is any. Stale cells and expired
   * entries don't count.
   */
  otherHolder(tx: TxView, cell: Key, entrySuffix: Key): Key | undefined {
    const findOtherIn = (cells: ReadonlyArray<Item>) =>
      cells
        .map((each) => this.rowOf(each))
        .find((row) => row.entrySuffix !== entrySuffix && isVisible(this.statusOf(tx, row)))?.entrySuffix
    if (!this.hasDuplicates(tx)) {
      const value = tx.get(cell)
      return value && findOtherIn([{ key: cell, value }])
    }
    for (let range = holderRangeOf(cell); ;) {
      const found = tx.range(range)
      const other = findOtherIn(found)
      if (other !== undefined || found.length < range.limit!) return other
      range = { ...range, start: successor(found.at(-1)!.key), limit: 2 * found.length }
    }
  }

  private notUnique(entrySuffix: Key, other: Key): StoreError {
    const { name } = this
    return notUnique(
      `Entry ${formatEntry(entrySuffix)} of map ${JSON.stringify(this.base.name)} has the same ${name} as entry ${formatEntry(other)}. Nothing was written. Choose another one, or change that entry first`,
      { index: name, key: formatEntry(other), collection: this.base.name }
    )
  }

  /** Returns the error for a lookup of a unique key that these entries share. More entries may share it. */
  sharedBy(cellKeys: ReadonlyArray<Key>): StoreError {
    const entries = cellKeys.map((cellKey) => formatEntry(this.suffixOf(cellKey)))
    const all = `${entries.join(", ")}${entries.length === holdersPerRead ? " and perhaps more" : ""}`
    return notUnique(
      `The unique ${this.label} has the same key for the entries ${all}. Nothing was read. Change or remove all but one. \`entries({ equals: key })\` returns them`,
      { index: this.name, key: entries[1]!, collection: this.base.name }
    )
  }

  // Postings ---------------------------------------------------------------------------------------------------------

  /**
   * Returns the postings of an entry: each of its index cells, followed by the entry's suffix. Postings sort in the
   * store's order.
   */
  postingsOf(entrySuffix: Key, cells: EntryCells): ReadonlyArray<Key> {
    // `join` makes a flat string, which sorts faster and keeps nothing of the entry in memory.
    return Array.from(cells, (cell) => [cell, entrySuffix].join(""))
  }

  /** Returns the cell and the entry's suffix of a posting. */
  splitPosting(posting: Key): readonly [Key, Key] {
    const { next } = decodePart(posting, this.cells.length)
    return [posting.slice(0, next), posting.slice(next)]
  }

  /**
   * Writes postings while the generation is `building`. An entry may have changed since the build has read it. That
   * does no harm: its writer has marked it as pending, and has set its stale flag.
   */
  addPostings(tx: TxView, postings: ReadonlyArray<Key>): void {
    const pairs = this.uniqueAmong(postings).map((posting) => this.splitPosting(posting))
    tx.prefetch(
      pairs.map(([cell]) => cell),
      []
    )
    for (const posting of postings) if (!this.isUniqueCell(posting)) tx.set(posting, presenceMarker)
    for (const [cell, entrySuffix] of pairs) {
      const owner = tx.get(cell)
      if (owner === undefined) tx.set(cell, ownerValue(entrySuffix))
      // Two entries seem to share a unique key, but one of them may have changed since the build has read it. So mark
      // this entry as pending. After the build, it is indexed again, and that reads both entries.
      else if (ownerIn(owner) !== entrySuffix) tx.set(this.changedEntries + entrySuffix, presenceMarker)
    }
  }

  /** Returns the suffixes of the entries whose postings the store lacks. */
  lacking(tx: TxView, postings: ReadonlyArray<Key>): ReadonlyArray<Key> {
    const rest = this.isUnique ? this.withoutOwners(tx, postings) : postings
    tx.prefetch(rest, [])
    return rest.filter((posting) => tx.get(posting) === undefined).map((posting) => this.splitPosting(posting)[1])
  }

  /** Leaves out the postings whose entry already owns that unique key in the store. */
  private withoutOwners(tx: TxView, postings: ReadonlyArray<Key>): ReadonlyArray<Key> {
    const pairs = postings.map((posting) => this.splitPosting(posting))
    tx.prefetch(
      pairs.map(([cell]) => cell),
      []
    )
    return postings.filter((_, i) => {
      const owner = tx.get(pairs[i]![0])
      return owner === undefined || ownerIn(owner) !== pairs[i]![1]
    })
  }

  /**
   * Returns those of the given entries that lack an index cell although they are not pending. By the invariant, that
   * can only mean that a different `of` has indexed them. Looks for at most `maxCells` cells of each entry.
   */
  missingAmong(tx: TxView, entrySuffixes: ReadonlyArray<Key>, maxCells = Infinity): ReadonlyArray<Key> {
    const { items } = this.base
    const cellKeys = entrySuffixes.map((entrySuffix) => items + entrySuffix)
    tx.prefetch(cellKeys, [])
    const failed: Array<Key> = []
    const postings = entrySuffixes.flatMap((entrySuffix) => {
      const value = tx.get(items + entrySuffix)
      if (value === undefined || this.mayHaveExpired(tx, value)) return []
      const found = this.cellsToRead(tx, items + entrySuffix, value)
      if (Result.isSuccess(found)) return this.postingsOf(entrySuffix, found.success).slice(-maxCells)
      // If this process can't decode the entry, it trusts the process that could.
      if (this.canDecode(tx, items + entrySuffix, value)) failed.push(entrySuffix)
      return []
    })
    return unlessPending(this, tx, [...new Set([...this.lacking(tx, postings), ...failed])], ["", forNewerRelease])
  }

  /**
   * Whether an entry may have expired for any process. An expired entry loses its unique keys to other entries, and the
   * clocks of their writers may be ahead. So a missing cell of such an entry proves nothing.
   */
  private mayHaveExpired(tx: TxView, value: Value): boolean {
    const expiry = expiryOf(value)
    return expiry !== undefined && expiry <= tx.nowMillis() + (this.isUnique ? maxSkewMillis : 0)
  }

  /** Checks that this process's `of` agrees with the stored index for some entries. Returns `SchemaMismatch` if not. */
  compare(tx: TxView, entrySuffixes: ReadonlyArray<Key>): StoreError | undefined {
    const [missing] = this.missingAmong(tx, entrySuffixes, maxComparedCells)
    return missing === undefined ? undefined : this.differsAt(missing)
  }

  /** Returns the error for an entry whose stored index keys are not those of this process. */
  differsAt(entrySuffix: Key): StoreError {
    const next = (this.options.version ?? 1) + 1
    const [what, code] = this.kind === "total" ? ["keys or a different amount", "`of`, its `sum`"] : ["keys", "`of`"]
    return schemaMismatch(
      `The ${this.label} has different ${what} for entry ${formatEntry(entrySuffix)} than this process computes, so its ${code}, a default or a migration has changed. Nothing was read or written. ` +
        `Give the ${this.kind} \`version: ${next}\`, and it is rebuilt. If it was built by a release that was rolled back, you can instead call DMap.dropUnusedIndexes with a release that lacks it. If no other release runs, Migrations.migrate also fixes it`,
      { collection: this.base.name }
    )
  }

  /** Whether this process can decode an entry. If it then finds no index keys for the entry, `of` is the reason. */
  canDecode(tx: TxView, cellKey: Key, value: Value): boolean {
    return Result.isSuccess(this.decodeEntry(tx, cellKey, value))
  }

  // Reads ------------------------------------------------------------------------------------------------------------

  private rowOf(cell: Item): Row {
    const { entrySuffix, next, part } = splitIndexCell(cell, this.cells.length)
    return { key: cell.key, part, next, entrySuffix, cellKey: this.base.items + entrySuffix }
  }

  /** Returns the keys that `statusOf` reads: the entries, and for each duplicate the cell of its key's owner. */
  private statusKeysOf(rows: ReadonlyArray<Row>): ReadonlyArray<Key> {
    const keys = rows.map(({ cellKey }) => cellKey)
    if (this.isUnique)
      for (const { key, next } of rows) if (next < key.length && this.isUniqueCell(key)) keys.push(key.slice(0, next))
    return keys
  }

  private prefetchStatus(tx: TxView, rows: ReadonlyArray<Row>): void {
    tx.prefetch(this.statusKeysOf(rows), [])
  }

  /** Compares an index cell with its entry. */
  private statusOf(tx: TxView, { cellKey, entrySuffix, key, next, part }: Row): CellStatus {
    const value = tx.get(cellKey)
    if (value === undefined) return "stale"
    if (this.base.isExpired(tx, value, cellKey)) return "expired"
    if (next < key.length && this.isUniqueCell(key)) {
      // This is the cell of a duplicate. If the entry has since become the owner of the key, the cell is left over.
      const owner = tx.get(key.slice(0, next))
      if (owner !== undefined && ownerIn(owner) === entrySuffix) return "stale"
    }
    if (this.indexKeys.includes(tx, cellKey, value, part)) return "current"
    const found = this.cellsOf(tx, cellKey, value)
    if (Result.isFailure(found))
      return this.wantedCellsOf(tx, cellKey, value)?.includes(key.slice(0, next)) === false ? "hidden" : "trusted"
    if (found.success.has(key.slice(0, next))) return "current"
    return this.isNewer(tx, value) ? "hidden" : "stale"
  }

  /**
   * Returns the index cells of a range that match their entries, with these entries, up to the range's limit. Leaves
   * out the entries whose keys are in `skipped`. Throws `StoreError` (`SchemaMismatch`) if cells only look stale
   * because `of` has changed.
   */
  matches(tx: TxView, range: CellRange, skipped?: ReadonlyMap<Key, unknown>): ReadonlyArray<Match> {
    const statusOf = (row: Row) => (skipped?.has(row.cellKey) === true ? "hidden" : this.statusOf(tx, row))
    return this.find(tx, range, () => true, statusOf).map(({ cellKey, key }) => ({
      key,
      item: { key: cellKey, value: tx.get(cellKey)! }
    }))
  }

  /**
   * The ranges that `rows` reads to learn whether it can trust the index cells: the stale flags, and the first cell of
   * the map's expiry index.
   */
  get trustRanges(): readonly [staleFlags: CellRange, firstExpiry: CellRange] {
    return [
      { ...rangeWithin(this.staleFlags), limit: maxReadStaleFlags },
      { ...rangeWithin(this.base.index), limit: 1 }
    ]
  }

  /**
   * Like `matches`, but returns only the index cells, and avoids reading their entries. It decodes an entry only if
   * that has a stale flag. It reads the other entries only while the map has an expired entry that is not removed yet.
   */
  rows(tx: TxView, range: CellRange): ReadonlyArray<Row> {
    const { trustRanges } = this
    tx.prefetch([], [...trustRanges, range])
    const staleFlags = new Set(tx.range(trustRanges[0]).map(({ key }) => key.slice(this.staleFlags.length)))
    if (staleFlags.size > 0) this.onStaleFlags(tx)
    const isFlagged = (row: Row) =>
      staleFlags.size === maxReadStaleFlags || (staleFlags.size > 0 && staleFlags.has(staleFlagOf(row.entrySuffix)))
    const [first] = tx.range(trustRanges[1])
    const hasExpiredEntry =
      first !== undefined && hasExpired(tx, decodePart(first.key, this.base.index.length).part as number)
    const statusOf = (row: Row): CellStatus => {
      if (isFlagged(row)) return this.statusOf(tx, row)
      return hasExpiredEntry && this.base.getLive(tx, row.cellKey) === undefined ? "expired" : "current"
    }
    return this.find(tx, range, (row) => hasExpiredEntry || isFlagged(row), statusOf)
  }

  /**
   * Returns the rows of a range whose status is `current` or `trusted`. Also removes some of the stale cells that it
   * scans, so that they don't pile up.
   */
  private find(
    tx: TxView,
    range: CellRange,
    needsEntry: (row: Row) => boolean,
    statusOf: (row: Row) => CellStatus
  ): Array<Row> {
    const { limit = Infinity, reverse } = range
    const out: Array<Row> = []
    const stale: Array<Row> = []
    let { end, start } = range
    for (let count = range.limit; out.length < limit; count = Math.max(count, Math.min(2 * count, maxRemovedCells))) {
      const rows = tx.range({ start, end, limit: count, reverse }).map((cell) => this.rowOf(cell))
      turnOf(tx)?.readAhead(range.start, limit, (ahead) =>
        this.statusKeysOf(tx.peek({ ...range, limit: ahead }).map((cell) => this.rowOf(cell)))
      )
      this.prefetchStatus(tx, rows.filter(needsEntry))
      for (const row of rows) {
        if (out.length === limit) break
        const status = statusOf(row)
        if (status === "stale" && stale.length < maxRemovedCells) stale.push(row)
        if (isVisible(status)) out.push(row)
      }
      if (count === undefined || rows.length < count) break
      if (reverse === true) end = rows.at(-1)!.key
      else start = successor(rows.at(-1)!.key)
    }
    this.removeStale(tx, stale)
    return out
  }

  /**
   * Deletes stale cells. Throws `StoreError` (`SchemaMismatch`) instead if they only look stale, because this process
   * has another `of` than their writer.
   */
  private removeStale(tx: TxView, stale: ReadonlyArray<Row>): void {
    if (stale.length === 0) return
    const [surplus] = this.withoutStaleFlag(tx, stale)
    const suffixes = stale.map(({ entrySuffix }) => entrySuffix)
    const mismatch = surplus === undefined ? this.compare(tx, suffixes) : this.differsAt(surplus)
    if (mismatch !== undefined) throw mismatch
    for (const { key } of stale) tx.delete(key)
  }

  /**
   * Returns the suffixes of the entries that have stale cells but no stale flag. By the invariant, a different `of` has
   * written these cells.
   */
  private withoutStaleFlag(tx: TxView, stale: ReadonlyArray<Row>): ReadonlyArray<Key> {
    const staleFlags = stale.map(({ entrySuffix }) => this.staleFlags + staleFlagOf(entrySuffix))
    tx.prefetch(staleFlags, [])
    const unflagged = stale.filter((_, i) => tx.get(staleFlags[i]!) === undefined).map(({ entrySuffix }) => entrySuffix)
    // An older release has written these cells, and its garbage collection takes them for current.
    return unlessPending(this, tx, unflagged, [forNewerRelease])
  }

  /**
   * Compares cells with their entries, and groups them by status. The caller has read the cells by `tx.peek`, which
   * does not add them to the read set. So this reads them again.
   */
  private byStatus(tx: TxView, cells: ReadonlyArray<Item>): Partial<Record<CellStatus, ReadonlyArray<Row>>> {
    const keys = cells.map(({ key }) => key)
    tx.prefetch(keys, [])
    const rows = keys.flatMap((key) => {
      const value = tx.get(key)
      return value === undefined ? [] : [this.rowOf({ key, value })]
    })
    this.prefetchStatus(tx, rows)
    return Object.groupBy(rows, (row) => this.statusOf(tx, row))
  }

  /**
   * Finds the cells that this process's `of` does not give, and that no stale flag explains. Returns the suffixes of
   * their entries.
   */
  surplusAmong(tx: TxView, cells: ReadonlyArray<Item>): ReadonlyArray<Key> {
    return this.withoutStaleFlag(tx, this.byStatus(tx, cells).stale ?? [])
  }

  /**
   * Removes those of `cells` that are stale and whose entries have one of the `staleFlags`. Returns the stale
   * flags that must stay, because this process can't tell whether a cell is stale.
   */
  removeFlagged(tx: TxView, cells: ReadonlyArray<Item>, staleFlags: ReadonlyMap<Key, unknown>): ReadonlyArray<Key> {
    const flagged = cells.filter((cell) => staleFlags.has(staleFlagOf(this.rowOf(cell).entrySuffix)))
    const { expired = [], hidden = [], stale = [], trusted = [] } = this.byStatus(tx, flagged)
    this.removeStale(tx, stale)
    return [...expired, ...hidden, ...trusted].map(({ entrySuffix }) => staleFlagOf(entrySuffix))
  }
}

/** Returns the range of the first index cells with the index key of `cell`. */
export const holderRangeOf = (cell: Key): CellRange => ({ start: cell, end: prefixEnd(cell), limit: holdersPerRead })
