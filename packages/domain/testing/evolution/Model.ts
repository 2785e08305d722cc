/**
 * The oracle: what a collection contains, and what the guide promises to each release that reads it. It knows how each
 * Schema came about, and never compares Schemas or looks at the store.
 */
import { exactText, textWithout } from "../schemas/exactText.ts"
import { convert, isAllowed, type Ranks, type Release, type Version, versionsAfter } from "./releases.ts"

/** A value, and the version that it is stored under. */
export interface Stored {
  readonly value: unknown
  readonly version: Version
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
  readonly how: "as written" | "as written, by another Schema" | "without new fields" | "migrated"
  /** The `exactText` of the result. */
  readonly text: string
  /** The value under the reader's version. For `without new fields`, that is the stored one. */
  readonly rewritten: Stored
  /** Whether the read must succeed. */
  readonly isPromised: boolean
}

const between = (a: Version, b: Version) => (a.number < b.number ? versionsAfter(a, b) : versionsAfter(b, a))

/** The migration of a release that must convert the values of a version. */
const migrationFor = ({ migrations }: Release, version: Version): Version | undefined =>
  migrations.find((from) => from.number >= version.number && between(version, from).every(isAllowed))

const unknownFields = (release: Release, { fields }: Version) =>
  fields.filter((name) => !release.version.fields.includes(name))

/** Returns `undefined` if the read must fail. */
export const readingOf = (release: Release, stored: Stored): Reading | undefined => {
  const { value, version } = stored
  const own = release.version
  if (version.era !== own.era) {
    const from = migrationFor(release, version)
    if (from === undefined) return undefined
    const converted = convert(value, from, own)
    const rewritten = { value: converted, version: own }
    return { stored, how: "migrated", text: exactText(converted), rewritten, isPromised: true }
  }
  const isPromised = between(version, own).every((each) =>
    version.number < own.number ? isAllowed(each) : each.edge === "extended" || each.edge === "reordered"
  )
  const whole = exactText(value)
  const unknown = unknownFields(release, version)
  const text = unknown.length === 0 ? whole : textWithout(unknown, value)
  if (text !== whole) return { stored, how: "without new fields", text, rewritten: stored, isPromised }
  const how = version === own ? "as written" : "as written, by another Schema"
  return { stored, how, text, rewritten: { value, version: own }, isPromised }
}

export const readingsOf = (release: Release, { candidates }: Entry): ReadonlyArray<Reading> =>
  candidates.flatMap((stored) => readingOf(release, stored) ?? [])

export const isReadable = (release: Release, { candidates }: Entry): boolean =>
  candidates.every((stored) => readingOf(release, stored)?.isPromised === true)

const isPlain = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype

const withFieldsOf = (unknown: ReadonlyArray<string>, old: unknown, next: unknown): unknown => {
  if (textWithout(unknown, old) === exactText(next)) return old
  if (!isPlain(old) || !isPlain(next)) return next
  return Object.fromEntries([
    ...Object.entries(old).filter(([name]) => unknown.includes(name)),
    ...Object.entries(next).map(([name, field]) => [name, withFieldsOf(unknown, old[name], field)])
  ])
}

/** A document after an update: it keeps the fields that the release lacks, and unchanged leaves keep their version. */
export const merged = (release: Release, next: unknown, before: ReadonlyArray<Stored>): ReadonlyArray<Stored> => {
  const unknown = before.flatMap(({ version }) => unknownFields(release, version))
  const value = withFieldsOf(unknown, before[0]!.value, next)
  return [...new Set([...before.map(({ version }) => version), release.version])].map((version) => ({ value, version }))
}

/** One collection, from its first write until it is dropped. */
export class Model {
  /** By key, in the order of their first write. Kinds without keys get numbers. */
  readonly entries = new Map<string, Entry>()
  /** The versions under which something was written, in the order of their first write. */
  readonly #written = new Set<Version>()
  /** The versions of which `migrate` has left no value. */
  readonly #retired = new Set<Version>()
  /** The releases whose migrations the store must remember. */
  readonly writers = new Set<Release>()

  noteWrite(release: Release): void {
    this.#written.add(release.version)
    this.#retired.delete(release.version)
    this.writers.add(release)
  }

  /** Whether the release must be able to use the collection. Otherwise any operation may fail with `SchemaMismatch`. */
  admits(release: Release): boolean {
    const own = release.version
    const written = [...this.#written]
    return written.every((version, position) => {
      if (version.number > own.number) {
        // A rollback, or an old process that is still running.
        const wasFirst = written.slice(0, position).includes(own)
        return wasFirst || between(own, version).every(isAllowed)
      }
      if (version.era === own.era) return between(version, own).every(isAllowed)
      return migrationFor(release, version) !== undefined || this.#retired.has(version)
    })
  }

  /** Whether every read of these entries must succeed. Default: all entries. */
  promises(release: Release, entries: Iterable<Entry> = this.entries.values()): boolean {
    return this.admits(release) && [...entries].every((entry) => isReadable(release, entry))
  }

  /** Applies a call of `migrate`. If it is not complete, each value may be rewritten or not. */
  migrate(release: Release, isComplete: boolean): void {
    const own = release.version
    for (const [key, entry] of this.entries) {
      const candidates = entry.candidates.flatMap((stored) => {
        const reading = readingOf(release, stored)
        if (reading === undefined || stored.version === own || reading.rewritten === stored) return [stored]
        // Values of a newer program stay.
        if (reading.isPromised && stored.version.number > own.number) return [stored]
        return isComplete && reading.isPromised ? [reading.rewritten] : [stored, reading.rewritten]
      })
      this.entries.set(key, { ...entry, candidates })
    }
    const older = [...this.#written].filter((version) => version.number < own.number)
    if (older.length > 0 || !this.promises(release)) this.#written.add(own)
    if (!isComplete || older.length === 0) return
    this.noteWrite(release)
    for (const version of older) this.#retired.add(version)
  }
}
