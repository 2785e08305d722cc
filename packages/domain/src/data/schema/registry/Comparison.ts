/**
 * Compares the Schema of an application with those that a collection was written under. Decides for each of them how
 * the application reads its values, or why it can't. `SchemaRegistry.ts` asks it when a collection opens, and at the
 * first write. It only computes.
 *
 * Terms:
 *
 * - A stored schema is *retired* once `migrate` has left no value of it. It is *in use* if it is neither retired nor
 *   dropped.
 * - One shape is compatible with another if all its values read the same under the other. The other is then the same or
 *   *wider*.
 * - Each migration draws a line between the shapes before it and those after it (`ShapeOrder.ts`). The store records
 *   migrations, so that it still knows their lines after the migrations were deleted from the code.
 * - A *reverse migration* converts the values of a later release (`Migration.ts`).
 *
 * For each stored schema, the first rule that applies wins:
 *
 * 1. The values of the application's own Schema are read as they are.
 * 2. A migration that matches runs, even if the values would also be compatible without it. But no forward migration
 *    may lead to an earlier Schema.
 * 3. If another process has recorded a migration between the two schemas, the values are not read without it.
 * 4. Values of a compatible schema are read as they are.
 * 5. Values of a newer schema are read without their new optional fields. A schema is newer if it can read everything
 *    that this process writes, or if it was registered after this application's own.
 * 6. Anything else is a mismatch.
 *
 * Most schemas of an old collection are retired or dropped. The `reading` in their `Verdict` is computed lazily, only
 * if such a value is found. So code that iterates over all verdicts must skip these schemas before it accesses
 * `reading`.
 */
import { schemaMismatch, undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../../core/keys/KeyDecode.ts"
import * as ShapeOrder from "../../../core/values/ShapeOrder.ts"
import { keptFields, type Shape, versionOf, withVersion } from "../../../core/values/Shape.ts"
import {
  addedFields,
  describe,
  differences,
  isCompatibleInRequiredFields,
  isNewRequiredField
} from "../../../core/values/ShapeDifference.ts"
import type { PreparedMigration } from "../migrations/Migration.ts"
import { type NewerReading, newerReading, type ValueReader } from "../newer/newerValues.ts"
import { parseOnce, sharedShape } from "./parsedTexts.ts"
import type { Description, FencedSchema, RegisteredSchema, StoredSchemas } from "./SchemaCells.ts"
import { listOf, newerValueError, unmigratedValueError } from "./unreadableValues.ts"

/** How an application reads the values of a schema that its own codec can't read as they are. */
export type Reading =
  /** `migrations`: all that match, the best first. `isNewer` says that the best one leads back from a newer release. */
  | {
      readonly how: "migrate"
      readonly migrations: ReadonlyArray<PreparedMigration>
      readonly isNewer: boolean
      readonly shape: Shape
    }
  /** A newer release has written the values, and they may have fields that this application does not know. */
  | NewerReading
  /** The collection was made from a stored schema, and has its own readers (`Registration.adopt`). */
  | { readonly how: "adopted"; readonly read: ValueReader }
  /**
   * Reading any value of this schema fails. `isNewer` says that the values belong to a newer release, which can read
   * them. Otherwise they are old values that lack a migration. `shape` is that of a newer release's values.
   */
  | {
      readonly how: "refuse"
      readonly isNewer: boolean
      readonly error: (key: Key) => StoreError
      readonly shape?: Shape
    }

export const isOfNewerRelease = (reading: Reading | undefined): boolean =>
  reading !== undefined && (reading.how === "newer" || (reading.how !== "adopted" && reading.isNewer))

/** The reading of values that a newer release has written, so that this process may see only parts of them. */
export type PartialReading = Extract<Reading, { readonly how: "newer" | "migrate" }>

export const mayHideParts = (reading: Reading | undefined): reading is PartialReading =>
  isOfNewerRelease(reading) && reading!.how !== "refuse"

/** The result for one stored schema. */
export interface Verdict {
  readonly number: number
  /** How to read the values of this schema. `undefined`: with the application's codec, as they are. */
  readonly reading: Reading | undefined
  /** Why the application must not use the collection. */
  readonly mismatch?: StoreError | undefined
  /** Whether the mismatch counts only if the collection still has a value of this schema. */
  readonly dependsOnValues?: boolean | undefined
  /** The migrations that match the schema, if the mismatch keeps them from running. */
  readonly refusedMigrations?: ReadonlyArray<PreparedMigration>
  /** Whether `migrate` may retire the schema without converting its values. */
  readonly isRetirable?: boolean | undefined
  /** Why single values may fail. */
  readonly warning?: string | undefined
  /**
   * Set instead of `mismatch` if the values of a sub-schema lack a migration. For example, an old result of one job
   * must not stop the whole job queue. So only the reads of these values fail, and `Migrations.check` reports this
   * error while there are any.
   */
  readonly lacksMigration?: StoreError | undefined
}

/** A stored schema that `migrate` retires if no value needs it (`migrate/retire.ts`). */
export interface Retirable {
  readonly schema: RegisteredSchema
  /** Whether the application can't use the collection until then. */
  readonly isBlocking: boolean
  /**
   * How to read the values of this schema. If it is set, each value that the application sees completely may simply get
   * the application's schema number.
   */
  readonly reading: Reading | undefined
  /** Set if the application reads its values as they are, and they lack a default that it would store. */
  readonly lacksDefaults?: boolean
}

export interface UnusedMigration {
  readonly report: string
  /**
   * Whether values of an older schema are read without any migration. This migration was then probably meant for them,
   * and has the wrong `from`.
   */
  readonly isSuspect: boolean
}

/** A collection as an application declares it. */
export interface Declared {
  readonly name: string
  /** For a sub-schema, the name of the option that declares it, such as `result` of a job queue. */
  readonly subSchema?: string | undefined
  readonly description: Description
  /** The description as JSON. */
  readonly text: string
  readonly migrations: ReadonlyArray<PreparedMigration>
}

/** Lists why values of the shape `old` can't be read under the shape `next`. Empty if they can. */
export const incompatibilities = (old: Shape | undefined, next: Shape | undefined, path: string) => {
  if (old === undefined || next === undefined) return old === next ? [] : [`${path}: only one of the two has one`]
  return differences(old, next, path)
}

export const mismatchOf = (collection: string, message: string): StoreError => schemaMismatch(message, { collection })

const howToDrop = (name: string): string =>
  `To delete it with its data, call Migrations.drop or run \`weft drop ${/^[\w.:/-]+$/.test(name) ? name : "NAME"} --yes\``

/** The advice in an error message for a developer who needs none of the stored values. */
export const withoutValues = (name: string): string =>
  `If it is empty, Migrations.migrate gives it this Schema. ${howToDrop(name)}`

/** Names a collection, or a sub-schema of it, at the start of a message. */
export const labelOf = ({ name, subSchema }: Pick<Declared, "name" | "subSchema">): string =>
  `${subSchema === undefined ? "Collection" : `The \`${subSchema}\` of`} ${JSON.stringify(name)}`

const hasMigrationElsewhere =
  "value: another process has a migration for these values. If its release was rolled back, run Migrations.migrate with the running one. If that is not enough, give your new fields different names than that release did"

const parseDescription = (text: string): Description => {
  const description = JSON.parse(text) as Description
  return { ...description, value: description.value && sharedShape(description.value) }
}

const descriptions = new WeakMap<RegisteredSchema, Description>()

export const descriptionOf = (schema: RegisteredSchema): Description => {
  if (!descriptions.has(schema)) descriptions.set(schema, parseOnce(schema.text, parseDescription))
  return descriptions.get(schema)!
}

/** Returns a function that calls `compute` at most once. */
const once = <A>(compute: () => A): (() => A) => {
  let known: { readonly value: A } | undefined
  return () => (known ??= { value: compute() }).value
}

/** The verdict on a schema that has no values, and can't cause a mismatch or a warning. */
const lazyVerdict = (number: number, compute: () => Reading | undefined): Verdict => {
  const reading = once(compute)
  return {
    number,
    get reading() {
      return reading()
    }
  }
}

export class Comparison {
  /** The application's own schema, if it is registered. It may be retired or dropped. */
  readonly own: RegisteredSchema | undefined
  readonly stored: StoredSchemas
  private readonly declared: Declared
  private readonly label: string
  /** The stored schemas, without those that were dropped with an earlier collection of this name. */
  private readonly registered: ReadonlyArray<RegisteredSchema>
  /**
   * The number of the application's own schema. `Infinity` if it is not among `registered`, so that it counts as the
   * newest.
   */
  private readonly ownNumber: number
  private readonly byNumber: ReadonlyMap<number, RegisteredSchema>
  // What is computed at its first use.
  private knownSteps: ReadonlyArray<ShapeOrder.MigrationStep> | undefined
  private knownLines: ReadonlyArray<ShapeOrder.Line> | undefined
  private recordedLines: ReadonlyArray<ShapeOrder.Line> | undefined
  private numbersByShape: ShapeOrder.ShapeMap<number> | undefined
  private knownUnrecorded: ReadonlyArray<PreparedMigration> | undefined
  private knownMigratedFrom: ReadonlyArray<Shape> | undefined

  constructor(declared: Declared, stored: StoredSchemas) {
    this.declared = declared
    this.label = labelOf(declared)
    this.stored = stored
    this.byNumber = new Map(stored.registered.map((schema) => [schema.number, schema]))
    this.own = stored.registered.find(({ text }) => text === declared.text)
    this.registered = stored.registered.filter(({ number }) => !stored.history.dropped.includes(number))
    this.ownNumber = this.registered.find((schema) => schema === this.own)?.number ?? Number.POSITIVE_INFINITY
  }

  /**
   * Whether this comparison was made with the same registered schemas. The caller must know that their history is the
   * same.
   */
  isWith({ registered }: StoredSchemas): boolean {
    const known = this.stored.registered
    return (
      known.length === registered.length &&
      registered.every(({ key, text }, i) => key === known[i]!.key && text === known[i]!.text)
    )
  }

  /** Whether a schema is neither retired nor dropped. */
  isInUse(number: number): boolean {
    const { dropped, retired } = this.stored.history
    return !dropped.includes(number) && !retired.includes(number)
  }

  /** The migrations that the store has recorded. */
  private get recordedSteps(): ReadonlyArray<ShapeOrder.MigrationStep> {
    const { migrations, readThrough } = this.stored.history
    return (this.knownSteps ??= [
      ...migrations.map(({ from, to }) => ({ from, to: this.numbered(to) })),
      // A release that has used a migration only for reading has not registered its Schema, so that has no number. It
      // counts as later than all schemas that were registered at that time, even if it equals one of them. `after` is
      // the highest of their numbers, and adding 0.5 sorts it before the next schema.
      ...readThrough.map(({ after, from, to }) => ({
        from,
        to: { shape: to, number: Math.max(this.withNumber(to, 0).number, after + 0.5) }
      }))
    ])
  }

  /** The schemas of values that are neither dropped nor retired. */
  get inUse(): ReadonlyArray<ShapeOrder.Numbered> {
    return this.registered
      .filter((each) => !this.stored.history.retired.includes(each.number) && descriptionOf(each).value !== undefined)
      .map(({ number }) => this.numbered(number))
  }

  private numbered(number: number): ShapeOrder.Numbered {
    return { shape: descriptionOf(this.byNumber.get(number)!).value!, number }
  }

  /** Returns a shape with the number of its schema, or with `otherwise` if the store has none. */
  private withNumber(shape: Shape, otherwise = Number.POSITIVE_INFINITY): ShapeOrder.Numbered {
    this.numbersByShape ??= new ShapeOrder.ShapeMap(
      this.registered.flatMap((each) => {
        const { value } = descriptionOf(each)
        return value === undefined ? [] : [[value, each.number] as const]
      })
    )
    return { shape, number: this.numbersByShape.get(shape) ?? otherwise }
  }

  private get storedLines(): ReadonlyArray<ShapeOrder.Line> {
    return (this.recordedLines ??= ShapeOrder.linesOf(this.recordedSteps))
  }

  /** The forward migrations that the store has not recorded as leading to the application's Schema. */
  private get unknownMigrations(): ReadonlyArray<PreparedMigration> {
    if (this.knownUnrecorded !== undefined) return this.knownUnrecorded
    if (this.forward.length === 0) return []
    const own = this.declared.description.value!
    const toOwn = this.recordedSteps.filter(({ to }) => ShapeOrder.isSame(to.shape, own))
    const isRecorded = ShapeOrder.isAmong(toOwn.map(({ from }) => from))
    return (this.knownUnrecorded = this.forward.filter(({ shape }) => !isRecorded(shape)))
  }

  /**
   * Returns the migrations that the store must record before the application reads, as their `from` shapes. These are
   * the ones that the store does not know yet, provided that one of them converts stored values.
   *
   * `isInvisible` says that those stored values are also compatible with the application's Schema. Unless the migration
   * is recorded, a later release then has no way to notice that they need a migration.
   *
   * Nothing is returned if the application's Schema equals one that is in use. A recorded migration would then also
   * apply to the values and the processes of that schema. A release that only reads must not stop these, so its
   * migrations are recorded only by its first write.
   */
  unrecorded(verdicts: ReadonlyArray<Verdict>): {
    readonly shapes: ReadonlyArray<Shape>
    readonly isInvisible: boolean
  } {
    const unknown = this.unknownMigrations
    const converted = verdicts
      .filter(({ number }) => this.isInUse(number))
      .filter(({ reading }) => reading?.how === "migrate" && unknown.includes(reading.migrations[0]!))
    const own = this.declared.description.value!
    if (converted.length === 0 || this.inUse.some(({ shape }) => ShapeOrder.isSame(shape, own)))
      return { shapes: [], isInvisible: false }
    return {
      shapes: unknown.map(({ shape }) => shape),
      isInvisible: converted.some(({ number }) => ShapeOrder.isCompatible(this.numbered(number).shape, own))
    }
  }

  /**
   * If `migrate` has forbidden writes under the application's Schema, returns that ban. A Schema that has never been
   * written under has no number by which a ban could name it. It counts as forbidden if it lies before a migration that
   * `migrate` has finished. It does not if the application has that migration itself, and `migrate` has converted to a
   * Schema of the same version.
   */
  get fence(): FencedSchema | undefined {
    const own = { shape: this.declared.description.value!, number: this.ownNumber }
    const liesBefore = (to: ShapeOrder.Numbered) => {
      const isSameVersion = versionOf(own.shape) === versionOf(to.shape)
      return ShapeOrder.hasMigrationBetween(own, to, isSameVersion ? this.lines : this.storedLines)
    }
    return this.stored.history.fenced.find(({ isLifted, number, to }) =>
      this.isRegistered
        ? number === own.number
        : isLifted !== true && own.shape !== undefined && liesBefore(this.numbered(to))
    )
  }

  /**
   * The application's migrations from earlier Schemas. Reverse migrations from later Schemas are left out: they say
   * nothing about which shapes came before the application's own.
   */
  private get forward(): ReadonlyArray<PreparedMigration> {
    return this.declared.migrations.filter(({ isBack }) => isBack !== true)
  }

  /**
   * The lines between old and new shapes (`ShapeOrder.ts`), from the application's migrations and from those that the
   * store has recorded.
   */
  private get lines(): ReadonlyArray<ShapeOrder.Line> {
    if (this.forward.length === 0) return this.storedLines
    if (this.knownLines !== undefined) return this.knownLines
    const to = { shape: this.declared.description.value!, number: this.ownNumber }
    const ownSteps = this.forward.map(({ shape }) => ({ from: shape, to }))
    return (this.knownLines = ShapeOrder.linesOf([...ownSteps, ...this.recordedSteps]))
  }

  /** Returns the line that the recorded migrations from a shape draw, if there are any. */
  private recordedLine(shape: Shape): ShapeOrder.Line | undefined {
    return this.storedLines.find(({ from }) => ShapeOrder.isSame(from, shape))
  }

  /**
   * The old shapes from which migrations lead to the application's Schema. That includes migrations that only the store
   * remembers.
   */
  get migratedFrom(): ReadonlyArray<Shape> {
    const own = { shape: this.declared.description.value!, number: this.ownNumber }
    return (this.knownMigratedFrom ??= this.lines
      .filter((line) => ShapeOrder.isAfterLine(own, line))
      .map(({ from }) => from))
  }

  /** Lists why a migration does not apply to the values of a stored schema. Empty if it does. */
  private whyNotMatching(stored: ShapeOrder.Numbered, { isBack, shape }: PreparedMigration): ReadonlyArray<string> {
    if (isBack === true && this.matchesOwnRatherThan(stored.shape, shape))
      return ["value: it needs no reverse migration"]
    // The values of an earlier, narrower Schema may happen to be compatible with the `from` of a reverse migration. But
    // the forward migration has never converted them, so they must not be converted back.
    if (isBack === true && stored.number < this.ownNumber && !ShapeOrder.isCompatible(shape, stored.shape))
      return ["value: it is not a later form of the Schema of the reverse migration"]
    return ShapeOrder.whyNotMatching(stored, this.withNumber(shape), this.lines)
  }

  /**
   * Whether values of the shape `stored` can be read under the application's Schema as they are, and `stored` is not
   * exactly a migration's `from`.
   */
  private matchesOwnRatherThan(stored: Shape, from: Shape): boolean {
    return ShapeOrder.isCompatible(stored, this.declared.description.value!) && !ShapeOrder.isSame(stored, from)
  }

  /** The migrations that must convert the values of a shape, the best first. */
  migrationsFrom(stored: ShapeOrder.Numbered): ReadonlyArray<PreparedMigration> {
    const { description, migrations } = this.declared
    if (migrations.length === 0 || ShapeOrder.isSame(stored.shape, description.value!)) return []
    const matching = migrations.filter(({ shape }) => ShapeOrder.isCompatible(stored.shape, shape))
    return ShapeOrder.bestFirst(matching.filter((each) => this.whyNotMatching(stored, each).length === 0))
  }

  /** Decides how the application reads the values of one stored schema, or why it can't. */
  verdictOn(schema: RegisteredSchema): Verdict {
    const { number } = schema
    if (schema === this.own) return { number, reading: undefined }
    if (!this.registered.includes(schema)) return lazyVerdict(number, () => this.readingOfDropped(schema))
    const own = this.declared.description
    const stored = descriptionOf(schema)
    if (stored.format !== 1 || stored.kind !== own.kind) {
      return this.fatalVerdict(
        number,
        `${this.label} is stored as another kind: it is a ${stored.kind} (format ${stored.format}), not a ${own.kind}. ` +
          `Nothing was read or written. No migration can change this. Declare it as it is stored, or move its items to a collection with another name. ${howToDrop(this.declared.name)}`
      )
    }
    const keys = incompatibilities(stored.key, own.key, "key")
    if (keys.length > 0 && number < this.ownNumber && !isSuccessor(own, stored)) {
      return this.fatalVerdict(
        number,
        this.incompatibleMessage(number, [...keys, ...incompatibilities(stored.value, own.value, "value")]) +
          `Nothing was read or written. No migration can change keys. Copy the entries to a collection with another name. ${withoutValues(this.declared.name)}`
      )
    }
    const verdictOnValues = (): Verdict =>
      stored.value === undefined ? { number, reading: undefined } : this.verdictOnValues(number, stored)
    if (keys.length === 0)
      return this.isInUse(number) || this.mayRevertSchema
        ? verdictOnValues()
        : lazyVerdict(number, () => verdictOnValues().reading)
    return {
      ...verdictOnValues(),
      warning: `${this.label} may have keys that this process cannot read:\n${listOf(keys)}`
    }
  }

  /**
   * Returns how to read the values of a dropped schema. Such values exist only if a take from a queue was interrupted,
   * and has requeued its items after the drop. They are read if they are compatible or have a migration, and refused
   * otherwise.
   */
  private readingOfDropped(schema: RegisteredSchema): Reading | undefined {
    const { key, kind, value } = descriptionOf(schema)
    const own = this.declared.description
    if (kind !== own.kind || incompatibilities(key, own.key, "key").length > 0) return droppedReading
    if (value === undefined) return undefined
    const { reading } = this.verdictOnValues(schema.number, descriptionOf(schema))
    return reading === undefined || reading.how === "migrate" ? reading : droppedReading
  }

  private fatalVerdict(number: number, message: string): Verdict {
    const mismatch = mismatchOf(this.declared.name, message)
    return { number, mismatch, reading: { how: "refuse", isNewer: true, error: () => mismatch } }
  }

  private incompatibleMessage(number: number, why: ReadonlyArray<string>): string {
    return `${this.label} was stored under an incompatible schema (number ${number}):\n${listOf(why)}`
  }

  /** Applies the rules 2 to 6 at the top of this file to the values of a stored schema. */
  private verdictOnValues(number: number, description: Description): Verdict {
    const stored = { shape: description.value!, number }
    const own = { shape: this.declared.description.value!, number: this.ownNumber }
    const migrations = this.migrationsFrom(stored)
    const [best] = migrations
    if (best !== undefined && this.revertsSchema(best, stored))
      return { ...this.fatalVerdict(number, this.revertedSchemaMessage(number)), refusedMigrations: migrations }
    if (best !== undefined)
      return { number, reading: { how: "migrate", migrations, isNewer: best.isBack === true, shape: stored.shape } }
    const why = ShapeOrder.isCompatible(stored.shape, own.shape) ? [] : differences(stored.shape, own.shape)
    const needsMigration = ShapeOrder.hasMigrationBetween(stored, own, this.lines)
    const wasMigrated = ShapeOrder.hasMigrationBetween(own, stored, this.lines)
    if (why.length === 0 && !needsMigration && !wasMigrated) return { number, reading: undefined }
    if (needsMigration) {
      return this.needsMigration(stored, [...why, hasMigrationElsewhere])
    }
    if (wasMigrated) {
      return this.verdictOnNewer(number, [
        ...why,
        "value: a newer version of the application has migrated it from this application's Schema"
      ])
    }
    if ((number < own.number || this.mustRegisterAnew) && !isSuccessor(this.declared.description, description)) {
      // A value of a retired schema was forwarded from another collection (`Registration.numberForNewer`).
      const shared = this.isInUse(number) ? undefined : this.sharedReading(number)
      if (shared !== undefined) return { number, reading: shared }
      return { ...this.needsMigration(stored, why), isRetirable: true }
    }
    const reading = newerReading(stored, own.shape, (key) => newerValueError(key, number, why, this.declared.subSchema))
    const verdict = this.verdictOnNewer(number, why)
    if (reading === undefined) return verdict
    return { ...verdict, reading, warning: reading.check === undefined ? undefined : verdict.warning }
  }

  /**
   * Whether `revertsSchema` may hold for any schema. That is the only mismatch that the values of a retired schema can
   * cause.
   */
  private get mayRevertSchema(): boolean {
    if (this.unknownMigrations.length === 0) return false
    const own = this.declared.description.value!
    // A Schema that is only narrower than an earlier one is new.
    return Number.isFinite(this.withNumber(own).number) || this.recordedLine(own) !== undefined
  }

  /**
   * Whether a new forward migration leads to a Schema that an earlier release has had without it. The store knows a
   * release only by its Schema, so it could not tell the two apart.
   */
  private revertsSchema(migration: PreparedMigration, stored: ShapeOrder.Numbered): boolean {
    if (!this.mayRevertSchema || !this.unknownMigrations.includes(migration)) return false
    if (this.stored.history.dropped.includes(stored.number)) return false
    const first = this.withNumber(this.declared.description.value!)
    if (ShapeOrder.hasMigrationBetween(first, stored, this.storedLines)) return true
    // A higher number alone proves nothing: an import may bring an old schema into a store that has the new one.
    if (first.number < stored.number) return ShapeOrder.isCompatible(first.shape, stored.shape)
    // A migration from a wider Schema also matches the older values that the earlier release has read as they are.
    return (
      ShapeOrder.isCompatible(first.shape, migration.shape) &&
      this.matchesOwnRatherThan(stored.shape, migration.shape) &&
      !ShapeOrder.hasMigrationBetween(stored, first, this.storedLines)
    )
  }

  /** The annotation that makes the application's Schema differ from all that the collection has had. */
  get newVersion(): string {
    const shapes = [this.declared.description, ...this.registered.map(descriptionOf)].flatMap(
      ({ value }) => value ?? []
    )
    const version = Math.max(1, ...[...shapes, ...this.lines.map(({ from }) => from)].map(versionOf)) + 1
    return `\`.annotate({ storedVersion: ${version} })\``
  }

  private revertedSchemaMessage(number: number): string {
    return (
      `${this.label} has a migration from schema number ${number} to a Schema that it has had before. The store could not tell this release from the earlier one. Nothing was read or written. ` +
      `If the migration is from a later Schema, for a rollback or a rolling deploy, make it with Migrations.migrationBack. Otherwise make the Schema new: add ${this.newVersion} to it or to one of its fields, even where a migrationBack names it`
    )
  }

  /**
   * Whether the application's schema is retired, but is allowed to be written under again. Schemas that were registered
   * since were never compared with it. So it must pass the same test as a new Schema: it must be able to read their
   * values. Otherwise its first write would stop the processes that use them.
   */
  private get mustRegisterAnew(): boolean {
    const { fenced, retired } = this.stored.history
    const own = this.ownNumber
    return retired.includes(own) && !fenced.some(({ isLifted, number }) => number === own && isLifted !== true)
  }

  /** The schemas in use whose values the application neither converts nor reads as they are. */
  get retirable(): ReadonlyArray<Retirable> {
    return this.registered.flatMap((schema) => {
      const { isRetirable, mismatch } = this.verdictOn(schema)
      if (isRetirable !== true || this.stored.history.retired.includes(schema.number)) return []
      return [{ schema, isBlocking: mismatch !== undefined, reading: this.sharedReading(schema.number) }]
    })
  }

  /**
   * Returns how the application can read those values of a stored schema that its own Schema also accepts. Returns
   * `undefined` unless both schemas are widenings of one common schema, with no migration on the way. Only then do
   * equal bytes mean the same under both.
   */
  private sharedReading(number: number): Reading | undefined {
    const stored = this.numbered(number)
    const own = { shape: this.declared.description.value!, number: this.ownNumber }
    const isWidening = (from: ShapeOrder.Numbered, to: ShapeOrder.Numbered) =>
      ShapeOrder.isCompatible(from.shape, to.shape) &&
      this.lines.every((line) => ShapeOrder.isAfterLine(from, line) === ShapeOrder.isAfterLine(to, line))
    if (![own, ...this.inUse].some((origin) => isWidening(origin, own) && isWidening(origin, stored))) return undefined
    const why = differences(stored.shape, own.shape)
    return newerReading(stored, own.shape, (key) => newerValueError(key, number, why, this.declared.subSchema))
  }

  /**
   * Returns a warning about what the release that is running now can't do once this application writes. The store knows
   * nothing of releases, so the latest schema in use stands for the running one. Returns `undefined` if nothing
   * changes, or the application has written already.
   */
  get effectOnRunning(): string | undefined {
    const shape = this.declared.description.value
    const inUse = this.inUse
    const running = inUse.at(-1)
    if (shape === undefined || running === undefined || ShapeOrder.isSame(running.shape, shape)) return undefined
    const { reading } = this.verdictOn(this.registered.find(({ number }) => number === running.number)!)
    if (inUse.some((each) => ShapeOrder.isSame(each.shape, shape))) return undefined
    const start = `${this.label} gets a new Schema. The running release (schema number ${running.number}) will`
    if (reading?.how === "migrate") {
      if (reading.isNewer) return undefined
      return `${start} fail with Undecodable for each value that this one writes, even after a rollback. That won't happen if it has a Migrations.migrationBack. Otherwise first deploy it with one`
    }
    if (
      reading?.how === "newer" &&
      !ShapeOrder.isSame(ShapeOrder.withoutNewFields(running.shape, shape), running.shape)
    )
      return `${start} still be able to write a field that this one lacks. This release keeps the field, but can't read or erase it. If it drops the field, add a Migrations.migration from the running Schema`
    if (reading !== undefined) return undefined
    const isReadable = ShapeOrder.isCompatible(ShapeOrder.withoutNewFields(shape, running.shape), running.shape)
    return isReadable
      ? `${start} keep a new field when it edits a value in place, even after a rollback. But its handlers don't see the field, its changed copies lack it, and its edits of a list item, an array element or JSON text that has it fail with Undecodable. If that matters, deploy the Schema one release before you use the field`
      : `${start} fail with Undecodable if it reads a value that only the new Schema allows, even after a rollback. To prevent that, write such values only when that release is gone`
  }

  /** The verdict on the values of a newer release that this application can't read. Only reads of such values fail. */
  private verdictOnNewer(number: number, why: ReadonlyArray<string>): Verdict {
    const reading: Reading = {
      how: "refuse",
      isNewer: true,
      shape: this.numbered(number).shape,
      error: (key) => newerValueError(key, number, why, this.declared.subSchema)
    }
    if (this.stored.history.retired.includes(number)) return { number, reading }
    const warning = `${this.label} may have values that this process cannot read, of schema number ${number}:\n${listOf(why)}`
    return { number, reading, warning, isRetirable: true }
  }

  /** The verdict on old values for which the application has no migration. */
  private needsMigration(stored: ShapeOrder.Numbered, why: ReadonlyArray<string>): Verdict {
    const { number } = stored
    const migrations = this.isInUse(number) ? [] : this.migrationsOfForwarded(stored)
    if (migrations.length > 0)
      return { number, reading: { how: "migrate", migrations, isNewer: false, shape: stored.shape } }
    const details = this.forward.map((each) => this.unmatchedMessage(stored, each)).join("")
    if (this.declared.subSchema !== undefined) return this.subSchemaNeedsMigration(number, listOf(why) + details)
    const reading: Reading = {
      how: "refuse",
      isNewer: false,
      error: (key) => unmigratedValueError(key, number, why, details)
    }
    if (this.stored.history.retired.includes(number)) return { number, reading }
    const advice =
      details === ""
        ? "Add a migration from the old Schema, make the change compatible (for example, make new fields optional), or use another name"
        : "Add another migration, from the Schema that this store has. Keep the others, because a store that has missed no release may need them. Only if one was meant for these values, give it exactly their Schema"
    const remedy =
      details === "" && why.every(isNewRequiredField)
        ? "Give each new field a default with `Schema.withDecodingDefaultKey`, or make it optional. Add a migration from the old Schema if its value must be computed"
        : `${advice}. If that Schema was a mistake, first roll back to the release before it. Then use that release to overwrite or remove the values that need it, and to run Migrations.migrate. ${withoutValues(this.declared.name)}`
    const message = `${this.incompatibleMessage(number, why)}${details}Nothing was read or written. ${remedy}`
    // If a later schema exists that this application can read, a process with the migration has written before. It may
    // have replaced all old values. The mismatch then counts only if an old value is left.
    const dependsOnValues = this.registered.some((each) => each.number > number && this.canRead(each))
    return { number, reading, mismatch: mismatchOf(this.declared.name, message), dependsOnValues }
  }

  /**
   * A value that was forwarded from another collection may have fields that no release has declared for this one. A
   * migration from the Schema without them converts it, and drops them.
   */
  private migrationsOfForwarded(stored: ShapeOrder.Numbered): ReadonlyArray<PreparedMigration> {
    const matches = (migration: PreparedMigration) => {
      const known = this.withNumber(ShapeOrder.withoutNewFields(stored.shape, migration.shape), stored.number)
      return (
        ShapeOrder.isCompatible(known.shape, stored.shape) &&
        !ShapeOrder.hasMigrationBetween(known, stored, this.storedLines) &&
        this.migrationsFrom(known).includes(migration)
      )
    }
    return ShapeOrder.bestFirst(this.forward.filter(matches))
  }

  private subSchemaNeedsMigration(number: number, why: string): Verdict {
    const { name, subSchema } = this.declared
    const message = `${this.label} has values of an incompatible schema (number ${number}), which can't be read:\n${why}They are unchanged. Add a migration from exactly the old Schema to \`${subSchema}Migrations\`, or make the change compatible`
    const error = (key: Key) => undecodable(message, atKey(key))
    const isRetired = this.stored.history.retired.includes(number)
    const lacksMigration = isRetired ? undefined : mismatchOf(name, message)
    return { number, reading: { how: "refuse", isNewer: false, error }, lacksMigration }
  }

  /** Whether the values of a schema are compatible with the application's own, or with one of its migrations. */
  private canRead(schema: RegisteredSchema): boolean {
    const shape = descriptionOf(schema).value
    if (shape === undefined) return false
    const { number } = schema
    return (
      ShapeOrder.isCompatible(shape, this.declared.description.value!) ||
      this.migrationsFrom({ shape, number }).length > 0
    )
  }

  private unmatchedMessage(stored: ShapeOrder.Numbered, migration: PreparedMigration): string {
    const why = listOf(this.whyNotMatching(stored, migration))
    return `The migration from ${describe(migration.shape)} does not match schema number ${stored.number}:\n${why}`
  }

  /**
   * Reports the migrations that match no stored schema, each with its differences. A migration is not reported if it
   * has done its work: the store has recorded it, and all schemas in use come after it.
   */
  unusedMigrations(verdicts: ReadonlyArray<Verdict>): ReadonlyArray<UnusedMigration> {
    const { description } = this.declared
    const migrations = this.forward
    if (migrations.length === 0) return []
    const usedBy = (some: ReadonlyArray<Verdict>) =>
      some.flatMap(({ reading, refusedMigrations = [] }) =>
        reading?.how === "migrate" ? reading.migrations : refusedMigrations
      )
    const live = verdicts.filter(({ number }) => this.isInUse(number))
    const [used, everUsed] = [usedBy(live), once(() => usedBy(verdicts))]
    const inUse = live.flatMap(({ mismatch, number, reading }) =>
      mismatch === undefined ? [{ ...this.numbered(number), reading }] : []
    )
    const isReadUnconverted = ({ reading, shape }: (typeof inUse)[number]) =>
      (reading === undefined || reading.how === "newer") && !ShapeOrder.isSame(shape, description.value!)
    return migrations.flatMap((migration) => {
      if (used.includes(migration)) return []
      const line = this.recordedLine(migration.shape)
      const others = inUse.filter((each) => line === undefined || !ShapeOrder.isAfterLine(each, line))
      if (others.length === 0 || everUsed().includes(migration)) return []
      // A migration from the application's own Schema has an error of its own.
      if (ShapeOrder.isSame(migration.shape, description.value!)) return []
      const details = others.map((each) => this.unmatchedMessage(each, migration)).join("")
      const report = `${this.label} has a migration that matches no stored schema.\n${details}`
      const isSuspect = others.some((each) => isReadUnconverted(each) && !this.isReversal(migration, each.shape))
      return [{ report, isSuspect }]
    })
  }

  /**
   * Whether a migration undoes a change that this store has missed: the application's Schema is one in use, apart from
   * its `storedVersion`.
   *
   * That annotation may also announce a new meaning, and the migration may have a wrong `from`. That is likely if `from`
   * misses the shape `stored` only by optional fields. Otherwise a new meaning is unlikely for a struct, because its
   * fields must keep their values. It is also unlikely if `from` would need a migration anyway.
   */
  private isReversal(migration: PreparedMigration, stored: Shape): boolean {
    if (isCompatibleInRequiredFields(stored, migration.shape)) return false
    const own = withVersion(this.declared.description.value!, 1)
    return (
      this.inUse.some(({ shape }) => ShapeOrder.isSame(withVersion(shape, 1), own)) &&
      (keptFields(own, own).length > 0 || !ShapeOrder.isCompatible(withVersion(migration.shape, 1), own))
    )
  }

  /** Whether the collection is stored as the kind that the application declares. */
  get isSameKind(): boolean {
    return this.registered
      .map(descriptionOf)
      .every(({ format, kind }) => format === 1 && kind === this.declared.description.kind)
  }

  /**
   * Whether a value may have parts that the application can't see. A later schema counts even if it is retired, because
   * a value may have been forwarded under it.
   */
  hasNewer(verdicts: ReadonlyArray<Verdict>): boolean {
    const mayHaveValues = ({ number }: Verdict) => this.isInUse(number) || number > this.ownNumber
    return verdicts.some((verdict) => mayHaveValues(verdict) && mayHideParts(verdict.reading))
  }

  /** Returns the names of the fields that the schemas in use have, and the application does not know. */
  unknownFields(verdicts: ReadonlyArray<Verdict>): ReadonlyArray<string> {
    const own = this.declared.description.value!
    const readings = verdicts.filter(({ number }) => this.isInUse(number)).map(({ reading }) => reading)
    return [...new Set(readings.flatMap((each) => (each?.how === "newer" ? addedFields(own, each.shape) : [])))]
  }

  /** Whether the store knows the application's own schema. */
  get isRegistered(): boolean {
    return Number.isFinite(this.ownNumber)
  }
}

/** Whether the stored schema can read everything that this process writes. */
const isSuccessor = (own: Description, stored: Description): boolean =>
  incompatibilities(own.key, stored.key, "key").length + incompatibilities(own.value, stored.value, "value").length ===
  0

const droppedReading: Reading = {
  how: "refuse",
  isNewer: false,
  error: (key) =>
    undecodable(
      `The value of ${formatEntry(key)} belongs to a dropped collection of the same name. ` +
        "It is unchanged. Overwrite the value, delete it with Migrations.removeUnreadable, or add a migration from its Schema",
      atKey(key)
    )
}
