/**
 * Registers the Schema of a collection in a store, and knows how to read the values that were written under the
 * collection's other Schemas.
 *
 * Before its first operation on a store, a collection *opens*: it compares its Schema with the stored schemas, and gets
 * a `Verdict` on whether and how it can read each (`Comparison.ts`). The schema is registered by the first write, in
 * that write's transaction. Later writes read no schema. So if a release is rolled back before it has written, it
 * leaves no schema that could confuse the older release.
 *
 * Opening does record the migrations and the defaults with which it reads stored values, because a later release must
 * read these values in the same way.
 *
 * Each handle of a collection has one `Registration`, which also implements `Operation.Opening`. Each sub-schema, such
 * as that of a job queue's results, has its own. A *fence* says whether this process may still write after a `migrate`
 * or a `drop` (`writeFences.ts`).
 */
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../../backend/copies.ts"
import { removeSeriesIfDropped } from "../../../backend/metricSeries.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Cell } from "../../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../../core/commits/Version.ts"
import { originKey, originOf } from "../../../core/StoreIdentity.ts"
import { permissionsMap } from "../../../core/SystemKeys.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { isCompatible, isSame, type Numbered, ShapeMap } from "../../../core/values/ShapeOrder.ts"
import { type Shape, versionOf } from "../../../core/values/Shape.ts"
import { describe } from "../../../core/values/ShapeDifference.ts"
import type { Value } from "../../../core/values/Value.ts"
import { maxSchemaNumber, schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { hasSameContent } from "../../../core/values/ValueMetadata.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { Opening } from "../../../stm/kernel/OperationSpec.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { getUsuallyAbsent } from "../../../stm/reads/guesses.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { Codec } from "../codec/Codec.ts"
import {
  Comparison,
  isOfNewerRelease,
  labelOf,
  mayHideParts,
  mismatchOf,
  type PartialReading,
  type Reading,
  type Retirable,
  type Verdict
} from "./Comparison.ts"
import { revisionKey, isSuccessor, raiseRevision, usedSince, wasDropped, wasMigrated } from "./revision.ts"
import { isIdentity, type Migration, type PreparedMigration } from "../migrations/Migration.ts"
import type { ValueReader } from "../newer/newerValues.ts"
import { withHarmless } from "../newer/newerWork.ts"
import { type Needed, RecordedDefaults } from "./recordedDefaults.ts"
import { withInUse } from "./withInUse.ts"
import { checkWhole } from "../../../stm/fences/readFences.ts"
import { forgetOpenedAfter } from "./importMark.ts"
import { RecordedTimeToLive } from "./RecordedTimeToLive.ts"
import {
  beingDropped,
  cannotRecord,
  fromBeforeRestore,
  missingSchema,
  tooManySchemas,
  unknownFieldsWarning
} from "./registryErrors.ts"
import * as SchemaCells from "./SchemaCells.ts"
import { cellsOf, hasValueOf, type ValueLocations } from "./valueCells.ts"
import { noteWrite, reopen, type WriteFence } from "../../../stm/fences/writeFences.ts"

export type { ValueReader } from "../newer/newerValues.ts"
export { type Description, readSchemas, type RegisteredSchema, schemasPrefix } from "./SchemaCells.ts"

/** What this process knows of a collection's schemas in one store. */
export interface KnownSchemas {
  /** The schema number for new values. `undefined` until the write that registered it is known to be committed. */
  number: number | undefined
  /**
   * The last attempt that has registered the schema, and the cell that it wrote. Further writes of that attempt use
   * this, and needn't compare the schemas again.
   */
  registered?: { readonly tx: TxView; readonly key: Key; readonly value: Value; readonly number: number } | undefined
  /** How to read the values of each schema number. */
  readonly readings: Map<number, Pick<Verdict, "reading">>
  /** Whether a write must look for unknown fields in the value that it replaces. */
  hasNewer: boolean
  /** The revision since which this process uses the collection (`revision.ts`). */
  readonly since: number
  readonly fence: WriteFence
  readonly purpose: Purpose
  readonly timeToLive: RecordedTimeToLive
}

export interface RegistrationOptions {
  readonly name: string
  /** The kind of the collection, such as `DMap`. It must stay the same. */
  readonly kind: string
  readonly store: StoreKey<any>
  readonly key?: Shape | undefined
  readonly migrations?: ReadonlyArray<Migration<any, unknown>> | undefined
  /** The codec of current values. */
  readonly codec?: Codec<any> | undefined
  /** Whether the collection refuses to open until `migrate` has rewritten all values that need a migration. */
  readonly mustMigrateFirst?: boolean | undefined
  /** `Infinity` if values live forever. */
  readonly timeToLiveMillis: number
  /** Set for a sub-schema: its name, and where its values are. */
  readonly subSchema?: (ValueLocations & { readonly name: string }) | undefined
  /** The sub-schemas of the collection. They open with it. */
  readonly subSchemas?: ReadonlyArray<Registration> | undefined
}

/** What a comparison with a store has found. */
export interface Findings {
  readonly store: object
  readonly schemas: KnownSchemas
  /** Why the application must not use the collection. */
  readonly mismatches: ReadonlyArray<StoreError>
  /** Searches a sub-schema for values that lack a migration, and returns an error for each of their schemas. */
  readonly lackingMigrations: Effect.Effect<ReadonlyArray<StoreError>, StoreError, any>
  /** Why individual values may fail to decode. */
  readonly warnings: ReadonlyArray<string>
  readonly comparison: Comparison
  /** Reports of the migrations that match no stored schema. Those that are serious are in `mismatches` instead. */
  readonly unusedMigrations: ReadonlyArray<string>
  /** The paths of the fields that a newer release has added. */
  readonly unknownFields: ReadonlyArray<string>
  /** The migrations that the store must record before the application reads. */
  readonly unrecorded: ReturnType<Comparison["unrecorded"]>
  readonly defaults: Needed
}

/**
 * Why a collection is opened:
 * - `use`: for the operations of the application.
 * - `check`: only to compare the schemas. This records nothing in the store.
 * - `repair`: accepts old values even if `mustMigrateFirst` is set. It is for `removeUnreadable`, and for `migrate`
 *   when it must open the collection again because the revision has changed.
 * - `migrate`: like `repair`, and may also write under a schema that an earlier `migrate` has fenced off.
 * - `retire`: like `repair`, and also accepts the schemas that `migrate` may retire.
 */
type Purpose = "use" | "check" | "repair" | "migrate" | "retire"

/** What was read in one transaction to open the collection. */
interface Opened {
  readonly store: object
  readonly comparison: Comparison
  readonly verdicts: ReadonlyArray<Verdict>
  readonly defaults: Needed
  /** Whether the first write has nothing to add to the store. */
  readonly isFullyRecorded: boolean
  readonly revision: number
  /** The cell of the revision. */
  readonly cell: Cell | undefined
  readonly firstSchema: WriteFence["firstSchema"]
}

/** For each store, the collections of whose unknown fields this process has warned. */
const warnedNames = sharedByCopies("unknownFieldWarnings", () => new WeakMap<object, Set<string>>())

/** The schemas of one collection. Reads them once per store. */
export class Registration {
  readonly name: string
  readonly subSchema: string | undefined
  readonly locations: ValueLocations
  readonly fenceKey: Key
  /** The collection's own schema. */
  description: SchemaCells.Description
  /** The description as JSON. A stored schema is the collection's own if it has the same text. */
  text: string
  readonly migrations: ReadonlyArray<PreparedMigration>
  private readonly options: RegistrationOptions
  private readonly historyKey: Key
  private defaults: RecordedDefaults
  private readonly schemaKeys: Array<Key | undefined> = []
  /** Whether the collection was made from a stored schema, without its application. */
  isAdopted = false
  /**
   * A key that the writers of this collection read with `getUsuallyAbsent` or `getRarelyChanged`, which assume the
   * value that was last seen. Opening reads the key, too, so that the first write needn't.
   */
  usuallyAbsent: Key | undefined = undefined
  private readerOf: ((stored: SchemaCells.Description) => ValueReader) | undefined = undefined
  private readonly schemasByStore = new WeakMap<object, KnownSchemas>()
  /**
   * The last comparison with each history. Opening compares in several transactions, and tenants repeat the same
   * comparison. Equal histories are one object for as long as `parsedTexts.ts` keeps them.
   */
  private comparisons = new WeakMap<SchemaCells.History, Comparison>()
  private hasWarned = false
  private lastStore: object | undefined = undefined
  private lastSchemas: KnownSchemas | undefined = undefined
  /**
   * Reads the stored schemas. Runs before the first operation on a store, in its own transaction (`Operation.Opening`).
   */
  readonly open: Effect.Effect<void, StoreError, any>
  // The `opened` set of the engine that last opened the collection. It saves operations a lookup in that set.
  openedIn: object | undefined = undefined

  constructor(options: RegistrationOptions) {
    const { codec: currentCodec, key, kind, name } = options
    this.name = name
    this.fenceKey = revisionKey(name)
    this.options = options
    this.subSchema = options.subSchema?.name
    this.locations = options.subSchema ?? cellsOf(name)
    this.historyKey = SchemaCells.historyKey(name, this.subSchema)
    this.description = { format: 1, kind, key, value: currentCodec?.shape }
    this.text = JSON.stringify(this.description)
    this.migrations = (options.migrations ?? []).flatMap((migration) => {
      const { from, up } = migration
      const codec = new Codec<unknown>(
        from,
        currentCodec?.isSynchronous,
        currentCodec?.cellsOf,
        currentCodec?.customFormat
      )
      const isNoOp = currentCodec !== undefined && isSame(codec.shape, currentCodec.shape) && isIdentity(up)
      return isNoOp ? [] : [{ ...migration, shape: codec.shape, codec }]
    })
    this.defaults = new RecordedDefaults(this, currentCodec)
    this.open = this.openFor("use")
  }

  /** An unknown field of a user's permissions may grant something. So each write replaces them whole. */
  private get keepsUnknownFields(): boolean {
    return this.name !== permissionsMap
  }

  get kind(): string {
    return this.description.kind
  }

  /**
   * Compares the schemas, and fails with the first mismatch. Otherwise keeps the result for this store's operations.
   */
  private openFor(purpose: Purpose): Effect.Effect<void, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const subSchemas = purpose === "use" ? (this.options.subSchemas ?? []) : []
      const opened = Effect.forEach(subSchemas, ({ open }) => open, { concurrency: "unbounded" })
      const findings = yield* subSchemas.length === 0
        ? this.inspect(purpose)
        : Effect.zipWith(this.inspect(purpose), opened, (own) => own, { concurrent: true })
      const { comparison, defaults, mismatches, schemas, store, unknownFields, unrecorded, unusedMigrations } = findings
      if (mismatches.length > 0)
        return yield* removeSeriesIfDropped(mismatches[0]!, (yield* this.options.store).engine.context)
      // If a sub-schema is fenced off, all writes to the collection are refused. Otherwise a worker whose results are
      // fenced off would run each job in vain.
      for (const subSchema of subSchemas) schemas.fence.refusal ??= subSchema.fenceIn(store).refusal
      // A check normally leaves its result in the handle. But if the application already uses this handle, its
      // operations rely on a complete opening. So the collection is opened for use instead.
      if (purpose === "check" && this.openedForUseIn(store) !== undefined) return yield* this.open
      const isDryRun = purpose === "check" || purpose === "retire"
      if (unrecorded.shapes.length > 0 && !isDryRun) yield* this.recordMigrations(unrecorded.isInvisible)
      if (!isDryRun && !this.defaults.areRecorded(comparison, defaults)) yield* this.recordDefaults(findings)
      this.schemasByStore.set(store, schemas)
      // The collection may have been opened before, for example before a restore. `schemasIn` must not return the old
      // result from its cache.
      this.lastStore = undefined
      if (!isDryRun) for (const report of unusedMigrations) yield* Effect.logWarning(report)
      if (purpose === "use" && unknownFields.length > 0) yield* this.warnOfUnknown(store, unknownFields)
    })
  }

  /** Warns once, although a process may have many handles for one collection, and many stores for one handle. */
  private warnOfUnknown(store: object, fields: ReadonlyArray<string>): Effect.Effect<void> {
    const names = warnedNames.get(store) ?? new Set<string>()
    const isFirst = !this.hasWarned && !names.has(this.name)
    this.hasWarned = true
    warnedNames.set(store, names.add(this.name))
    return isFirst ? Effect.logWarning(unknownFieldsWarning(this.label, fields)) : Effect.void
  }

  /** Returns the result of the last opening, unless this process has only checked the collection. */
  private openedForUseIn(store: object): KnownSchemas | undefined {
    const known = this.schemasByStore.get(store)
    return known?.purpose === "check" ? undefined : known
  }

  /**
   * Records in the store the migrations through which this process reads. That may fail, for example for a user who may
   * only read. The process then continues, unless `isRequired` is set. That flag says that the old values are also
   * compatible with the new Schema, so that only the history can tell a later release to migrate them.
   */
  private recordMigrations(isRequired: boolean): Effect.Effect<void, StoreError, any> {
    const write = Operation.make(this.options.store, `${this.name}.open`, (tx) => {
      const comparison = this.compare(tx)
      const { history, registered } = comparison.stored
      const { shapes } = comparison.unrecorded(registered.map((each) => this.verdictOn(comparison, each)))
      if (shapes.length === 0 || history.isDropping) return
      const added = shapes.map((from) => ({ from, to: this.description.value!, after: registered.at(-1)!.number }))
      this.writeHistory(tx, { ...history, readThrough: [...history.readThrough, ...added] })
    })
    return Effect.catch(write, (error) => {
      if (!isRequired) return Effect.void
      return Effect.fail(error.reason._tag === "Denied" ? cannotRecord(this.name) : error)
    })
  }

  /** Records the defaults that an opening has found. A user who may only read continues without that. */
  private recordDefaults({ comparison, defaults }: Findings): Effect.Effect<void, never, any> {
    const record = (tx: TxView) => this.defaults.record(tx, this.compare(tx), comparison, defaults)
    return Effect.ignore(Operation.make(this.options.store, `${this.name}.open`, record))
  }

  readonly fenceIn = (store: object): WriteFence => this.schemasIn(store).fence

  readonly afterWrite = (tx: TxView): void => noteWrite(tx, this.fenceIn(tx.store))

  readonly afterRead = (tx: TxView): void => checkWhole(tx, this.fenceIn(tx.store), this.isImporting)

  private readonly isImporting = (tx: TxView): boolean =>
    SchemaCells.readStored(tx, this.name).history.importing !== undefined

  /**
   * Makes the `Opening` for `migrate` and similar tools. It reads the stored schemas again, and accepts old values even
   * if `mustMigrateFirst` is set.
   */
  openingTo(purpose: Exclude<Purpose, "use">): Opening<any> {
    return {
      name: this.name,
      kind: this.kind,
      open: this.openFor(purpose),
      afterWrite: this.afterWrite,
      afterRead: this.afterRead,
      fenceKey: this.fenceKey,
      openedIn: undefined
    }
  }

  /**
   * Makes a stored schema the collection's own. Tools without the application's code build collections from stored
   * schemas (`Catalog.ts`), and the rebuilt Schema may differ from the original. `readerOf` then reads the values of
   * the other stored schemas. Without it, these are compared as usual.
   */
  adopt(
    description: SchemaCells.Description,
    readerOf: ((stored: SchemaCells.Description) => ValueReader) | undefined
  ): void {
    this.description = description
    this.text = JSON.stringify(description)
    this.comparisons = new WeakMap()
    this.isAdopted = true
    this.defaults = new RecordedDefaults(this, undefined)
    this.readerOf = readerOf
  }

  /** Returns the schemas found in `store`. About 2 ns for the store that was used last. */
  schemasIn(store: object): KnownSchemas {
    if (store === this.lastStore) return this.lastSchemas!
    const opened = this.schemasByStore.get(store)
    if (opened === undefined) throw new Error(`collection ${JSON.stringify(this.name)} was used before it was opened`)
    this.lastStore = store
    this.lastSchemas = opened
    return opened
  }

  /**
   * Returns the old shapes from which migrations lead to this Schema, for the definition of an index. That includes
   * migrations that only the store remembers. Throws `StoreError` (`SchemaMismatch`) while the collection is being
   * dropped, because the drop would remove a new index while it is used.
   */
  migratedFrom(tx: TxView): ReadonlyArray<Shape> {
    const comparison = this.compare(tx)
    if (comparison.stored.history.isDropping) throw beingDropped(this.name, comparison.stored.history)
    return comparison.migratedFrom
  }

  /** Returns the shapes that stored values may have, each with the migration that converts them, if there is one. */
  shapesInUse(tx: TxView): ReadonlyArray<{ readonly shape: Shape; readonly migration: PreparedMigration | undefined }> {
    const comparison = this.compare(tx)
    return comparison.inUse.map((each) => ({ shape: each.shape, migration: comparison.migrationsFrom(each)[0] }))
  }

  // Opening ----------------------------------------------------------------------------------------------------------

  /** Compares the application's schema with the stored ones. Only reads. */
  inspect(purpose: Purpose = "use"): Effect.Effect<Findings, StoreError, any> {
    const { mustMigrateFirst = false, store } = this.options
    const compared = Operation.make(store, `${this.name}.open`, (tx): Opened => {
      const { usuallyAbsent } = this
      const key = revisionKey(this.name)
      SchemaCells.prefetchStored(tx, this.name, usuallyAbsent === undefined ? [key] : [key, usuallyAbsent])
      // The result is not needed. The call remembers the cell.
      if (usuallyAbsent !== undefined) getUsuallyAbsent(tx, usuallyAbsent)
      const comparison = this.compare(tx)
      const verdicts = this.verdicts(comparison, purpose)
      const value = tx.get(key)
      const cell = value && { value, version: tx.versionOf(key) }
      const firstSchema = this.firstSchema(tx, comparison.stored)
      const defaults = this.defaults.neededIn(tx, comparison)
      const { own, stored } = comparison
      const isFullyRecorded =
        own !== undefined && this.historyAfterWrite(tx, stored.history, own.number) === stored.history
      return {
        store: tx.store,
        comparison,
        verdicts,
        defaults,
        isFullyRecorded,
        revision: tx.counter(key),
        cell,
        firstSchema
      }
    })
    return Effect.flatMap(compared, (opened) => {
      const { comparison, verdicts } = opened
      const given = mustMigrateFirst && purpose === "use" ? this.refuseMigrated(comparison, verdicts) : verdicts
      const all = this.defaults.refuseChanged(given, comparison, opened.defaults)
      // Ordinary writes may have replaced all values of an old schema. Unlike `migrate`, they don't mark it as retired.
      // So only a search through the collection can tell whether a value is left.
      const isRejected = ({ dependsOnValues, mismatch, number }: Verdict) =>
        dependsOnValues === true ? this.hasValueOf(comparison, number) : Effect.succeed(mismatch !== undefined)
      return Effect.map(Effect.filter(all, isRejected), (refused) =>
        this.findings({ ...opened, verdicts: all }, refused, purpose)
      )
    })
  }

  /**
   * If the collection has no schema yet, returns the cell that changes when any process stores one. For a new
   * collection that is the cell of schema number 1. After a drop it is the history, because an old schema may come into
   * use again.
   */
  private firstSchema(tx: TxView, stored: SchemaCells.StoredSchemas): WriteFence["firstSchema"] {
    if (isFreed(stored)) return { key: this.historyKey, version: tx.versionOf(this.historyKey), isOwn: () => false }
    if (stored.registered.length > 0) return undefined
    const isOwn = (value: Value) => hasSameContent(value, SchemaCells.jsonValue(this.text))
    return { key: SchemaCells.schemaKey(this.name, 1, this.subSchema), version: 0, isOwn }
  }

  private compare(tx: TxView): Comparison {
    const stored = this.readStored(tx)
    // Without a history there is little to compute, and each handle would keep its comparison forever.
    if (stored.history === SchemaCells.noHistory) return new Comparison(this, stored)
    if (this.comparisons.get(stored.history)?.isWith(stored) !== true)
      this.comparisons.set(stored.history, new Comparison(this, stored))
    return this.comparisons.get(stored.history)!
  }

  readStored(tx: TxView): SchemaCells.StoredSchemas {
    return SchemaCells.readStored(tx, this.name, this.subSchema)
  }

  writeHistory(tx: TxView, history: SchemaCells.History): void {
    SchemaCells.writeHistory(tx, this.name, history, this.subSchema)
  }

  /** Returns the stored schema that a value names by its tag (`ValueLocations`). */
  schemaWithTag(tx: TxView, tag: number): SchemaCells.RegisteredSchema | undefined {
    return this.readStored(tx).registered.find((schema) => this.locations.tagOf(schema) === tag)
  }

  private hasValueOf({ stored }: Comparison, number: number): Effect.Effect<boolean, StoreError, any> {
    return hasValueOf(
      this.options.store,
      this.locations,
      stored.registered.find((each) => each.number === number)!
    )
  }

  private verdicts(comparison: Comparison, purpose: Purpose): ReadonlyArray<Verdict> {
    const retirable = purpose === "retire" ? comparison.retirable : []
    return comparison.stored.registered.map((schema) => {
      const verdict = this.verdictOn(comparison, schema)
      const found = retirable.find((each) => each.schema === schema)
      return found === undefined ? verdict : { number: schema.number, reading: found.reading ?? verdict.reading }
    })
  }

  /**
   * Returns the schemas that `migrate` retires if no value needs them. With `storesDefaults`, that includes those whose
   * values only lack a default.
   */
  retirable(tx: TxView, storesDefaults: boolean): ReadonlyArray<Retirable> {
    if (this.isAdopted) return []
    const comparison = this.compare(tx)
    return [...comparison.retirable, ...(storesDefaults ? this.defaults.storable(tx, comparison) : [])]
  }

  forgetLaterDefaults(tx: TxView): void {
    this.defaults.forgetLater(tx, this.compare(tx))
  }

  /** Whether `migrate` has fenced off this Schema for processes that start now. */
  isFencedOff(tx: TxView): boolean {
    const { fence } = this.compare(tx)
    return fence !== undefined && fence.isLifted !== true
  }

  private verdictOn(comparison: Comparison, schema: SchemaCells.RegisteredSchema): Verdict {
    const { number } = schema
    const isOther = schema !== comparison.own && !comparison.stored.history.dropped.includes(number)
    if (this.readerOf === undefined || !isOther) return comparison.verdictOn(schema)
    return {
      number,
      reading: { how: "adopted", read: this.readerOf(JSON.parse(schema.text) as SchemaCells.Description) }
    }
  }

  /**
   * For `mustMigrateFirst`: turns each verdict that needs a migration into a mismatch, as long as such values are left.
   */
  private refuseMigrated({ stored }: Comparison, verdicts: ReadonlyArray<Verdict>): ReadonlyArray<Verdict> {
    return verdicts.map((verdict) => {
      const { number } = verdict
      if (stored.history.retired.includes(number) || verdict.reading?.how !== "migrate") return verdict
      const message = `${this.label} has old values (schema number ${number}) that its indexes can't find under the new Schema. Nothing was read or written. Run Migrations.migrate for it first`
      return { ...verdict, mismatch: mismatchOf(this.name, message), dependsOnValues: true }
    })
  }

  private get label(): string {
    return labelOf(this)
  }

  /**
   * Decides whether this process may write, by what `migrate` and `drop` have done since it first opened the
   * collection.
   */
  private permissionToWrite({ cell, comparison, firstSchema, revision, store, verdicts }: Opened, purpose: Purpose) {
    // `since` is the revision at which this process began to use the collection. A later fence always stops it. An
    // older fence stops it unless that fence was lifted, or this process is a later release that merely has the same
    // Schema again (`mayLiftFence`).
    const before = usedSince(store, this.name, this.openedForUseIn(store)?.since, revision)
    const mayLiftFence = isSuccessor(comparison, verdicts, purpose === "migrate")
    const since = mayLiftFence && purpose === "migrate" ? revision : before
    const found = comparison.fence
    const isRejected = found !== undefined && (found.revision > since || (found.isLifted !== true && !mayLiftFence))
    const fence: WriteFence = {
      firstSchema,
      key: this.fenceKey,
      cell,
      whole: { revision: cell, upTo: -1 },
      refusal: isRejected ? wasMigrated(this.name, comparison.newVersion) : undefined,
      // Many transactions may notice the new revision, and run `renew`. Once the first has reopened the collection, the
      // fence is a new object, and the others do nothing.
      renew: Effect.suspend(() =>
        this.fenceIn(store) === fence ? this.openFor(purpose === "migrate" ? "repair" : purpose) : Effect.void
      ).pipe(Effect.tapError((error) => forgetOpenedAfter(error, this.options.store)))
    }
    return { since, fence, isDropped: comparison.stored.history.droppedIn > before }
  }

  private findings(opened: Opened, refused: ReadonlyArray<Verdict>, purpose: Purpose): Findings {
    const { comparison, store, verdicts } = opened
    const { fence, isDropped, since } = this.permissionToWrite(opened, purpose)
    const { own, stored } = comparison
    // The readings of dropped schemas are not cached. Such a schema may come into use again, with migrations that
    // change how its values are read.
    const live = verdicts.filter(({ number }) => !stored.history.dropped.includes(number))
    const readings = new Map(live.map((verdict) => [verdict.number, verdict]))
    const advice =
      "If this store has missed a release, or a change and its reversal, keep that migration for the other stores. Add another one from the Schema that this store has, even if it changes nothing. " +
      "Only if it was meant for these values, give it exactly their Schema. If it is from a Schema that you will deploy later, make it with Migrations.migrationBack"
    const unused = comparison.unusedMigrations(verdicts)
    // A *suspect* migration matches no stored schema, while old values are read without any. It is refused only in the
    // deploy that brings a new Schema. Once that Schema is registered, the application is in use, and refusing to open
    // would cause an outage.
    const refusedUnused = comparison.isRegistered ? [] : unused.filter(({ isSuspect }) => isSuspect)
    const mismatches = [
      ...(stored.history.isDropping ? [beingDropped(this.name, stored.history)] : []),
      ...(isDropped ? [wasDropped(this.name)] : []),
      ...this.ambiguousMigrations().map((message) => mismatchOf(this.name, message)),
      ...refused.map(({ mismatch }) => mismatch!),
      ...refusedUnused.map(({ report }) => mismatchOf(this.name, `${report}Nothing was read or written. ${advice}`))
    ]
    return {
      store,
      schemas: {
        number: opened.isFullyRecorded ? own!.number : undefined,
        readings,
        hasNewer: this.keepsUnknownFields && comparison.hasNewer(live),
        since,
        fence,
        purpose,
        timeToLive: new RecordedTimeToLive(this, this.options.timeToLiveMillis, stored.history)
      },
      comparison,
      unknownFields: comparison.unknownFields(verdicts),
      unrecorded: comparison.unrecorded(verdicts),
      defaults: opened.defaults,
      mismatches,
      lackingMigrations: Effect.map(
        Effect.filter(verdicts, ({ lacksMigration, number }) =>
          lacksMigration === undefined ? Effect.succeed(false) : this.hasValueOf(comparison, number)
        ),
        (found) => found.map(({ lacksMigration }) => lacksMigration!)
      ),
      warnings: verdicts.flatMap(({ warning }) => (warning === undefined ? [] : [warning.trimEnd()])),
      unusedMigrations: unused.filter((each) => !refusedUnused.includes(each)).map(({ report }) => report + advice)
    }
  }

  private ambiguousMigrations(): ReadonlyArray<string> {
    const firstPositions = new ShapeMap(this.migrations.map(({ shape }, i) => [shape, i]))
    return this.migrations.flatMap(({ shape }, i) => {
      const from = () => `${this.label} has a migration from ${describe(shape)}`
      if (isSame(shape, this.description.value!)) {
        return [
          `${from()}, which is also its current Schema. The store could not tell old values from new ones. Nothing was read or written. To correct stored values, update each entry instead. Otherwise rename the field whose meaning changes. If the Schema has no fields, add \`.annotate({ storedVersion: ${versionOf(shape) + 1} })\` to it`
        ]
      }
      const isDuplicate = firstPositions.get(shape) !== i
      return isDuplicate ? [`${from()} twice, and only one could run. Nothing was read or written. Merge the two`] : []
    })
  }

  // Writing ----------------------------------------------------------------------------------------------------------

  /** Returns the history as it must be once this process has written, or the same object if nothing changes. */
  private historyAfterWrite(tx: TxView, before: SchemaCells.History, number: number): SchemaCells.History {
    const history = withHarmless(before, number, this, this.options.codec, schemaContextOf(tx))
    return withInUse(history, number, this.migrations)
  }

  /**
   * Returns the schema number for new values. Registers the schema and its migrations if they are not stored yet. Two
   * concurrent first writes under one schema conflict, but later writes don't.
   */
  register(tx: TxView, schemas: KnownSchemas): number {
    const earlier = schemas.registered
    // This attempt has registered the schema before. But that operation may have been undone, so the cell is checked.
    if (earlier?.tx === tx && tx.get(earlier.key) === earlier.value) return earlier.number
    const comparison = this.compare(tx)
    const { history, registered } = comparison.stored
    // The opening then fails, and says why.
    if (history.isDropping) reopen(tx, schemas.fence)
    // Another process may have registered its schema since this one opened the collection, so the schemas are compared
    // again. A mismatch that depends on values is ignored for a schema that the opening has accepted already.
    for (const { dependsOnValues, mismatch, number } of this.verdicts(comparison, schemas.purpose))
      if (mismatch !== undefined && !(dependsOnValues === true && schemas.readings.has(number))) throw mismatch
    const { own } = comparison
    const { number } = own ?? (schemas.registered = this.addSchema(tx, registered))
    const next = this.defaults.withOmitted(tx, comparison, this.historyAfterWrite(tx, history, number), number)
    // Older processes must learn of this schema before they overwrite one of its values.
    if ((own === undefined || !comparison.isInUse(number)) && comparison.inUse.length > 0) raiseRevision(tx, this.name)
    // After a drop the history is always written, because other processes watch it for the first schema
    // (`firstSchema`).
    if (next !== history || isFreed(comparison.stored)) this.writeHistory(tx, next)
    if (own !== undefined && this.isCommitted(tx, own.key) && !hasOutdatedSnapshot(tx, schemas)) {
      schemas.number = number
      schemas.registered = undefined
      schemas.fence.firstSchema = undefined
    }
    return number
  }

  /**
   * Whether the stored schemas forbid this Schema, whichever values the collection has. That is so if it can't read one
   * of them, or `migrate` has fenced it off. Returns false if the collection is stored as another kind.
   */
  isSchemaRefused(tx: TxView): boolean {
    const comparison = this.compare(tx)
    if (this.isAdopted || comparison.stored.history.isDropping || !comparison.isSameKind) return false
    const verdicts = comparison.stored.registered.map((schema) => this.verdictOn(comparison, schema))
    const { fence } = comparison
    if (fence !== undefined && fence.isLifted !== true && !isSuccessor(comparison, verdicts, true)) return true
    return verdicts.some(({ dependsOnValues, mismatch }) => mismatch !== undefined && dependsOnValues !== true)
  }

  /** Marks all stored schemas as dropped, and registers this one. Returns the revision that begins. */
  replaceSchemas(tx: TxView): number {
    const { registered } = this.readStored(tx)
    const droppedIn = raiseRevision(tx, this.name)
    const own = registered.find(({ text }) => text === this.text)?.number
    const dropped = registered.map(({ number }) => number).filter((number) => number !== own)
    if (own === undefined) this.addSchema(tx, registered)
    this.writeHistory(tx, { ...SchemaCells.noHistory, droppedIn, dropped })
    return droppedIn
  }

  /**
   * Returns a schema number for a newer release's value that this process has read, maybe in another collection.
   * Returns `undefined` if the newer release has given this collection another Schema, which lacks some of its fields.
   *
   * That release may not have written here yet. Its schema is then registered as retired, so that no release needs it.
   */
  numberForNewer(tx: TxView, { how, shape }: PartialReading): number | undefined {
    const schemas = this.schemasIn(tx.store)
    const fits = (reading: Reading | undefined) =>
      mayHideParts(reading) &&
      reading.how === how &&
      (how === "newer" ? isCompatible(shape, reading.shape) : isSame(shape, reading.shape))
    for (const [number, verdict] of schemas.hasNewer ? schemas.readings : []) if (fits(verdict.reading)) return number
    if (how !== "newer" || !this.keepsUnknownFields) return undefined
    const { inUse, stored } = this.compare(tx)
    const isMigrating = stored.history.readThrough.some(({ from }) => isSame(from, this.description.value!))
    const diverges = (each: Numbered) =>
      isOfNewerRelease(this.reading(tx, schemas, each.number)) && !isCompatible(each.shape, shape)
    if (isMigrating || inUse.some(diverges)) return undefined
    const text = JSON.stringify({ ...this.description, value: shape })
    const known = stored.registered.find((each) => each.text === text)?.number
    if (known !== undefined) return stored.history.dropped.includes(known) ? undefined : known
    const { number } = this.addSchema(tx, stored.registered, text)
    this.writeHistory(tx, { ...stored.history, retired: [...stored.history.retired, number] })
    raiseRevision(tx, this.name)
    return number
  }

  private addSchema(tx: TxView, registered: ReadonlyArray<SchemaCells.RegisteredSchema>, text = this.text) {
    const number = (registered.at(-1)?.number ?? 0) + 1
    if (number > maxSchemaNumber) throw tooManySchemas(this.name, number)
    return { tx, number, ...SchemaCells.writeSchema(tx, this.name, number, text, this.subSchema) }
  }

  /**
   * Whether the schema's cell and the history are committed. If they are only writes of this transaction, a failure
   * would remove them. The schema's number must not be cached then.
   */
  private isCommitted(tx: TxView, schemaKey: Key): boolean {
    // The result is not needed. If a pending commit of this process writes the history, `versionOf` waits for its
    // outcome.
    tx.versionOf(this.historyKey)
    return tx.versionOf(schemaKey) > 0 && !tx.determines(this.historyKey)
  }

  // Reading ----------------------------------------------------------------------------------------------------------

  private schemaKey(number: number): Key {
    return (this.schemaKeys[number] ??= SchemaCells.schemaKey(this.name, number, this.subSchema))
  }

  /**
   * Checks the schema number of a value that was read earlier, at `version`. A restore since then may have given that
   * number to another schema, and the value would be decoded wrongly. Throws `StoreError` (`Undecodable`) in that case.
   * Reads nothing unless the store has begun a new epoch since.
   */
  checkSchemaOf(tx: TxView, value: Value, key: Key, version: Version): void {
    if (epochOf(version) >= tx.epoch) return
    const number = schemaNumberOf(value.bytes)
    if (number === 0) return
    const registeredIn = tx.versionOf(this.schemaKey(number))
    if (registeredIn === 0 || (registeredIn > version && !isCopiedByMove(tx, registeredIn, version)))
      throw fromBeforeRestore(key)
  }

  /**
   * Returns how to read the values of a schema number. If that schema was registered after this process opened the
   * collection, reads the schemas from the store again.
   */
  reading(tx: TxView, schemas: KnownSchemas, number: number): Reading | undefined {
    const known = schemas.readings.get(number)
    // This attempt may have given the number to its own schema, while another release has committed a different schema
    // under that number.
    if (known !== undefined && !tx.hasWritten(this.schemaKey(number))) return known.reading
    const comparison = this.compare(tx)
    const { history, registered } = comparison.stored
    if (history.importing !== undefined) reopen(tx, schemas.fence)
    const schema = registered.find((each) => each.number === number)
    if (schema === undefined) throw missingSchema(this.name, number)
    // This process's own schema has been dropped or retired since it was registered. Clearing its number makes the
    // next write register it again.
    if ([...history.dropped, ...history.retired].some((each) => each === schemas.number)) schemas.number = undefined
    const verdict = this.verdictOn(comparison, schema)
    const { mismatch, reading } = verdict
    if (mismatch !== undefined) throw mismatch
    schemas.hasNewer ||= this.keepsUnknownFields && mayHideParts(reading)
    // The reading is not cached if the schema is uncommitted or dropped, or if this attempt's snapshot is outdated.
    if (tx.versionOf(schema.key) === 0 || history.dropped.includes(number) || hasOutdatedSnapshot(tx, schemas))
      return reading
    // These values need a migration that the store has not recorded yet. Only an opening records it, so the transaction
    // opens the collection again. So it does for a newer release, whose fields its earlier reads have not tracked.
    const isNewRelease = known === undefined && mayHideParts(reading)
    const mayReopen = this.options.mustMigrateFirst !== true || reading?.how === "newer"
    if (mayReopen && (isNewRelease || comparison.unrecorded([verdict]).isInvisible)) reopen(tx, schemas.fence)
    // Only an opening records the defaults that these values need, and compares them.
    const needed = known === undefined ? this.defaults.neededIn(tx, comparison) : []
    if (mayReopen && !this.defaults.areRecorded(comparison, needed)) reopen(tx, schemas.fence)
    schemas.readings.set(number, verdict)
    return reading
  }
}

/**
 * Whether a cell has the version `written` only because a move copied it, from a store that had every commit up to
 * `seen`.
 */
const isCopiedByMove = (tx: TxView, written: Version, seen: Version): boolean => {
  const value = tx.get(originKey)
  const origin = originOf(value && { value })
  return origin?.movedSince !== undefined && origin.movedSince <= epochOf(seen) && written <= origin.upTo
}

/**
 * Whether an attempt reads a state from before the last drop or migration that the opening has seen. What it finds of
 * the schemas is then outdated, and must not be cached for other transactions.
 */
const hasOutdatedSnapshot = (tx: TxView, { fence }: KnownSchemas): boolean => tx.version < (fence.cell?.version ?? 0)

/** Whether a collection was dropped, and no new collection of that name has been written since. */
const isFreed = ({ history, registered }: SchemaCells.StoredSchemas): boolean =>
  registered.length > 0 && registered.length === history.dropped.length
