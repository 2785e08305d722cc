/**
 * Imports a text that `Archive.export` has written. Checks and stores its lines in steps of up to 500. Each step is a
 * transaction. Without `replace`, each one checks that it erases nothing that a process has written meanwhile.
 *
 * The lines of a server's audit log are skipped. An import must neither erase nor forge the record of who has changed
 * the store.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { hasCode, invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { IndexRegistry } from "../../data/collections/map/stored/IndexRegistry.ts"
import { generationsKey } from "../../core/commits/Generations.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { auditLog } from "../../core/SystemKeys.ts"
import { typeId } from "../../core/typeId.ts"
import { Value } from "../../core/values/Value.ts"
import { withSchemaNumber } from "../../core/values/ValueCodec.ts"
import { readStored } from "../../data/schema/registry/SchemaCells.ts"
import { keysOf } from "../../data/schema/registry/valueCells.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import type { Partition } from "../../stm/client/StoreClient.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { ExportedSchemas } from "./ExportedSchemas.ts"
import { FirstLine, type Heading, type PreparedCollection, whyTooNew } from "./exportFormat.ts"
import type { Line } from "./Layout.ts"
import { type CheckedLine, LineReader, messageOf } from "./LineReader.ts"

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

/** Characters of the lines that one transaction stores, unless it is a single line. */
const maxStepCharacters = 4_000_000

/** Maximum number of cells that one transaction removes. */
const maxClearedCells = 1_000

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
  private isInAuditLog = false
  /** How many lines of this collection were read. */
  private lineCount = 0
  private pending: Array<PendingLine> = []
  /** The number of characters of the lines in `pending`. */
  private pendingCharacters = 0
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
      this.lastStoredLine === 0 || this.options.dryRun === true
        ? "Nothing was imported"
        : `Lines 1 to ${this.lastStoredLine} are imported, the others are not. Correct the file, then import it again with \`replace: true\``
    return new ImportError({ message: `Line ${line} ${why}. ${done}`, line })
  }

  private wasWritten({ base }: PreparedCollection): StoreError {
    return invalidInput(
      `A process has written to ${JSON.stringify(base.name)} during the import, or the file has an entry twice. ` +
        `That data is kept, and the import has stopped after line ${this.lastStoredLine}. ` +
        "Stop the processes, and save what they have written. An import with `replace: true` deletes it",
      { code: "NotEmpty" }
    )
  }

  private fail(why: string): Effect.Effect<never, ImportError> {
    return Effect.suspend(() => Effect.fail(this.error(why)))
  }

  /** Stores the next lines of the text. */
  store(texts: ReadonlyArray<string>): Effect.Effect<Progress, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      for (const text of texts) {
        this.lineNumber++
        if (text.trim() === "") continue
        if (this.hasEnded) return yield* this.fail("is after the last line of the export")
        if (this.pendingCharacters + text.length > maxStepCharacters) yield* this.flush
        yield* this.readLine(yield* this.parse(text), text)
      }
      yield* this.flush
      this.lastStoredLine = this.lineNumber
      return { line: this.lastStoredLine, collection: this.reader?.collection.base.name }
    })
  }

  private parse(text: string): Effect.Effect<Line, ImportError> {
    return Effect.flatMap(
      Effect.try({
        try: (): unknown => JSON.parse(text),
        catch: (error) => this.error(`is not JSON: ${String(error)}`)
      }),
      (json) =>
        typeof json === "object" && json !== null && !Array.isArray(json)
          ? Effect.succeed(json as Line)
          : this.fail("is not a JSON object")
    )
  }

  private readLine(json: Line, text: string): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      if (this.readers === undefined) return yield* this.readFirstLine(json)
      if (json["end"] === true) {
        this.hasEnded = true
        return
      }
      if ("collection" in json) return yield* this.beginCollection(json["collection"])
      if (this.isInAuditLog) return
      if (this.reader === undefined) return yield* this.fail("belongs to no collection")
      const checked = yield* Effect.mapError(this.reader.read(json, this.partition), (why) => this.error(why))
      if (this.options.dryRun === true) return
      this.pending.push({ ...checked, number: this.lineNumber, index: this.lineCount++ })
      this.pendingCharacters += text.length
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
        yield* this.checkStore(reader)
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
          try: () => new LineReader(collection, new ExportedSchemas(heading), engine.schemaContext),
          catch: (error) => this.error(`has a corrupt schema for ${label}: ${messageOf(error)}`)
        })
      ),
      (reader) =>
        reader.mismatch === undefined
          ? Effect.succeed(reader)
          : this.fail(`has a different Schema for ${label}. ${reader.mismatch}`)
    )
  }

  private checkStore({ collection, schemas }: LineReader): Effect.Effect<void, StoreError, any> {
    const { base } = collection
    return transactUnopened(collection, (tx) => {
      schemas.checkAgainst(readStored(tx, base.name))
      this.partition = engineIn(tx).partition
      collection.description.placement?.checkDeclared(tx)
      if (this.options.replace !== true && hasContent(tx, collection)) throw notEmpty(base.name)
    })
  }

  /** Begins the next collection. */
  private beginCollection(name: unknown): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      yield* this.flush
      this.isInAuditLog = name === auditLog
      if (this.isInAuditLog) return
      const reader = this.readers!.get(name as string)
      if (reader === undefined) {
        return yield* this.fail("begins a collection that the first line does not name, or that appeared earlier")
      }
      this.readers!.delete(name as string)
      this.reader = reader
      this.lineCount = 0
      if (this.options.dryRun === true) return
      const { collection, schemas } = reader
      yield* transactUnopened(collection, (tx) => schemas.register(tx))
      const mayErase = this.options.replace === true
      const transact = (step: (tx: TxView) => boolean) =>
        transactUnopened(collection, (tx) => {
          if (!mayErase && hasContent(tx, collection)) throw this.wasWritten(collection)
          return step(tx)
        })
      yield* clearCollection(collection, transact, mayErase ? [] : collection.layout.settings)
      this.lastStoredLine = this.lineNumber
    })
  }

  /** Stores the pending lines. */
  private get flush(): Effect.Effect<void, ImportError | StoreError, any> {
    return Effect.suspend(() => {
      const lines = this.pending
      if (lines.length === 0) return Effect.void
      const { collection, schemas } = this.reader!
      const { layout } = collection
      const contents = lines.map(({ line }) => line)
      let writtenLine = 0
      const stored = transactUnopened(collection, (tx) => {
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
            this.pendingCharacters = 0
          })
      })
    })
  }

  /** Checks that the text is complete. */
  get end(): Effect.Effect<void, ImportError> {
    return Effect.suspend(() =>
      this.hasEnded ? Effect.void : this.fail("is the last one, but the export has more. The file is incomplete")
    )
  }
}

/**
 * Runs a transaction without opening the collection. Opening would compare the application's Schema with those in the
 * store, and an import does not depend on that Schema.
 */
const transactUnopened = <A>({ base }: PreparedCollection, run: (tx: TxView) => A): Effect.Effect<A, StoreError, any> =>
  Operation.make(base.store, "import", (tx) => {
    refuseDuringRestore(tx)
    return run(tx)
  })

const hasContent = (tx: TxView, { base, layout }: PreparedCollection): boolean => {
  const starts = [base.items, base.index, InboxCells.cellsOf(base.name).start, ...(layout.otherContent ?? [])]
  const ranges = starts.map((start) => ({ start, end: prefixEnd(start), limit: 1 }))
  tx.prefetch([], ranges)
  return ranges.some((range) => tx.range(range).length > 0)
}

/**
 * Removes all cells of a collection. That includes the cells that its public `clear` would keep. Only
 * the list of a map's indexes stays, so that running processes continue maintaining these indexes.
 * So do the cells with a prefix in `settings`.
 *
 * It deletes in steps, from the highest key down. The entries of a collection have higher keys than its index cells,
 * so they go first, and no step leaves an entry without its index cells.
 */
export const clearCollection = <R>(
  { base }: PreparedCollection,
  transact: (step: (tx: TxView) => boolean) => Effect.Effect<boolean, StoreError, R>,
  settings: ReadonlyArray<Key> = []
): Effect.Effect<void, StoreError, R> => {
  const { end, start } = keysOf(base.name)
  const kept = [generationsKey(base.meta), ...settings].sort()
  const between = [start, ...kept.map(prefixEnd)].map((from, i) => ({ start: from, end: kept[i] ?? end }))
  const spans = [...between.reverse(), InboxCells.cellsOf(base.name)]
  const step = (limit: number) =>
    transact((tx) => {
      const hasMore = spans.some((span) => {
        const cells = tx.range({ ...span, limit, reverse: true })
        if (cells.length > 0) tx.deleteRange(cells.at(-1)!.key, span.end)
        return cells.length === limit
      })
      if (base.registration.description.kind === "DMap") new IndexRegistry(base).abandon(tx, !hasMore)
      return hasMore
    })
  return Effect.asVoid(Effect.repeat(inSmallSteps(maxClearedCells, step), { while: (hasMore) => hasMore }))
}

const notEmpty = (name: string): StoreError =>
  invalidInput(
    `Collection ${JSON.stringify(name)} is not empty. Nothing was imported. Set \`replace: true\` to replace what it contains`,
    { code: "NotEmpty" }
  )
