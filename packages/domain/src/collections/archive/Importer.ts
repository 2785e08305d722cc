/**
 * Imports a text that `Archive.export` has written. Checks and stores its lines in steps of up to 500. Each step is a
 * transaction.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { InvalidInput, make as storeError, type StoreError } from "../../backend/StoreError.ts"
import { prefixEnd } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import type * as Shape from "../../core/values/Shape.ts"
import { generationsKey } from "../map/IndexRecords.ts"
import { isTooLarge } from "../scan.ts"
import { incompatibilities } from "../schema/SchemaRegistry.ts"
import type { Layout, Line } from "./Layout.ts"
import { layoutOf } from "./layouts.ts"
import { codecOf, FirstLine, type PreparedCollection } from "./exportFormat.ts"

/** A line of an import is wrong. The message says which lines are stored, and what to do. */
export class ImportError extends Schema.TaggedError<ImportError>()("ImportError", {
  message: Schema.String,
  /** The line, counted from 1. */
  line: Schema.Int
}) {}

/** How far an import is. */
export interface Progress {
  /** This line and all before it are stored. */
  readonly line: number
  /** The name of its collection. */
  readonly collection: string | undefined
}

/** Characters of the lines that one transaction stores, unless it is a single line. */
const maxStepCharacters = 4_000_000

/** Most cells that one transaction removes. */
const maxClearedCells = 1_000

/** A collection of the file. */
interface Source {
  readonly collection: PreparedCollection
  readonly layout: Layout
  /** Converts values of an old Schema. */
  readonly migrate: (line: Line) => Line
}

/** A decoded line that is not stored yet. */
interface PendingLine {
  /** Its number in the text, and the number of lines of its collection before it. */
  readonly number: number
  readonly index: number
  readonly line: Line
}

const decodeFirstLine = Schema.decodeUnknownEffect(FirstLine, { onExcessProperty: "error" })

export class Importer {
  /** Lines of one step. */
  static readonly stepLines = 500
  readonly #collections: ReadonlyMap<string, PreparedCollection>
  readonly #isReplacing: boolean
  /** The collections of the file, from its first line on. Those that have begun are removed. */
  #sources: Map<string, Source> | undefined
  #source: Source | undefined
  /** How many lines of this collection were read. */
  #lineCount = 0
  #pending: Array<PendingLine> = []
  /** Length of the waiting lines. */
  #pendingCharacters = 0
  /** The number of the line that is being read, from 1. */
  #lineNumber = 0
  /** All lines up to this one are stored. */
  #lastStoredLine = 0
  #hasEnded = false

  constructor(collections: ReadonlyArray<PreparedCollection>, isReplacing: boolean) {
    this.#collections = new Map(collections.map((collection) => [collection.base.name, collection]))
    this.#isReplacing = isReplacing
  }

  #error(why: string, line = this.#lineNumber): ImportError {
    const done =
      this.#lastStoredLine === 0
        ? "Nothing was imported"
        : `Lines 1 to ${this.#lastStoredLine} are imported, the others are not. Correct the file, then import it again with \`replace: true\``
    return new ImportError({ message: `Line ${line} ${why}. ${done}`, line })
  }

  #fail(why: string): Effect.Effect<never, ImportError> {
    return Effect.suspend(() => Effect.fail(this.#error(why)))
  }

  /** Stores the next lines of the text. */
  store(texts: ReadonlyArray<string>): Effect.Effect<Progress, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      for (const text of texts) {
        this.#lineNumber++
        if (text.trim() === "") continue
        if (this.#hasEnded) return yield* this.#fail("is behind the last line of the export")
        if (this.#pendingCharacters + text.length > maxStepCharacters) yield* this.#flush
        yield* this.#readLine(yield* this.#parse(text), text)
      }
      yield* this.#flush
      this.#lastStoredLine = this.#lineNumber
      return { line: this.#lastStoredLine, collection: this.#source?.collection.base.name }
    })
  }

  #parse(text: string): Effect.Effect<Line, ImportError> {
    return Effect.flatMap(
      Effect.try({
        try: (): unknown => JSON.parse(text),
        catch: (error) => this.#error(`is no JSON: ${String(error)}`)
      }),
      (json) =>
        typeof json === "object" && json !== null && !Array.isArray(json)
          ? Effect.succeed(json as Line)
          : this.#fail("is no JSON object")
    )
  }

  #readLine(json: Line, text: string): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      if (this.#sources === undefined) return yield* this.#readFirstLine(json)
      if (json["end"] === true) {
        this.#hasEnded = true
        return
      }
      if ("collection" in json) return yield* this.#beginCollection(json["collection"])
      if (this.#source === undefined) return yield* this.#fail("belongs to no collection")
      const { layout, migrate } = this.#source
      const schema = layout.schemaOf(json)
      if (schema === undefined) return yield* this.#fail("is of a part that its collection does not have")
      const decoded = yield* Effect.mapError(codecOf(schema).decode(json), ({ message }) =>
        this.#error(`does not fit its Schema: ${message}`)
      )
      const line = yield* Effect.try({
        try: () => migrate(decoded),
        catch: (error) => this.#error(`can't be migrated: ${String(error)}`)
      })
      this.#pending.push({ number: this.#lineNumber, index: this.#lineCount++, line })
      this.#pendingCharacters += text.length
    })
  }

  /** Checks the first line, and the collections that it names. Nothing is changed before. */
  #readFirstLine(json: Line): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { collections } = yield* Effect.mapError(decodeFirstLine(json), ({ message }) =>
        this.#error(`is not the first line of an export: ${message}`)
      )
      const sources = new Map<string, Source>()
      for (const { key, kind, name, value } of collections) {
        const collection = this.#collections.get(name)
        const label = JSON.stringify(name)
        if (collection === undefined)
          return yield* this.#fail(`names the collection ${label}, which you have not given`)
        // What follows the kind, such as "bounded", is a setting of the program that imports.
        if (collection.description.kind !== kind.split(" ", 1)[0]) {
          return yield* this.#fail(`has a ${kind} ${label}, but yours is a ${collection.description.kind}`)
        }
        const source = this.#sourceOf(collection, key as Shape.Shape | undefined, value as Shape.Shape | undefined)
        if (Array.isArray(source)) {
          return yield* this.#fail(`has another Schema for ${label}: ${source.join("; ")}. Add a migration`)
        }
        sources.set(name, source as Source)
        if (!this.#isReplacing) yield* this.#checkEmpty(collection)
      }
      this.#sources = sources
    })
  }

  /** Finds out how to read the values of a collection. Returns the differences if they have an unknown Schema. */
  #sourceOf(
    collection: PreparedCollection,
    key: Shape.Shape | undefined,
    value: Shape.Shape | undefined
  ): Source | ReadonlyArray<string> {
    const { base, description, layout } = collection
    const own = base.registration.description
    const keys = incompatibilities(key, own.key, "key")
    const values = incompatibilities(value, own.value, "value")
    const migration = value && base.registration.migrationFrom(value)
    if (keys.length + values.length === 0 && migration === undefined) {
      return { collection, layout, migrate: (line) => line }
    }
    if (keys.length > 0 || migration === undefined) return [...keys, ...values]
    const migrate = (line: Line): Line => ("value" in line ? { ...line, value: migration.up(line["value"]) } : line)
    return { collection, layout: layoutOf(description, migration.from), migrate }
  }

  #checkEmpty({ base }: PreparedCollection): Effect.Effect<void, StoreError, any> {
    return base.operation("import", (tx) => {
      for (const start of [base.items, base.index]) {
        if (tx.range({ start, end: prefixEnd(start), limit: 1 }).length > 0) throw notEmpty(base.name)
      }
    })
  }

  /** Begins the next collection. */
  #beginCollection(name: unknown): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      yield* this.#flush
      const source = this.#sources!.get(name as string)
      if (source === undefined) {
        return yield* this.#fail("begins a collection that the first line does not name, or that was there already")
      }
      this.#sources!.delete(name as string)
      this.#source = source
      this.#lineCount = 0
      yield* this.#clear(source.collection)
      this.#lastStoredLine = this.#lineNumber
    })
  }

  /**
   * Removes all cells of a collection, also those that `clear` keeps. Only the records of its indexes stay, so that
   * running programs keep them up to date. It goes from the highest key down, so no entry outlives its index cells.
   */
  #clear(collection: PreparedCollection, limit = maxClearedCells): Effect.Effect<void, StoreError, any> {
    const { base } = collection
    const start = encode([base.name])
    const step = base.operation("import", (tx) => {
      const kept = generationsKey(base)
      for (const span of [
        { start: prefixEnd(kept), end: prefixEnd(start) },
        { start, end: kept }
      ]) {
        const cells = tx.range({ ...span, limit, reverse: true })
        if (cells.length > 0) tx.deleteRange(cells.at(-1)!.key, span.end)
        if (cells.length === limit) return true
      }
      return false
    })
    return Effect.matchEffect(step, {
      onFailure: (error) =>
        isTooLarge(error) && limit > 1 ? this.#clear(collection, Math.ceil(limit / 4)) : Effect.fail(error),
      onSuccess: (hasMore) => (hasMore ? this.#clear(collection, limit) : Effect.void)
    })
  }

  /** Stores the lines that wait. */
  get #flush(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.suspend(() => {
      const lines = this.#pending
      if (lines.length === 0) return Effect.void
      const { layout, collection } = this.#source!
      let encodedLine = 0
      const stored = collection.base.operation("import", (tx) => {
        // All lines are encoded before the first one is written, because a codec may stop this operation.
        const writes = collection.base.convertAll(lines, ({ index, line, number }) => {
          encodedLine = number
          return layout.write(tx, line, index)
        })
        if (layout.cellOf !== undefined) {
          tx.prefetch(
            lines.map(({ line }) => layout.cellOf!(line)),
            []
          )
        }
        for (const write of writes) write()
      })
      return Effect.matchEffect(stored, {
        onFailure: (error) =>
          Effect.fail(
            error.reason._tag === "InvalidInput"
              ? this.#error(`can't be stored: ${error.reason.message}`, encodedLine)
              : error
          ),
        onSuccess: () =>
          Effect.sync(() => {
            this.#lastStoredLine = lines.at(-1)!.number
            this.#pending = []
            this.#pendingCharacters = 0
          })
      })
    })
  }

  /** Checks that the text is complete. */
  get end(): Effect.Effect<void, ImportError> {
    return Effect.suspend(() =>
      this.#hasEnded ? Effect.void : this.#fail("is the last one, but the export has more. The file is incomplete")
    )
  }
}

const notEmpty = (name: string): StoreError =>
  storeError(
    new InvalidInput({
      message: `Collection ${JSON.stringify(name)} is not empty. Nothing was imported. Set \`replace: true\` to replace what it contains`
    })
  )
