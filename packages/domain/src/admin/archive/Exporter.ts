/**
 * Reads collections at one version, and turns the pages of that scan into an `Output`, such as the text of an export. The
 * scan reads the schemas of all collections first, so they are of the same version as the entries.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { corrupt, undecodable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import type { Entry } from "../../core/commits/Commit.ts"
import { maxValueDepth } from "../../core/commits/Limits.ts"
import { type Key, type KeySpan, onlyKey } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { format } from "../../core/keys/KeyDecode.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import type { Value } from "../../core/values/Value.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { isExpired } from "../../core/values/ValueMetadata.ts"
import { mismatchOf } from "../../data/schema/registry/Comparison.ts"
import { beingImported } from "../../data/schema/registry/registryErrors.ts"
import * as SchemaCells from "../../data/schema/registry/SchemaCells.ts"
import { refusalBy } from "../../stm/store/restoreMarker.ts"
import { type Page, scan } from "../../stm/store/scan.ts"
import { storeIn } from "../../stm/engine/StoreKey.ts"
import type { Item } from "../../stm/kernel/TxView.ts"
import { ExportedSchemas } from "./ExportedSchemas.ts"
import { firstLine, lineCodecOf, type PreparedCollection } from "./exportFormat.ts"
import type { Line } from "./Layout.ts"
import { shortLineCharacters } from "./splitLines.ts"
import { asBytes } from "./ValueText.ts"

/** A collection whose schemas were read. */
export type Source = PreparedCollection &
  ReturnType<typeof ExportedSchemas.from> & { readonly stored: SchemaCells.StoredSchemas }

/** What a scan is turned into. Its functions may throw `StoreError`. */
export interface Output<A> {
  /** The name under which reports list this scan if it holds its snapshot for long. */
  readonly name: string
  /** Called once, before all lines. */
  readonly ofSchemas: (sources: ReadonlyArray<Source>) => ReadonlyArray<A>
  /** Called for each page, and at least once for each collection. */
  readonly ofLines: (source: Source, lines: ReadonlyArray<Line>, isFirst: boolean) => ReadonlyArray<A>
}

/** The lines of an export, without line endings and without the final `endLine`. */
export const asText: Output<string> = {
  name: "Archive.export",
  ofSchemas: (sources) => [firstLine(sources.map(({ schemas }) => schemas.heading))],
  ofLines: (source, lines, isFirst) => [
    ...(isFirst ? [collectionLine(source)] : []),
    ...lines.map((line) => textOf(source, line))
  ]
}

/** `maxDepth` tells an import that all deeper values are written as bytes. */
const collectionLine = ({ base, schemas }: Source): string => {
  const mayBeTooDeep = schemas.descriptions.some((_, i) => schemas.textOf(i + 1)!.mayBeTooDeep)
  return JSON.stringify({ collection: base.name, ...(mayBeTooDeep && { maxDepth: maxValueDepth }) })
}

/** Streams the schemas and the content of collections, all of one version and one time. */
export const exportTo = <A>(
  output: Output<A>,
  prepared: ReadonlyArray<PreparedCollection>
): Stream.Stream<A, StoreError, any> => {
  const exporter = new Exporter(prepared, output)
  const [first, ...others] = exporter.ranges
  if (first === undefined || prepared.length === 0) return Stream.fromIterable(output.ofSchemas([]))
  const { store } = prepared[0]!.base
  const pages = Effect.gen(function* () {
    const { backend, past } = (yield* storeIn(store)).engine
    // All pages check expiry against the time of the start. The scan shows the entries as they were then. With a later
    // time, an entry whose expiry was extended since would seem to have expired.
    const startMillis = yield* storeNow(backend)
    return Stream.mapEffect(scan([first, ...others], { name: output.name, backend, past }), (page) =>
      Effect.catchDefect(
        Effect.sync(() => exporter.outputOf(page, startMillis)),
        (thrown) => (StoreError.is(thrown) ? Effect.fail(thrown) : Effect.die(thrown))
      ).pipe(Effect.tap(Effect.yieldNow))
    )
  })
  return Stream.flattenIterable(Stream.unwrap(pages))
}

class Exporter<A> {
  /** What to scan: the marker of a restore, the schemas of each collection, and then their content. */
  readonly ranges: ReadonlyArray<KeySpan>
  private readonly collections: ReadonlyArray<PreparedCollection>
  private readonly output: Output<A>
  /** For each range of content: its collection, and whether it is the first or the last range of it. */
  private readonly sections: ReadonlyArray<{
    readonly index: number
    readonly isFirst: boolean
    readonly isLast: boolean
  }>
  private readonly sources: Array<Source> = []
  private schemaCells: Array<Item> = []

  constructor(collections: ReadonlyArray<PreparedCollection>, output: Output<A>) {
    this.collections = collections
    this.output = output
    this.ranges = [
      onlyKey(restoreMarker),
      ...collections.map(({ base }) => SchemaCells.keysBelow(SchemaCells.schemasPrefix + encodePart(base.name))),
      ...collections.flatMap(({ layout }) => layout.ranges)
    ]
    this.sections = collections.flatMap(({ layout: { ranges } }, index) =>
      ranges.map((_, i) => ({ index, isFirst: i === 0, isLast: i === ranges.length - 1 }))
    )
  }

  /** The output of the next page. Throws `StoreError` (`SchemaMismatch`, `Undecodable`, `Corrupt`, `Unavailable`). */
  outputOf(page: Page, nowMillis: number): ReadonlyArray<A> {
    if (page.range === 0) {
      if (page.entries.length > 0) throw refusalBy(page.entries[0]!.cell.value)
      return []
    }
    if (page.range <= this.collections.length) return this.readSchemas(page)
    const { index, isFirst, isLast } = this.sections[page.range - 1 - this.collections.length]!
    const source = this.sources[index]!
    const found = page.entries.flatMap((entry) => readLine(source, entry, nowMillis) ?? [])
    const lines = source.layout.arrange?.(found, isLast && page.isLast) ?? found
    return this.output.ofLines(source, lines, isFirst && page.isFirst)
  }

  private readSchemas({ entries, isLast }: Page): ReadonlyArray<A> {
    this.schemaCells.push(...entries.map(({ cell, key }) => ({ key, value: cell.value })))
    if (!isLast) return []
    const collection = this.collections[this.sources.length]!
    this.sources.push(withSchemas(collection, this.schemaCells))
    this.schemaCells = []
    if (this.sources.length < this.collections.length) return []
    return this.output.ofSchemas(this.sources)
  }
}

const withSchemas = (collection: PreparedCollection, cells: ReadonlyArray<Item>): Source => {
  const { description, name } = collection.base.registration
  const label = `Collection ${JSON.stringify(name)}`
  const stored = SchemaCells.storedOf(cells, name)
  if (stored.history.importing !== undefined) throw beingImported(name)
  if (stored.history.isDropping) {
    throw mismatchOf(name, `${label} is being dropped, and a part of it is gone. Nothing was exported. Finish the drop`)
  }
  const exported = orCorrupt(SchemaCells.schemasPrefix + encodePart(name), () =>
    ExportedSchemas.from(stored, name, description)
  )
  const mismatched = exported.schemas.descriptions.find(({ format, kind }) => format !== 1 || kind !== description.kind)
  if (mismatched === undefined) return { ...collection, ...exported, stored }
  const kinds = `it is a ${mismatched.kind} (format ${mismatched.format}), not a ${description.kind}`
  throw mismatchOf(name, `${label} is stored as another kind: ${kinds}. Nothing was exported`)
}

const readLine = ({ layout }: Source, { cell: { value }, key }: Entry, nowMillis: number): Line | undefined =>
  orCorrupt(key, () => (isExpired(value, nowMillis) ? layout.readExpired?.(key) : layout.read({ key, value })))

/** Returns the number that the schema of a line has in the export. Throws `StoreError` (`Undecodable`). */
export const schemaOfLine = ({ base, layout, numbers, schemas }: Source, line: Line): number => {
  const path = "value" in line ? layout.pathOf?.(line) : undefined
  const stored: number | undefined =
    path === undefined ? line["schema"] : schemaNumberOf((line["value"] as Value).bytes)
  const number = stored === undefined ? schemas.current : numbers.indexOf(stored) + 1
  if (number === 0) {
    const key = format(layout.cellOf?.(line) ?? base.items)
    const message = `A value of ${key} was written under schema number ${stored}, which is missing or was dropped. It is unchanged. Overwrite or remove it`
    throw undecodable(message, { key })
  }
  return number
}

const textOf = (source: Source, line: Line): string => {
  const { base, layout, schemas } = source
  const path = "value" in line ? layout.pathOf?.(line) : undefined
  const number = schemaOfLine(source, line)
  const stringify = (fields: Line): string => {
    const json = orCorrupt(base.items, () => lineCodecOf(layout.schemaOf(line)).encode(fields) as Line)
    return JSON.stringify(number === schemas.current ? json : { ...json, schema: number })
  }
  if (path === undefined) return stringify(line)
  const stored: Value = line["value"]
  const text = stringify({ ...line, value: schemas.textOf(number)!.toJson(stored, path, base.items) })
  // The names of fields can make JSON any number of times as long as the value. An import must accept the line.
  return text.length <= Math.max(shortLineCharacters, 3 * stored.size)
    ? text
    : stringify({ ...line, value: asBytes(stored) })
}

const orCorrupt = <A>(where: Key, read: () => A): A => {
  try {
    return read()
  } catch (error) {
    if (StoreError.is(error)) throw error
    const key = format(where)
    throw corrupt(`${key} is corrupt: ${String(error)}. It is unchanged. Restore a backup`, { key })
  }
}
