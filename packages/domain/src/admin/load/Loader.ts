/**
 * Loads records into a map while its application runs, for `weft load`. The caller passes all rows to `check`, which
 * writes no entry, and keeps what that returns. If no row has a problem, it passes these entries to `write`.
 *
 * Each call is one ordinary transaction, so nothing is locked. Instead, an entry carries the version that the check has
 * seen, and `write` leaves it out if the application has written that key since. A row that the map has already is no
 * problem and no write. So a load that has stopped can be repeated.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { isSameValue } from "../../backend/content.ts"
import { invalidInput } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { entryCellPrefixes } from "../../core/commits/Generations.ts"
import type { Limits } from "../../core/commits/Limits.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, successor } from "../../core/keys/Key.ts"
import { SeenKeys } from "../../core/keys/SeenKeys.ts"
import { partitionMarker } from "../../core/SystemKeys.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { Value } from "../../core/values/Value.ts"
import { schemaNumberOf, writeTextHeader } from "../../core/values/ValueCodec.ts"
import { expiryOf, hasSameContent, withExpiry } from "../../core/values/ValueMetadata.ts"
import { type Collection, isExpiredNow } from "../../data/collections/base/Collection.ts"
import * as Description from "../../data/collections/base/Description.ts"
import type { Placement } from "../../data/collections/base/Placement.ts"
import { stateOfIndex } from "../../data/collections/map/checks/indexProblems.ts"
import type { DMap } from "../../data/collections/map/DMap.ts"
import type { MapIndexes } from "../../data/collections/map/indexes/MapIndexes.ts"
import { formatEntry, type IndexCells } from "../../data/collections/map/stored/IndexCells.ts"
import { rangeWithin } from "../../data/collections/map/stored/IndexRegistry.ts"
import type { Partition } from "../../stm/client/StoreClient.ts"
import { schemaContextOf } from "../../stm/engine/Engine.ts"
import { limitsOf } from "../../stm/kernel/refusals.ts"
import type { Opening } from "../../stm/kernel/OperationSpec.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { evictAtEnd } from "../../stm/operations/evictAtEnd.ts"
import { PageLength } from "../../stm/store/PageLength.ts"
import { indexesOf, withStoredIndexes } from "./storedIndexes.ts"

/** A record of the file, as the map's Schemas decode it. */
export interface Row {
  readonly line: number
  readonly key: unknown
  readonly value: unknown
  /** If the value has parts of the stored one: the version that `read` has returned. It replaces no other. */
  readonly basedOn?: Version | undefined
}

/** What the map has for a key. Without an entry, the version is 0. */
export interface Stored {
  readonly version: Version
  readonly value?: Result.Result<unknown, StoreError>
}

/** A row that has passed the check. */
export interface Entry {
  readonly line: number
  readonly cell: Key
  /** Has no schema number yet. `write` puts that into these bytes. */
  readonly value: Value
  /** The version of the entry that it replaces, or 0. Negative if that entry expires, and so may vanish by itself. */
  readonly seen: Version
  /** The size of the value that it replaces, which `write` must read. */
  readonly replacedBytes?: number | undefined
}

export interface Problem {
  readonly line: number
  /** The key, or the fields of an index. Otherwise the whole row is meant. */
  readonly about?: "key" | ReadonlyArray<string> | undefined
  readonly why: string
}

/** What happens to a row whose key has another value in the map. */
export type OnExisting = "refuse" | "overwrite" | "keep"

/** What a load has done with a row, or would do. `changed`: left out, because another process has written its key. */
export type Outcome = "added" | "replaced" | "unchanged" | "kept" | "changed"

/** A row while it is checked. */
interface Candidate extends Entry {
  readonly decoded: unknown
  readonly basedOn: Version | undefined
  seen: Version
  replacedBytes: number
  /** The cells of its unique keys, each with its index. */
  claims: ReadonlyArray<readonly [IndexCells<any, any>, Key]>
  result: Outcome | Problem
}

/** A dry run uses the indexes as they are. It builds none, and records nothing of the map's Schema. */
interface DryRun {
  readonly opening: Opening<any>
  readonly states: ReadonlyArray<{ readonly index: IndexCells<any, any>; readonly isComplete: boolean }>
}

const noClaims: Candidate["claims"] = []

const isWritten = ({ result }: Candidate): boolean => result === "added" || result === "replaced"

/** Makes the problem of an error that a row has caused. Throws any other error. */
const problemOf = (line: number, error: unknown, about?: Problem["about"]): Problem => {
  if (!StoreError.is(error) || !["InvalidInput", "LimitExceeded"].includes(error.reason._tag)) throw error
  return { line, about, why: error.reason.message.replace(/\. Nothing was .*/s, "") }
}

const tooLarge = (what: string, bytes: number, limit: keyof Limits, limits: Limits): StoreError =>
  invalidInput(`${what} has ${bytes} bytes, but the limit ${limit} is ${limits[limit]}`)

export class Loader {
  readonly limits: Limits
  /** The indexes and totals that this process can't update. Their next reader does that. */
  readonly leftToReaders: ReadonlyArray<string>
  /** The unique indexes that lack entries of the map, so that a dry run can miss a duplicate. */
  readonly incomplete: ReadonlyArray<string>
  private readonly base: Collection<any>
  private readonly indexes: MapIndexes<any, any>
  private readonly placement: Placement<any>
  private readonly partition: Partition | undefined
  private readonly onExisting: OnExisting
  private readonly dryRun: DryRun | undefined
  /** Short rows may have the keys of huge values. */
  private readonly lengths = new PageLength(1024)
  /** Has the cells of entries and of unique keys. */
  private seen = new SeenKeys()

  private constructor(tx: TxView, map: DMap<any, any, any>, onExisting: OnExisting, dryRun?: DryRun) {
    this.indexes = indexesOf(map)
    this.base = this.indexes.base
    this.placement = Description.of(map)!.placement!
    this.onExisting = onExisting
    this.limits = limitsOf(tx)
    this.leftToReaders = [...new Set(this.undeclared(tx).map(({ name }) => name))]
    this.partition = this.partitionIn(tx)
    this.dryRun = dryRun
    const incomplete = dryRun?.states.filter(({ index, isComplete }) => index.isUnique && !isComplete) ?? []
    const isAffected = incomplete.length > 0 && tx.peek({ ...rangeWithin(this.base.items), limit: 1 }).length > 0
    this.incomplete = isAffected ? incomplete.map(({ index }) => index.name) : []
    this.refuseUncheckedIndex(tx)
  }

  /** `map` is the application's handle, or one of the catalog. Fails if only the former can load this map. */
  static readonly open = Effect.fnUntraced(function* (
    given: DMap<any, any, any>,
    onExisting: OnExisting,
    isDryRun: boolean = false
  ) {
    const map = Description.of(given)!.base.registration.isAdopted ? yield* withStoredIndexes(given) : given
    const indexes = indexesOf(map)
    if (isDryRun) {
      const checked = indexes.forMigrationCheck()
      const states = yield* Effect.forEach(checked.declared, (declared) => stateOfIndex(checked, declared))
      const opening = indexes.base.registration.openingTo("check")
      const mismatch = states.find(({ index }) => index.isUnique && index.mismatch !== undefined)?.index.mismatch
      return yield* mismatch ?? checked.operation((tx) => new Loader(tx, map, onExisting, { opening, states }))
    }
    const loader = yield* indexes.operation((tx) => new Loader(tx, map, onExisting))
    // The check looks up unique keys, so these indexes must have all entries.
    if (indexes.declared.length > 0) yield* Effect.andThen(indexes.open, indexes.catchUp())
    return loader
  })

  private undeclared(tx: TxView) {
    const { declared, registry } = this.indexes
    const isDeclared = (name: string) => declared.some(({ definition }) => definition.name === name)
    return registry.list(tx).filter(({ name, state }) => state !== "dropping" && !isDeclared(name))
  }

  private refuseUncheckedIndex(tx: TxView): void {
    const unique = this.undeclared(tx).find(({ isUnique }) => isUnique)
    if (unique === undefined) return
    const { name } = this.base
    throw invalidInput(
      `${JSON.stringify(name)} has the unique index ${JSON.stringify(unique.name)}, whose keys only its application's code can compute. ` +
        "Nothing was written. Add --module FILE, where FILE exports the map with this index. " +
        `If no application declares the index any more, run \`weft indexes ${name} --drop ${unique.id}\``
    )
  }

  /** A command opens a partition as a store of its own, so the engine does not know that it is one. */
  private partitionIn(tx: TxView): Partition | undefined {
    const marker = tx.get(partitionMarker)
    // The cast is right for the fields that `Placement` reads.
    const partition = marker && (jsonOf(marker) as Partition)
    if (partition === undefined || partition.count === 1) return undefined
    if (!this.base.registration.isAdopted) return { ...partition, label: `partition ${partition.index}` }
    throw invalidInput(
      `This store is one of ${partition.count} partitions, and only the application knows which keys belong to it. Nothing was written. Add --module FILE, where FILE exports the map`
    )
  }

  private operation<A>(run: (tx: TxView) => A): Effect.Effect<A, StoreError, any> {
    const prefixes = [this.base.items, ...entryCellPrefixes(this.base.meta)]
    const step = (tx: TxView) => {
      const result = run(tx)
      evictAtEnd(tx, (key) => prefixes.some((prefix) => key.startsWith(prefix)))
      return result
    }
    return this.base.operation("load", step, this.dryRun?.opening)
  }

  /** Returns what the cells have. If the map has nothing in their range, one read of that range replaces all others. */
  private storedAt(tx: TxView, entries: ReadonlyArray<{ readonly cell: Key }>): ReadonlyArray<Value | undefined> {
    if (entries.length === 0) return []
    const cells = entries.map(({ cell }) => cell)
    const start = cells.reduce((a, b) => (a < b ? a : b))
    const range = { start, end: successor(cells.reduce((a, b) => (a > b ? a : b))), limit: 1 }
    if (tx.peek(range).length === 0 && tx.range(range).length === 0) return []
    tx.prefetch(cells, [])
    return cells.map((cell) => tx.get(cell))
  }

  // The check ----------------------------------------------------------------------------------------------------------

  /** Call it before rows are checked again. */
  forgetKeys(): void {
    this.seen = new SeenKeys()
  }

  /** How many rows the next `check` should get. */
  get rowsPerCheck(): number {
    return this.lengths.next
  }

  /** Reads the entries into which rows are to be merged. `check` reports a key that can't be stored. */
  read(keys: ReadonlyArray<unknown>): Effect.Effect<ReadonlyArray<Stored>, StoreError, any> {
    const { base, indexes, limits } = this
    return this.operation((tx) => {
      const cellOf = (key: unknown) => Result.try(() => indexes.key.encode(base.items, key, schemaContextOf(tx)))
      const cells = keys.map((key) => Result.getOrUndefined(cellOf(key)))
      const valid = cells.flatMap((cell) => (cell === undefined || cell.length > limits.keyBytes ? [] : { cell }))
      const stored = new Map(this.storedAt(tx, valid).map((value, i) => [valid[i]!.cell, value]))
      return base.values.convertAll(cells, (cell): Stored => {
        const value = stored.get(cell!)
        if (value === undefined || isExpiredNow(tx, value)) return { version: 0 }
        return { version: tx.versionOf(cell!), value: base.values.decodeOrError(tx, value, cell!) }
      })
    })
  }

  /** Checks rows against the store, and against all rows before them. */
  check(
    rows: ReadonlyArray<Row>
  ): Effect.Effect<{ entries: ReadonlyArray<Entry>; results: ReadonlyArray<Outcome | Problem> }, StoreError, any> {
    const examined = this.operation((tx) => {
      const encoded = this.base.values.convertAll(rows, (row) => this.encode(tx, row))
      const candidates = encoded.filter((each) => "cell" in each)
      const stored = this.storedAt(tx, candidates)
      if (stored.length > 0)
        this.base.values.convertAll([...stored.keys()], (i) => this.compare(tx, candidates[i]!, stored[i]))
      if (this.indexes.declared.length > 0) this.checkIndexes(tx, candidates.filter(isWritten))
      return { encoded, storedBytes: stored.reduce((sum, value) => sum + (value?.size ?? 0), 0) }
    })
    // An operation may run several times, so the keys are recorded after it.
    return Effect.map(examined, ({ encoded: all, storedBytes }) => {
      this.lengths.note(rows.length, storedBytes)
      const results = all.map((each) => ("cell" in each ? (this.duplicateOf(each) ?? each.result) : each))
      return { results, entries: all.filter((each): each is Candidate => "cell" in each && isWritten(each)) }
    })
  }

  private encode(tx: TxView, { basedOn, key, line, value: decoded }: Row): Candidate | Problem {
    const { base, indexes, limits, partition } = this
    const context = schemaContextOf(tx)
    let about: Problem["about"] = "key"
    try {
      const cell = indexes.key.encode(base.items, key, context)
      indexes.key.refuseEncrypted(key, context)
      if (partition !== undefined) this.placement.checkCell(partition, cell, base.items.length, context)
      const expiry = base.expiry(tx, undefined)
      const keyBytes = (expiry === undefined ? cell : base.expiryKey(expiry, cell)).length
      if (keyBytes > limits.keyBytes) throw tooLarge("The stored key", keyBytes, "keyBytes", limits)
      about = undefined
      const value = base.values.encodeUnregistered(tx, decoded, cell)
      const { size } = expiry === undefined ? value : withExpiry(value, expiry)
      const limit = limits.valueBytes < limits.requestBytes ? "valueBytes" : "requestBytes"
      if (size > limits[limit]) throw tooLarge("The stored value", size, limit, limits)
      return {
        line,
        cell,
        value,
        decoded,
        basedOn,
        seen: basedOn ?? 0,
        replacedBytes: 0,
        claims: noClaims,
        result: "added"
      }
    } catch (error) {
      return problemOf(line, error, about)
    }
  }

  private compare(tx: TxView, row: Candidate, stored: Value | undefined): void {
    if (stored === undefined || isExpiredNow(tx, stored)) return
    if (this.isSame(tx, row, stored)) row.result = "unchanged"
    else if (this.onExisting === "keep") row.result = "kept"
    else if (this.onExisting === "overwrite") {
      row.result = "replaced"
      row.replacedBytes = stored.size
      row.seen = row.basedOn ?? (expiryOf(stored) === undefined ? tx.versionOf(row.cell) : -tx.versionOf(row.cell))
    } else {
      const why = `The map has another value for the key ${this.show(row.cell)}. Add --overwrite or --keep-existing`
      row.result = { line: row.line, about: "key", why }
    }
  }

  /** Equal values may differ in their bytes: under another Schema, or if they are encrypted. */
  private isSame(tx: TxView, { cell, decoded, value }: Candidate, stored: Value): boolean {
    const { values } = this.base
    if (values.readingOf(tx, schemaNumberOf(stored.bytes)) === undefined && hasSameContent(stored, value)) return true
    const old = values.decodeOrError(tx, stored, cell)
    return Result.isSuccess(old) && isSameValue(old.success, decoded, "asStored")
  }

  private checkIndexes(tx: TxView, rows: ReadonlyArray<Candidate>): void {
    const { base, indexes } = this
    const used =
      this.dryRun?.states.map(({ index }) => index) ??
      indexes.declared.flatMap(({ definition: { isUnique, name } }) =>
        isUnique ? indexes.requireReady(tx, name) : (indexes.usedIn(tx, name) ?? [])
      )
    for (const row of rows) {
      // With this cached form, an index does not look up the schema number, which the value lacks.
      const value = new Value(row.value.bytes, base.codec, row.decoded)
      for (const index of used) {
        try {
          const claimed = index.uniqueAmong(index.newCellsOf(tx, row.cell, value))
          row.claims = [...row.claims, ...claimed.map((cell) => [index, cell] as const)]
        } catch (error) {
          row.result = problemOf(row.line, error, this.fieldsOf(index))
        }
      }
    }
    for (const index of used.filter(({ isUnique }) => isUnique)) {
      const claims = rows.flatMap((row) => row.claims.flatMap(([of, cell]) => (of === index ? { row, cell } : [])))
      index.prefetchHolders(
        tx,
        claims.map(({ cell }) => cell)
      )
      for (const { cell, row } of claims) {
        const other = index.otherHolder(tx, cell, index.suffixOf(row.cell))
        if (other !== undefined) row.result = this.notUnique(row, index, `The map's entry ${formatEntry(other)}`)
      }
    }
  }

  private duplicateOf(row: Candidate): Problem | undefined {
    const { cell, claims, line } = row
    const earlier = this.seen.add(cell, line)
    if (earlier !== undefined) return { line, about: "key", why: `Line ${earlier} has the key ${this.show(cell)}, too` }
    for (const [index, claimed] of claims) {
      const holder = this.seen.add(claimed, line)
      if (holder !== undefined) return this.notUnique(row, index, `Line ${holder}`)
    }
    return undefined
  }

  private notUnique({ line }: Candidate, index: IndexCells<any, any>, other: string): Problem {
    const why = `${other} has the same key in the unique index ${JSON.stringify(index.name)}`
    return { line, about: this.fieldsOf(index), why }
  }

  private fieldsOf({ name }: IndexCells<any, any>): ReadonlyArray<string> | undefined {
    return this.indexes.declared.find(({ definition }) => definition.name === name)!.definition.fields
  }

  private show(cell: Key): string {
    return formatEntry(cell.slice(this.base.items.length))
  }

  // The write ----------------------------------------------------------------------------------------------------------

  /** Writes entries in one transaction, and returns the outcome of each. */
  write(entries: ReadonlyArray<Entry>): Effect.Effect<ReadonlyArray<Outcome>, StoreError, any> {
    const { base, indexes } = this
    return this.operation((tx) => {
      this.refuseUncheckedIndex(tx)
      const stored = this.storedAt(tx, entries)
      const live = stored.map((value, i) => base.unlessExpired(tx, value, entries[i]!.cell))
      const number = base.values.registerSchema(tx)
      for (const { value } of entries) writeTextHeader(value.bytes, 0, number, value.bytes[0])
      const outcomes = entries.map((entry, i) => this.outcomeOf(tx, entry, live[i]))
      const chosen = [...entries.keys()].filter((i) => outcomes[i] === "added" || outcomes[i] === "replaced")
      const writes = base.values.convertAll(
        chosen,
        (i) => [entries[i]!.cell, this.over(tx, entries[i]!, live[i])] as const
      )
      const update = indexes.hasNoIndexes(tx) ? undefined : indexes.prepare(tx, writes)
      for (const [at, [cell, value]] of writes.entries()) {
        const i = chosen[at]!
        base.write(tx, cell, stored[i], value, base.expiryAfterUpdate(tx, live[i], undefined), undefined, update)
      }
      return outcomes
    })
  }

  private outcomeOf(tx: TxView, { cell, seen, value }: Entry, live: Value | undefined): Outcome {
    if (live === undefined) return seen > 0 ? "changed" : "added"
    if (tx.versionOf(cell) === Math.abs(seen)) return "replaced"
    return schemaNumberOf(live.bytes) === schemaNumberOf(value.bytes) && hasSameContent(live, value)
      ? "unchanged"
      : "changed"
  }

  /** As with `set`, a new value keeps the fields of the old one that only a newer release knows. */
  private over(tx: TxView, { cell, value }: Entry, live: Value | undefined): Value {
    const { base } = this
    if (live === undefined || !base.values.hasNewerSchema(tx)) return value
    return base.encodeAt(tx, base.values.decode(tx, value, cell), cell)
  }
}
