/**
 * Turns the pages of a scan into the lines of an export. The scan reads the schemas of all collections first, so the
 * first line is of the same version as the others.
 */
import { corrupt, undecodable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import type { Entry } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { format } from "../../core/keys/KeyDecode.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import type { Value } from "../../core/values/Value.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { isExpired } from "../../core/values/ValueMetadata.ts"
import { mismatchOf } from "../../schema/Comparison.ts"
import * as Records from "../../schema/SchemaRecords.ts"
import { restoreNotComplete } from "../../store/restoreMarker.ts"
import type { KeySpan, Page } from "../../store/scan.ts"
import type { Item } from "../../transaction/kernel/TxView.ts"
import { ExportedSchemas } from "./ExportedSchemas.ts"
import { firstLine, lineCodecOf, type PreparedCollection } from "./exportFormat.ts"
import { type Line, onlyKey } from "./Layout.ts"

/** A collection whose schemas were read. */
type Source = PreparedCollection & ReturnType<typeof ExportedSchemas.from>

export class Exporter {
  /** What to scan: the marker of a restore, the schemas of each collection, and then their content. */
  readonly ranges: ReadonlyArray<KeySpan>
  readonly #collections: ReadonlyArray<PreparedCollection>
  /** For each range of content: its collection, and whether it is the first or the last range of it. */
  readonly #sections: ReadonlyArray<{ readonly index: number; readonly isFirst: boolean; readonly isLast: boolean }>
  readonly #sources: Array<Source> = []
  #schemaCells: Array<Item> = []

  constructor(collections: ReadonlyArray<PreparedCollection>) {
    this.#collections = collections
    this.ranges = [
      onlyKey(restoreMarker),
      ...collections.map(({ base }) => Records.keysBelow(Records.schemasPrefix + encodePart(base.name))),
      ...collections.flatMap(({ layout }) => layout.ranges)
    ]
    this.#sections = collections.flatMap(({ layout: { ranges } }, index) =>
      ranges.map((_, i) => ({ index, isFirst: i === 0, isLast: i === ranges.length - 1 }))
    )
  }

  /** The lines of the next page. Throws `StoreError` (`SchemaMismatch`, `Undecodable`, `Corrupt`, `Unavailable`). */
  linesOf(page: Page, nowMillis: number): ReadonlyArray<string> {
    if (page.range === 0) {
      if (page.entries.length > 0) throw restoreNotComplete()
      return []
    }
    if (page.range <= this.#collections.length) return this.#readSchemas(page)
    const { index, isFirst, isLast } = this.#sections[page.range - 1 - this.#collections.length]!
    const source = this.#sources[index]!
    const { base, layout } = source
    const found = page.entries.flatMap((entry) => readLine(source, entry, nowMillis) ?? [])
    const texts = (layout.arrange?.(found, isLast && page.isLast) ?? found).map((line) => textOf(source, line))
    return isFirst && page.isFirst ? [JSON.stringify({ collection: base.name }), ...texts] : texts
  }

  #readSchemas({ entries, isLast }: Page): ReadonlyArray<string> {
    this.#schemaCells.push(...entries.map(({ cell, key }) => ({ key, value: cell.value })))
    if (!isLast) return []
    const collection = this.#collections[this.#sources.length]!
    this.#sources.push(sourceOf(collection, this.#schemaCells))
    this.#schemaCells = []
    if (this.#sources.length < this.#collections.length) return []
    return [firstLine(this.#sources.map(({ schemas }) => schemas.heading))]
  }
}

const sourceOf = (collection: PreparedCollection, cells: ReadonlyArray<Item>): Source => {
  const { description, name } = collection.base.registration
  const label = `Collection ${JSON.stringify(name)}`
  const stored = Records.storedOf(cells, name)
  if (stored.history.isDropping) {
    throw mismatchOf(name, `${label} is being dropped, and a part of it is gone. Nothing was exported. Finish the drop`)
  }
  const exported = orCorrupt(Records.schemasPrefix + encodePart(name), () =>
    ExportedSchemas.from(stored, name, description)
  )
  const other = exported.schemas.descriptions.find(({ format, kind }) => format !== 1 || kind !== description.kind)
  if (other === undefined) return { ...collection, ...exported }
  const kinds = `it is a ${other.kind} (format ${other.format}), not a ${description.kind}`
  throw mismatchOf(name, `${label} is stored as another kind: ${kinds}. Nothing was exported`)
}

const readLine = ({ layout }: Source, { cell: { value }, key }: Entry, nowMillis: number): Line | undefined =>
  orCorrupt(key, () => (isExpired(value, nowMillis) ? layout.readExpired?.(key) : layout.read({ key, value })))

const textOf = ({ base, layout, numbers, schemas }: Source, line: Line): string => {
  const path = "value" in line ? layout.pathOf?.(line) : undefined
  const stored: number | undefined =
    path === undefined ? line["schema"] : schemaNumberOf((line["value"] as Value).bytes)
  const number = stored === undefined ? schemas.current : numbers.indexOf(stored) + 1
  if (number === 0) {
    const key = format(layout.cellOf?.(line) ?? base.items)
    const message = `A value of ${key} was written under schema number ${stored}, which is missing or was dropped. It is unchanged. Overwrite or remove it`
    throw undecodable(message, { key })
  }
  const fields =
    path === undefined ? line : { ...line, value: schemas.textOf(number)!.toJson(line["value"], path, base.items) }
  const json = orCorrupt(base.items, () => lineCodecOf(layout.schemaOf(line)).encode(fields) as Line)
  return JSON.stringify(number === schemas.current ? json : { ...json, schema: number })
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
