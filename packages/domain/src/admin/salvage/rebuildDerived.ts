/**
 * Makes sizes, totals and indexes agree with the entries again, after a salvage has lost any cells of a store. Synchronous.
 * No process may have the store open. docs/internals/COLLECTIONS.md lists the keys.
 *
 * A salvage can't tell which cells it has lost, so this trusts no derived cell. It has no code of the application either.
 * So it removes the indexes and totals of maps, and their next user builds them as it builds new ones.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { generationPrefixes } from "../../core/commits/Generations.ts"
import { buildingValue, masksPrefix } from "../../core/commits/TupleMasks.ts"
import { type Key, type Part, prefixEnd, Stamp, successor } from "../../core/keys/Key.ts"
import { encode, encodePart, stampLength, typeBytes } from "../../core/keys/KeyCodec.ts"
import { decodeFrom, decodePart } from "../../core/keys/KeyDecode.ts"
import { blockBytes } from "../../core/values/blockBytes.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { fromCounter, toCounter, type Value } from "../../core/values/Value.ts"
import { codecBytes, schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import { JobCells, marker } from "../../jobs/stored/JobCells.ts"
import { Codec } from "../../schema/Codec.ts"
import { restoreSchema } from "../../schema/restoreSchema.ts"
import { type Description, recordKey, schemasPrefix } from "../../schema/SchemaRecords.ts"
import type { Item, TxView } from "../../transaction/kernel/TxView.ts"

/** The cells of a store. */
export interface Cells extends Pick<TxView, "get" | "set" | "add" | "delete"> {
  /** Yields a range in key order. Meanwhile the caller may write to all keys but those that are still to come. */
  readonly scan: (start: Key, end: Key) => Iterable<Item>
}

/** The cells of one collection. */
class Salvaged {
  readonly cells: Cells
  readonly name: string
  readonly items: Key
  readonly index: Key
  /** What the operator must know beyond the lost cells. */
  readonly notes = new Set<string>()
  readonly #codecs = new Map<number, Codec<unknown>>()

  constructor(cells: Cells, name: string) {
    this.cells = cells
    this.name = name
    this.items = encode([name, true])
    this.index = encode([name, false])
  }

  meta(...parts: ReadonlyArray<Part>): Key {
    return encode([this.name, null, ...parts])
  }

  within(prefix: Key): Iterable<Item> {
    return this.cells.scan(prefix, prefixEnd(prefix))
  }

  count(prefix: Key): number {
    let count = 0
    for (const _ of this.within(prefix)) count++
    return count
  }

  clear(prefix: Key): void {
    for (const { key } of this.within(prefix)) this.cells.delete(key)
  }

  setCounter(key: Key, count: number): void {
    if (count === 0) this.cells.delete(key)
    else this.cells.set(key, fromCounter(count))
  }

  /** The kind that the newest schema names, unless all schemas are lost. */
  kind(): string | undefined {
    const numbered = schemasPrefix + encodePart(this.name) + String.fromCharCode(typeBytes.number)
    const newest = [...this.within(numbered)].at(-1)
    return newest && Result.getOrUndefined(Result.try(() => descriptionIn(newest.value).kind))
  }

  /** Decodes a value by its stored schema. `undefined` if that is lost, or needs the application. */
  decode({ key, value }: Item): unknown {
    const number = schemaNumberOf(value.bytes)
    const stored = this.cells.get(recordKey(this.name, number))
    if (stored === undefined) return undefined
    const decoded = Result.try(() => {
      if (!this.#codecs.has(number))
        this.#codecs.set(number, new Codec(restoreSchema(descriptionIn(stored).value!, "bounded").schema))
      return this.#codecs.get(number)!.decode(value, key)
    })
    return Result.getOrUndefined(decoded)
  }
}

const descriptionIn = (schema: Value) => jsonOf(schema) as Description

type Rebuild = (collection: Salvaged) => void

/** Counts the entries of a map or a set, and removes its indexes and totals. */
const countEntries: Rebuild = (collection) => {
  for (const prefix of generationPrefixes(collection.meta())) collection.clear(prefix)
  collection.setCounter(collection.meta("size"), collection.count(collection.items))
}

const indexExpiries: Rebuild = (collection) => {
  const { cells, index, items } = collection
  for (const { key, value } of collection.within(items)) {
    const expiry = expiryOf(value)
    if (expiry !== undefined) cells.set(index + encodePart(expiry) + key.slice(items.length), marker)
  }
}

const map: Rebuild = (collection) => {
  countEntries(collection)
  collection.clear(collection.index)
  indexExpiries(collection)
}

const counters: Rebuild = (collection) => {
  const periods = collection.meta("period")
  collection.clear(collection.index)
  for (const { key, value } of collection.within(periods)) {
    const { endMillis } = jsonOf(value) as { readonly endMillis: number }
    collection.cells.set(collection.index + encodePart(Math.ceil(endMillis)) + key.slice(periods.length), marker)
  }
}

/** The positions of a list are consecutive, so later items move up. */
const list: Rebuild = (collection) => {
  const { cells, items } = collection
  const [first] = collection.within(items)
  const start = first === undefined ? 0 : Number(decodePart(first.key, items.length).part)
  let end = start
  for (const { key, value } of collection.within(items)) {
    const moved = items + encodePart(end++)
    if (moved === key) continue
    cells.delete(key)
    cells.set(moved, value)
  }
  collection.setCounter(collection.meta("start"), start)
  collection.setCounter(collection.meta("end"), end)
}

/** Bytes may end with zeros that have no block. So their size only grows. */
const bytes: Rebuild = (collection) => {
  let last: Item | undefined
  for (const block of collection.within(collection.items)) last = block
  const content = last && collection.decode(last)
  if (last === undefined || !ArrayBuffer.isView(content)) return
  const end = Number(decodePart(last.key, collection.items.length).part) * blockBytes + content.byteLength
  const size = collection.cells.get(collection.meta("size"))
  collection.setCounter(collection.meta("size"), Math.max(end, (size && toCounter(size)) ?? 0))
}

/** Counts the items of a queue or a tuple space. Neither has cells in the sections of the other. */
const queue: Rebuild = (collection) => {
  const inSection = (...parts: ReadonlyArray<string>) => collection.count(collection.index + encode(parts))
  const taken = inSection("inFlight") + inSection("dead")
  const takenTuples = collection.count(collection.meta("flight")) + collection.count(collection.meta("dead"))
  const all = collection.count(collection.items) + inSection("delayed") + taken + takenTuples
  collection.clear(collection.meta("capacity"))
  collection.setCounter(collection.meta("capacity", null), all)
  collection.setCounter(collection.meta("taken"), taken - inSection("inFlight", "claimed"))
}

const jobs: Rebuild = (collection) => {
  const { cells } = collection
  const jobCells = new JobCells(collection.name)
  for (const prefix of jobCells.derivedPrefixes) collection.clear(prefix)
  for (const entry of collection.within(jobCells.entries)) {
    const job = jobCells.jobAt(entry)
    if (jobCells.valueKeys([job]).every((key) => cells.get(key) !== undefined)) jobCells.writeDerived(cells, job)
    else {
      cells.delete(entry.key)
      collection.notes.add("has lost the values of some jobs. These jobs were left out.")
    }
  }
}

/** Each tuple needs an entry in the index of mask 0. Takers build the other indexes. */
const tuples: Rebuild = (collection) => {
  const { cells, index, items } = collection
  for (const { key } of collection.within(masksPrefix(collection.meta()))) cells.set(key, buildingValue)
  const indexed = new Set<Key>()
  for (const { key } of collection.within(index)) {
    const stamp = key.slice(-stampLength)
    if (cells.get(items + stamp) === undefined) cells.delete(key)
    else if (decodeFrom(key, index.length)[1] === 0) indexed.add(stamp)
  }
  for (const item of collection.within(items)) {
    const stamp = item.key.slice(-stampLength)
    if (indexed.has(stamp)) continue
    const tuple = collection.decode(item)
    if (Array.isArray(tuple)) cells.set(index + encode([tuple.length, 0]) + stamp, marker)
    else {
      cells.delete(item.key)
      collection.notes.add("has tuples that could not be indexed without their application. They were left out.")
    }
  }
  queue(collection)
}

/** Most values decode as bytes. But the first block of a `DBytes` without holes is full, or is its only one. */
const mayBeBytes = (collection: Salvaged, { key, value }: Item): boolean => {
  const block = Result.getOrUndefined(Result.try(() => new Codec(Schema.Uint8Array).decode(value, key)))
  const isOnlyBlock = key === collection.items + encodePart(0) && collection.count(collection.items) === 1
  return ArrayBuffer.isView(block) && (block.byteLength === blockBytes || isOnlyBlock)
}

const isConsecutive = (collection: Salvaged, position: number): boolean => {
  for (const { key } of collection.within(collection.items))
    if (key !== collection.items + encodePart(position++)) return false
  return true
}

/**
 * Without a schema, the cells may be those of several kinds. So this writes the counters of each, which the others ignore.
 * If two kinds disagree, the cell gets a value that is no counter, and each use of it fails.
 */
const unknownKind: Rebuild = (collection) => {
  const { cells, items } = collection
  collection.notes.add("has lost its Schema. To record it again, write once with the same Schema, without indexes.")
  const [entry] = collection.within(collection.index)
  if (entry?.value.bytes[0] === codecBytes.job) return jobs(collection)
  countEntries(collection)
  queue(collection)
  const [first] = collection.within(items)
  const parts = first === undefined ? [] : decodeFrom(first.key, items.length)
  if (!parts.some(Stamp.is)) indexExpiries(collection)
  if (first === undefined) return list(collection)
  if (typeof parts[0] !== "number") return
  // The gaps of a list would have to close, but the keys of a map must stay.
  if (isConsecutive(collection, parts[0])) list(collection)
  else for (const bound of ["start", "end"]) cells.set(collection.meta(bound), marker)
  // The size of a `DBytes` counts bytes, and that of a map entries.
  if (mayBeBytes(collection, first)) cells.set(collection.meta("size"), marker)
}

/** The other kinds have no derived cells. */
const rebuilds = new Map<string | undefined, Rebuild>([
  ["DBytes", bytes],
  ["DCounterByKey", counters],
  ["DJobs", jobs],
  ["DList", list],
  ["DMap", map],
  ["DPriorityQueue", queue],
  ["DPriorityQueue (highest first)", queue],
  ["DQueue", queue],
  ["DSet", map],
  ["TupleSpace", tuples],
  [undefined, unknownKind]
])

/** Yields the names of all collections that have a cell. */
function* namesIn(cells: Cells): Generator<string> {
  const strings = String.fromCharCode(typeBytes.string)
  for (let start = strings; ;) {
    const [next] = cells.scan(start, prefixEnd(strings))
    if (next === undefined) return
    // A user of the raw store may write keys that are no tuples.
    const name = Result.getOrUndefined(Result.try(() => String(decodePart(next.key, 0).part)))
    if (name !== undefined) yield name
    start = name === undefined ? successor(next.key) : prefixEnd(encodePart(name))
  }
}

/** Returns a sentence for each loss that the operator can't see from the lost keys. */
export const rebuildDerived = (cells: Cells, hasLostCells: boolean): ReadonlyArray<string> =>
  [...namesIn(cells)].flatMap((name) => {
    const collection = new Salvaged(cells, name)
    const kind = collection.kind()
    // A data structure of the user need not have a schema.
    if (kind !== undefined || hasLostCells) rebuilds.get(kind)?.(collection)
    return Array.from(collection.notes, (note) => `Collection ${JSON.stringify(name)} ${note}`)
  })
