/**
 * Imports a text that `Archive.export` has written. Checks and stores its lines in steps of up to 500. Each step is a
 * transaction. Before the first one it marks all collections (`ImportMarks.ts`), which stops their operations.
 *
 * Some writes don't open the collection, such as a job from SQL or the result of a child job. So without `replace`, each
 * step also checks that it erases nothing.
 *
 * The lines of a server's audit log are skipped. An import must neither erase nor forge the record of who has changed
 * the store.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { hasCode, invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { auditLog } from "../../core/SystemKeys.ts"
import { typeId } from "../../core/typeId.ts"
import { Value } from "../../core/values/Value.ts"
import { withSchemaNumber } from "../../core/values/ValueCodec.ts"
import { readStored } from "../../data/schema/registry/SchemaCells.ts"
import type { Partition } from "../../stm/client/StoreClient.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { clearCollection, hasContent, hasInboxRows, transactUnopened } from "./collectionCells.ts"
import { ExportedSchemas } from "./ExportedSchemas.ts"
import { FirstLine, type Heading, type PreparedCollection, whyTooNew } from "./exportFormat.ts"
import { ImportMarks } from "./ImportMarks.ts"
import { IndexCheck } from "./IndexCheck.ts"
import type { Line } from "./Layout.ts"
import { type CheckedLine, LineReader, messageOf } from "./LineReader.ts"
import { parseExactly, RoundedNumber } from "./misreadings.ts"
import { type Text, tooLong } from "./splitLines.ts"

/** A line of an import is invalid. The message says which lines are stored, and what to do. */
export class ImportError extends Schema.TaggedError<ImportError>()("ImportError", {
  message: Schema.String,
  /** The line, counted from 1. */
  line: Schema.Int
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also recognizes instances from a second copy of Weft. */
  static readonly is = typeId(this, "ImportError")
}

/** Options of `import`. */
export interface ImportOptions {
  /** Replaces what the collections contain. Default: they must be empty. */
  readonly replace?: boolean | undefined
  /** Only checks the text and the store, and changes nothing. */
  readonly dryRun?: boolean | undefined
}

/** The progress of an import. */
export interface Progress {
  /** This line and all before it are stored. */
  readonly line: number
  /** The name of its collection. */
  readonly collection: string | undefined
}

/** A line that is not stored yet. */
interface PendingLine extends CheckedLine {
  /** Its number in the text, and the number of lines of its collection before it. */
  readonly number: number
  readonly index: number
}

const decodeFirstLine = Schema.decodeUnknownEffect(FirstLine, { onExcessProperty: "error" })

export class Importer {
  /** Lines of one step. */
  static readonly stepLines = 500
  private readonly collections: ReadonlyMap<string, PreparedCollection>
  private readonly options: ImportOptions
  /** The collections that the first line names. Each is removed from this map when its lines begin. */
  private readers: Map<string, LineReader> | undefined
  private reader: LineReader | undefined
  /** Set while the lines of a map are read. */
  private indexCheck: IndexCheck | undefined
  private readonly marks = new ImportMarks()
  /** The collections that this import has begun to empty. */
  private readonly changed = new Set<LineReader>()
  private isInAuditLog = false
  /** How many lines of this collection were read. */
  private lineCount = 0
  private pending: Array<PendingLine> = []
  /** The number of the line that is being read, from 1. */
  private lineNumber = 0
  /** All lines up to this one are stored. */
  private lastStoredLine = 0
  private hasEnded = false
  /** Set if the store is a partition. */
  private partition: Partition | undefined

  constructor(collections: ReadonlyArray<PreparedCollection>, options: ImportOptions) {
    this.collections = new Map(collections.map((collection) => [collection.base.name, collection]))
    this.options = options
  }

  private error(why: string, line = this.lineNumber): ImportError {
    const done =
      this.changed.size > 0
        ? "The import is not complete, so its collections can't be used. Correct the file and import it again, or drop them"
        : "Nothing was imported"
    return new ImportError({ message: `Line ${line} ${why}. ${done}`, line })
  }

  private wasWritten({ base }: PreparedCollection): StoreError {
    return invalidInput(
      `A process has written to ${JSON.stringify(base.name)} during the import, or the file has an entry twice. ` +
        `The import has stopped after line ${this.lastStoredLine}. ` +
        "Its collections can't be used. Correct the file and import it again, or drop them",
      { code: "NotEmpty" }
    )
  }

  private fail(why: string): Effect.Effect<never, ImportError> {
    return Effect.suspend(() => Effect.fail(this.error(why)))
  }

  /** Stores the next lines of the text. */
  store(texts: ReadonlyArray<Text>): Effect.Effect<Progress, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      for (const text of texts) {
        this.lineNumber++
        if (text === tooLong) return yield* this.fail("is too long for a value of this store (valueBytes)")
        if (text.trim() === "") continue
        if (this.hasEnded) return yield* this.fail("is after the last line of the export")
        yield* this.readLine(yield* this.parse(text.trim()))
      }
      yield* this.flush
      this.lastStoredLine = this.lineNumber
      return { line: this.lastStoredLine, collection: this.reader?.collection.base.name }
    })
  }

  private parse(text: string): Effect.Effect<Line, ImportError> {
    return Effect.flatMap(
      Effect.try({
        try: () => parseExactly(text),
        catch: (error) => this.error(RoundedNumber.is(error) ? error.message : `is not JSON: ${String(error)}`)
      }),
      (json) =>
        typeof json === "object" && json !== null && !Array.isArray(json)
          ? Effect.succeed(json as Line)
          : this.fail("is not a JSON object")
    )
  }

  private readLine(json: Line): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      if (this.readers === undefined) return yield* this.readFirstLine(json)
      if (json["end"] === true) {
        this.hasEnded = true
        return yield* this.endCollection
      }
      if ("collection" in json) return yield* this.beginCollection(json)
      if (this.isInAuditLog) return
      if (this.reader === undefined) return yield* this.fail("belongs to no collection")
      const checked = yield* Effect.mapError(this.reader.read(json, this.partition), (why) => this.error(why))
      const invalid = this.indexCheck?.add(checked, this.lineNumber)
      if (invalid !== undefined) return yield* this.fail(invalid)
      if (this.options.dryRun === true) return
      this.pending.push({ ...checked, number: this.lineNumber, index: this.lineCount++ })
    })
  }

  /** Checks the first line, and the collections that it names. Nothing is changed before. */
  private readFirstLine(json: Line): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const newer = whyTooNew(json)
      if (newer !== undefined) return yield* this.fail(newer)
      const { collections } = yield* Effect.mapError(decodeFirstLine(json), ({ message }) =>
        this.error(`is not the first line of an export: ${message}`)
      )
      const readers = new Map<string, LineReader>()
      for (const heading of collections) {
        if (heading.name === auditLog) continue
        const reader = yield* this.readerFor(heading)
        readers.set(heading.name, reader)
        yield* transactUnopened(reader.collection, (tx) => this.checkStore(tx, reader))
      }
      this.readers = readers
    })
  }

  /** Fails unless the application could use the collection after the import. */
  private readerFor(heading: Heading): Effect.Effect<LineReader, ImportError, any> {
    const label = JSON.stringify(heading.name)
    const collection = this.collections.get(heading.name)
    if (collection === undefined) return this.fail(`names the collection ${label}, which you did not pass`)
    const expectedKind = collection.base.registration.description.kind
    const mismatched = heading.schemas.find(({ kind }) => kind !== expectedKind)
    if (mismatched !== undefined) return this.fail(`has a ${mismatched.kind} ${label}, but yours is a ${expectedKind}`)
    return Effect.flatMap(
      Effect.flatMap(collection.base.store, ({ engine }) =>
        Effect.try({
          try: () => new LineReader(collection, new ExportedSchemas(heading), engine.schemaContext, engine.limits),
          catch: (error) => this.error(`has a corrupt schema for ${label}: ${messageOf(error)}`)
        })
      ),
      (reader) =>
        reader.mismatch === undefined
          ? Effect.succeed(reader)
          : this.fail(`has a different Schema for ${label}. ${reader.mismatch}`)
    )
  }

  /**
   * Throws unless the store can take a collection. Returns whether that has content which only `replace` may erase. What
   * an unfinished import has written does not count.
   */
  private checkStore(tx: TxView, { collection, schemas }: LineReader): boolean {
    const { name } = collection.base
    const stored = readStored(tx, name)
    schemas.checkAgainst(stored)
    this.partition = engineIn(tx).partition
    collection.description.placement?.checkDeclared(tx)
    const { importing } = stored.history
    const isFilled =
      importing === undefined ? hasContent(tx, collection) : importing.hadContent || hasInboxRows(tx, collection)
    if (isFilled && this.options.replace !== true) throw notEmpty(name)
    return isFilled
  }

  /** Runs a transaction, unless the collection has lost the mark of this import. */
  private transact<A>(reader: LineReader, run: (tx: TxView) => A): Effect.Effect<A, StoreError, any> {
    return transactUnopened(reader.collection, (tx) => {
      this.marks.check(tx, reader)
      return run(tx)
    })
  }

  /** Begins the next collection. */
  private beginCollection({ collection: name, maxDepth }: Line): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      yield* this.endCollection
      this.isInAuditLog = name === auditLog
      if (this.isInAuditLog) return
      const reader = this.readers!.get(name as string)
      if (reader === undefined) {
        return yield* this.fail("begins a collection that the first line does not name, or that appeared earlier")
      }
      this.readers!.delete(name as string)
      this.reader = reader
      reader.limitsDepth = maxDepth !== undefined
      this.lineCount = 0
      if (reader.collection.description.kind === "DMap")
        this.indexCheck = yield* transactUnopened(reader.collection, (tx) => new IndexCheck(tx, reader))
    })
  }

  /** Empties a collection. Before the first one, marks them all. */
  private empty(reader: LineReader): Effect.Effect<void, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { collection, schemas } = reader
      if (this.changed.size === 0)
        yield* this.marks.set([reader, ...this.readers!.values()], (tx, each) => this.checkStore(tx, each))
      this.changed.add(reader)
      yield* this.transact(reader, (tx) => schemas.register(tx))
      const mayErase = this.options.replace === true
      const hasNewContent = this.marks.of(reader).wasMarked ? hasInboxRows : hasContent
      const transact = (step: (tx: TxView) => boolean) =>
        this.transact(reader, (tx) => {
          if (!mayErase && hasNewContent(tx, collection)) throw this.wasWritten(collection)
          return step(tx)
        })
      yield* clearCollection(collection, transact, mayErase ? [] : collection.layout.settings)
    })
  }

  /** Checks the lines of a collection as a whole, and stores the last of them. */
  private get endCollection(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { indexCheck } = this
      this.indexCheck = undefined
      const duplicate = indexCheck?.findDuplicate()
      if (duplicate !== undefined) return yield* this.error(duplicate.why, duplicate.line)
      yield* this.flush
      if (this.options.dryRun === true) return
      for (const warning of indexCheck?.warnings ?? []) yield* Effect.logWarning(warning)
    })
  }

  /** Stores the pending lines. A collection is emptied only now, so that an invalid first line does no harm. */
  private get flush(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.suspend(() => {
      const { reader } = this
      if (reader === undefined || this.options.dryRun === true) return Effect.void
      return this.changed.has(reader) ? this.storePending : Effect.andThen(this.empty(reader), this.storePending)
    })
  }

  private get storePending(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.suspend(() => {
      const lines = this.pending
      if (lines.length === 0) return Effect.void
      const { collection, schemas } = this.reader!
      const { layout } = collection
      const contents = lines.map(({ line }) => line)
      let writtenLine = 0
      const stored = this.transact(this.reader!, (tx) => {
        tx.prefetch(
          contents.flatMap((line) => layout.cellOf?.(line) ?? []),
          []
        )
        layout.prefetch?.(tx, contents)
        if (this.options.replace !== true && layout.overwrites?.(tx, contents, lines[0]!.index) === true)
          throw this.wasWritten(collection)
        const numbers = schemas.register(tx)
        for (const { bytes, index, line, number, schema: exported } of lines) {
          writtenLine = number
          const schema = numbers[exported - 1]!
          layout.write(
            tx,
            { ...line, schema, ...(bytes && { value: new Value(withSchemaNumber(bytes, schema)) }) },
            index
          )
        }
      })
      return Effect.matchEffect(stored, {
        onFailure: (error) =>
          Effect.fail(
            error.reason._tag === "InvalidInput" && !hasCode(error, "NotEmpty")
              ? this.error(`can't be stored: ${error.reason.message}`, writtenLine)
              : error
          ),
        onSuccess: () =>
          Effect.sync(() => {
            this.lastStoredLine = lines.at(-1)!.number
            this.pending = []
          })
      })
    })
  }

  /** Checks that the text is complete, and removes the marks. */
  get end(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.suspend((): Importer["end"] => {
      if (!this.hasEnded) return this.fail("is the last one, but the export has more. The file is incomplete")
      // A collection that the text only names is as incomplete as an earlier import has left it.
      return this.marks.remove(this.marks.all.filter(({ reader, wasMarked }) => !wasMarked || this.changed.has(reader)))
    })
  }

  /**
   * Called after a failure or an interruption. Removes all marks if nothing was imported. After an invalid line, it
   * removes those of the collections that still have their old content, because there may be no better file.
   */
  giveUp(cause: Cause.Cause<unknown>): Effect.Effect<void, never, any> {
    const isInvalid = cause.reasons.some((reason) => reason._tag === "Fail" && ImportError.is(reason.error))
    const whole = this.marks.all.filter(
      ({ hadContent, reader, wasMarked }) =>
        !wasMarked && (this.changed.size === 0 || (isInvalid && hadContent && !this.changed.has(reader)))
    )
    return Effect.ignore(this.marks.remove(whole))
  }
}

const notEmpty = (name: string): StoreError =>
  invalidInput(
    `Collection ${JSON.stringify(name)} is not empty. Nothing was imported. Set \`replace: true\` to replace what it contains`,
    { code: "NotEmpty" }
  )
