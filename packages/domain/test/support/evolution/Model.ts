/**
 * The oracle: what a collection contains, and what the guide promises to each release that reads it. It knows how each
 * Schema came about, and never compares Schemas or looks at the store.
 */
import { exactText, textWithout } from "../schemas/exactText.ts"
import type { Kind } from "./kinds.ts"
import { convert, convertBack, isAllowed, type Ranks, type Release, type Version, versionsAfter } from "./releases.ts"
import { misplacesFields, refused, withFieldsOf } from "./unknownFields.ts"

/** A value, and the version that it is stored under. */
export interface Stored {
  readonly value: unknown
  readonly version: Version
  /** The fields of the other versions that have written parts of a document. */
  readonly otherFields?: ReadonlyArray<string>
}

export interface Entry {
  /** More than one if the model can't know, as after an interrupted `migrate`. */
  readonly candidates: ReadonlyArray<Stored>
  /** Its ranks in the first era. */
  readonly ranks: Ranks
}

/** What a release may get when it reads a stored value. */
export interface Reading {
  readonly stored: Stored
  readonly how: "as written" | "as written, by another Schema" | "without new fields" | "migrated" | "migrated back"
  /** The `exactText` of the result. */
  readonly text: string
  /** The value under the reader's version. If the reader sees only a part of it, that is the stored one. */
  readonly rewritten: Stored
  /** Whether the reader sees only a part of the value, and has not allowed its loss. */
  readonly isPartial: boolean
  /** Whether the read must succeed. */
  readonly isPromised: boolean
}

const between = (a: Version, b: Version) => (a.number < b.number ? versionsAfter(a, b) : versionsAfter(b, a))

/** The migration of a release that must convert the values of a version. */
const migrationFor = ({ migrations }: Release, version: Version): Version | undefined =>
  migrations.find((from) => from.number >= version.number && between(version, from).every(isAllowed))

const unknownFields = (release: Release, { otherFields = [], version }: Stored) =>
  [...version.fields, ...otherFields].filter((name) => !release.version.fields.includes(name))

/**
 * Whether the reverse migration of a release may convert the values of a version, because they mean the same as its
 * own.
 */
const leadsBackFrom = ({ back }: Release, version: Version): boolean => version.era === back?.from.era

const readingBack = ({ back, version: own }: Release, stored: Stored): Reading => {
  const { allows, from } = back!
  const value = convertBack(stored.value, from, own)
  const survives = allows === "up" && exactText(convert(value, own, from)) === exactText(stored.value)
  const isPartial = allows !== "allowLoss" && !survives
  const rewritten = isPartial ? stored : { value, version: own }
  const isPromised = between(from, stored.version).every(({ edge }) => edge === "reordered")
  return { stored, how: "migrated back", text: exactText(value), rewritten, isPartial, isPromised }
}

/** Returns `undefined` if the read must fail. */
export const readingOf = (release: Release, stored: Stored): Reading | undefined => {
  const { value, version } = stored
  const own = release.version
  if (leadsBackFrom(release, version)) return readingBack(release, stored)
  if (version.era !== own.era) {
    const from = migrationFor(release, version)
    if (from === undefined) return undefined
    const converted = convert(value, from, own)
    const rewritten = { value: converted, version: own }
    return { stored, how: "migrated", text: exactText(converted), rewritten, isPartial: false, isPromised: true }
  }
  const isPromised = between(version, own).every((each) =>
    version.number < own.number ? isAllowed(each) : each.edge === "extended" || each.edge === "reordered"
  )
  const whole = exactText(value)
  const unknown = unknownFields(release, stored)
  const text = unknown.length === 0 ? whole : textWithout(unknown, value)
  if (text !== whole) return { stored, how: "without new fields", text, rewritten: stored, isPartial: true, isPromised }
  const how = version === own ? "as written" : "as written, by another Schema"
  return { stored, how, text, rewritten: { value, version: own }, isPartial: false, isPromised }
}

export const readingsOf = (release: Release, { candidates }: Entry): ReadonlyArray<Reading> =>
  candidates.flatMap((stored) => readingOf(release, stored) ?? [])

export const isReadable = (release: Release, { candidates }: Entry): boolean =>
  candidates.every((stored) => readingOf(release, stored)?.isPromised === true)

/** How a write may end. */
export interface Outcome {
  /** What becomes of the part that the writer can't see. `converted`: there was none. */
  readonly how: "kept" | "refused" | "discarded" | "converted"
  /** Set if a newer release has written the old value, and the writer can't read it as it is. */
  readonly over: "with a new field" | "through a reverse migration" | undefined
  /** The candidates afterwards. */
  readonly stored: ReadonlyArray<Stored>
}

const outcome = (reading: Reading | undefined, how: Outcome["how"], stored: ReadonlyArray<Stored>): Outcome => {
  const over = reading?.how === "migrated back" ? "through a reverse migration" : "with a new field"
  if (reading?.isPartial === true) return { how, over, stored }
  return { how: "converted", over: reading?.how === "migrated back" ? over : undefined, stored }
}

/** A write that takes nothing from the old value, as after `remove`, or by `getAndSet`. */
export const replacedBy = ({ version }: Release, value: unknown, old?: Reading): Outcome =>
  outcome(old, "discarded", [{ value, version }])

/** A document after a write of some of its parts. Unchanged leaves keep their version. */
export const inParts = (release: Release, before: Stored, value: unknown): ReadonlyArray<Stored> => {
  const otherFields = [...new Set([...before.version.fields, ...(before.otherFields ?? []), ...release.version.fields])]
  return [...new Set([before.version, release.version])].map((version) => ({ value, version, otherFields }))
}

/** The candidates of a value that a write leaves as it is. */
const unchanged = ({ how, rewritten, stored }: Reading) =>
  how.startsWith("migrated") ? [rewritten] : [...new Set([stored, rewritten])]

/** A write over a value that the release can read. What the transaction has read plays no part. */
export const afterEdit = (kind: Kind, release: Release, old: Reading, next: unknown): Outcome => {
  const { how, isPartial, rewritten, stored } = old
  const isDocument = kind.root === "document"
  // Any write of a document converts all of it.
  if (how === "migrated back" && isPartial && isDocument) return outcome(old, "refused", [])
  if (exactText(next) === old.text && !isDocument) return outcome(old, "kept", unchanged(old))
  if (!isPartial && !isDocument) return replacedBy(release, next, old)
  // A position does not identify an item of a list.
  if (isPartial && (how === "migrated back" || kind.layout === "sequence")) return outcome(old, "refused", [])
  const unknown = isPartial ? unknownFields(release, stored) : []
  const value = withFieldsOf(unknown, stored.value, next)
  if (value === refused || misplacesFields(unknown, stored.value, value)) return outcome(old, "refused", [])
  const isKept = exactText(value) !== exactText(next)
  if (isDocument)
    return outcome(
      old,
      isKept ? "kept" : "discarded",
      inParts(release, how.startsWith("migrated") ? rewritten : stored, value)
    )
  const merged = { value, version: stored.version }
  return isKept
    ? outcome(old, "kept", [merged])
    : outcome(old, "discarded", [merged, { value, version: release.version }])
}

/** A write that has not read the entry. It replaces a value that the release can't read at all. */
export const afterBlindWrite = (
  kind: Kind,
  release: Release,
  entry: Entry | undefined,
  next: unknown
): ReadonlyArray<Outcome> => {
  const replaced = replacedBy(release, next)
  if (entry === undefined) return [replaced]
  const edits = readingsOf(release, entry).map((old) => afterEdit(kind, release, old, next))
  return isReadable(release, entry) ? edits : [...edits, replaced]
}

/**
 * A write of the very value that a read has returned, over another entry or none. An object brings its own unknown
 * fields, and gets no others. That does not hold for a constant, which a migration returns at each call.
 */
export const afterCopy = (
  kind: Kind,
  release: Release,
  source: Reading,
  value: unknown,
  target: Entry | undefined
): ReadonlyArray<Outcome> => {
  const { how, rewritten, stored } = source
  const again =
    how === "migrated back" ? convertBack(stored.value, release.back!.from, release.version) : rewritten.value
  const isConstant = how.startsWith("migrated") && again === value
  if (typeof value === "object" && value !== null && !isConstant) return [outcome(source, "kept", unchanged(source))]
  return target === undefined ? [replacedBy(release, value, source)] : afterBlindWrite(kind, release, target, value)
}

/** An entry after a call of `migrate`. If the call is not complete, the value may be rewritten or not. */
export const afterMigrate = (release: Release, entry: Entry, isComplete: boolean): Entry => {
  const own = release.version
  const candidates = entry.candidates.flatMap((stored) => {
    const reading = readingOf(release, stored)
    if (reading === undefined || stored.version === own || reading.rewritten === stored) return [stored]
    // Values that read as they are stay. Those of a newer program are rewritten only if none of them needs its Schema.
    if (!reading.how.startsWith("migrated"))
      return reading.isPromised && stored.version.number < own.number ? [stored] : [stored, reading.rewritten]
    return isComplete && reading.isPromised ? [reading.rewritten] : [stored, reading.rewritten]
  })
  return { ...entry, candidates }
}

/** One collection, from its first write until it is dropped. */
export class Model {
  /** By key, in the order of their first write. Kinds without keys get numbers. */
  readonly entries = new Map<string, Entry>()
  /** The versions under which something was written, in the order of their first write. */
  private readonly written = new Set<Version>()
  /** The versions of which `migrate` has left no value. */
  private readonly retired = new Set<Version>()
  /** The releases whose migrations the store must remember. */
  readonly writers = new Set<Release>()
  /** The releases that have called `migrate`. */
  private readonly migrators = new Set<Release>()
  /** Whether only `migrate` runs migrations, so that a release can't use the collection before it. */
  private readonly mustMigrateFirst: boolean

  constructor(mustMigrateFirst = false) {
    this.mustMigrateFirst = mustMigrateFirst
  }

  hasWritten({ version }: Release): boolean {
    return this.written.has(version) && !this.retired.has(version)
  }

  noteWrite(release: Release): void {
    this.written.add(release.version)
    this.retired.delete(release.version)
    this.writers.add(release)
  }

  /** Whether the release must be able to use the collection. Otherwise any operation may fail with `SchemaMismatch`. */
  admits(release: Release, isToMigrate = false): boolean {
    // The indexes of a tuple space have the fields of the new Schema, so an old process can't search them.
    if (this.mustMigrateFirst && this.mayBeFenced(release)) return false
    const own = release.version
    const written = [...this.written]
    return written.every((version, position) => {
      if (version.number > own.number) {
        // A rollback, or an old process that is still running.
        const wasFirst = written.slice(0, position).includes(own)
        return (wasFirst && !this.mayBeRetired(own)) || between(own, version).every(isAllowed)
      }
      if (version.era === own.era) return between(version, own).every(isAllowed)
      const isConverted = migrationFor(release, version) !== undefined && (isToMigrate || !this.mustMigrateFirst)
      return isConverted || this.retired.has(version)
    })
  }

  /** Whether the release must be able to write. */
  admitsWrites(release: Release, isToMigrate = false): boolean {
    return this.admits(release, isToMigrate) && !this.mayBeFenced(release)
  }

  /**
   * `migrate` may retire a version, which must then fit the later ones anew. That is so if the migrating version is
   * earlier, or later with a change for which nothing is promised.
   */
  private mayBeRetired(own: Version): boolean {
    return [...this.migrators].some(
      ({ version }) => version.number < own.number || between(own, version).some(({ edge }) => edge === "unpromised")
    )
  }

  /** `migrate` fences off the versions whose values it converts. */
  private mayBeFenced({ version }: Release): boolean {
    return [...this.migrators].some(
      ({ back, version: own }) =>
        (version.number < own.number || back !== undefined) && !between(version, own).every(isAllowed)
    )
  }

  /** Whether every read of these entries must succeed. Default: all entries. */
  promises(release: Release, entries: Iterable<Entry> = this.entries.values()): boolean {
    return this.admits(release) && [...entries].every((entry) => isReadable(release, entry))
  }

  /** Whether `migrate` of a release must fence off another release, which has written and has no reverse migration. */
  isConvertedBy(migrator: Release, old: Release): boolean {
    const isOlder = old.version.era < migrator.version.era && old.back === undefined && old.migrations.length === 0
    return isOlder && this.hasWritten(old) && migrationFor(migrator, old.version) !== undefined
  }

  /** Whether `migrate` must succeed. It refuses a value of which a reverse migration would lose a part. */
  promisesToMigrate(release: Release): boolean {
    const isLossy = ({ how, isPartial }: Reading) => how === "migrated back" && isPartial
    const isConvertible = (entry: Entry) => isReadable(release, entry) && !readingsOf(release, entry).some(isLossy)
    return this.admitsWrites(release, true) && [...this.entries.values()].every(isConvertible)
  }

  /** Applies a call of `migrate`. If it is not complete, each value may be rewritten or not. */
  migrate(release: Release, isComplete: boolean): void {
    const own = release.version
    this.migrators.add(release)
    for (const [key, entry] of this.entries) this.entries.set(key, afterMigrate(release, entry, isComplete))
    // It registers its Schema again, unless it fails first.
    if ([...this.written].some((version) => leadsBackFrom(release, version))) {
      this.written.add(own)
      this.retired.delete(own)
    }
    const older = [...this.written].filter((version) => version.era < own.era && !this.retired.has(version))
    if (older.length > 0 || !this.promises(release)) this.written.add(own)
    if (!isComplete || older.length === 0) return
    this.noteWrite(release)
    for (const version of older) this.retired.add(version)
  }
}
