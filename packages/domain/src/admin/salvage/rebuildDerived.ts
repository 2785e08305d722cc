/**
 * Makes sizes, totals and indexes agree with the entries again, after a *salvage*: the copy of what is still readable
 * in a corrupt store, which may lack any cell. Synchronous. No process may have the store open.
 * docs/internals/COLLECTIONS.md lists the keys.
 *
 * A salvage can't tell which cells it has lost, so this trusts no derived cell. It has no code of the application either.
 * So it removes the indexes and totals of maps, and the next process that uses a map rebuilds them as if they were new.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { generationPrefixes } from "../../core/commits/Generations.ts"
import { buildingValue, masksPrefix } from "../../core/commits/TupleMasks.ts"
import { type Key, type Part, prefixEnd, Stamp, successor } from "../../core/keys/Key.ts"
import { encode, encodePart, stampLength, typeBytes } from "../../core/keys/KeyCodec.ts"
import { decodeFrom, decodePart } from "../../core/keys/KeyDecode.ts"
import { blockBytes, lengthKey } from "../../core/values/blockBytes.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { fromCounter, toCounter, type Value } from "../../core/values/Value.ts"
import { codecBytes, schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import { JobCells, marker } from "../../work/jobs/stored/JobCells.ts"
import { Codec } from "../../data/schema/codec/Codec.ts"
import { restoreSchema } from "../../data/schema/newer/restoreSchema.ts"
import { type Description, freedPrefix, schemaKey, schemasPrefix } from "../../data/schema/registry/SchemaCells.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"

/** The cells of a store. */
export interface Cells extends Pick<TxView, "get" | "set" | "add" | "delete"> {
  /**
   * Yields the cells of a range in key order. Meanwhile the caller may write to any key, except to those of the range
   * that the scan has not reached yet.
   */
  readonly scan: (start: Key, end: Key) => Iterable<Item>
}

/** The cells of one collection. */
class SalvagedCollection {
  readonly cells: Cells
  readonly name: string
  readonly items: Key
  readonly index: Key
  /** What the operator must know beyond the lost cells. */
  readonly notes = new Set<string>()
  private readonly codecs = new Map<number, Codec<unknown>>()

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
    const numbered = encodePart(this.name) + String.fromCharCode(typeBytes.number)
    const newest = [freedPrefix, schemasPrefix].flatMap((root) => [...this.within(root + numbered)]).at(-1)
    return newest && Result.getOrUndefined(Result.try(() => descriptionIn(newest.value).kind))
  }

  /** Decodes a value by its stored schema. `undefined` if that is lost, or needs the application. */
  decode({ key, value }: Item): unknown {
    const number = schemaNumberOf(value.bytes)
    const stored = this.cells.get(schemaKey(this.name, number))
    if (stored === undefined) return undefined
    const decoded = Result.try(() => {
      if (!this.codecs.has(number))
        this.codecs.set(number, new Codec(restoreSchema(descriptionIn(stored).value!, "bounded").schema))
      return this.codecs.get(number)!.decode(value, key)
    })
    return Result.getOrUndefined(decoded)
  }
}

const descriptionIn = (schema: Value) => jsonOf(schema) as Description

type Rebuild = (collection: SalvagedCollection) => void

/** Counts the entries of a map or a set, and removes its indexes and totals. */
const countEntries: Rebuild = (collection) => {
  for (const prefix of generationPrefixes(collection.meta())) collection.clear(prefix)
  collection.setCounter(collection.meta("size"), collection.count(collection.items))
}

/** Yields the keys that the expiry index of a map or a set must have. */
function* expiryKeys(collection: SalvagedCollection): Generator<Key> {
  const { index, items } = collection
  for (const { key, value } of collection.within(items)) {
    const expiry = expiryOf(value)
    if (expiry !== undefined) yield index + encodePart(expiry) + key.slice(items.length)
  }
}

const rebuildMap: Rebuild = (collection) => {
  countEntries(collection)
  collection.clear(collection.index)
  for (const key of expiryKeys(collection)) collection.cells.set(key, marker)
}

const rebuildCounters: Rebuild = (collection) => {
  const periods = collection.meta("period")
  collection.clear(collection.index)
  for (const { key, value } of collection.within(periods)) {
    const { endMillis } = jsonOf(value) as { readonly endMillis: number }
    collection.cells.set(collection.index + encodePart(Math.ceil(endMillis)) + key.slice(periods.length), marker)
  }
}

/** Closes the gaps that lost items have left. The positions of a list must be consecutive, so later items move up. */
const rebuildList: Rebuild = (collection) => {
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

/**
 * Makes the size of a `DBytes` cover its last block. It never lowers the size, because the bytes may end with zeros
 * that have no block.
 */
const rebuildBytes: Rebuild = (collection) => {
  let last: Item | undefined
  for (const item of collection.within(collection.items)) last = item
  if (last === undefined) return
  const { key, value } = last
  const content = Result.getOrUndefined(Result.try(() => new Codec(Schema.Uint8Array).decode(value, key)))
  const [block] = decodeFrom(key, collection.items.length)
  if (!ArrayBuffer.isView(content) || typeof block !== "number") return
  const stored = collection.cells.get(lengthKey(collection.name))
  const end = block * blockBytes + content.byteLength
  collection.setCounter(lengthKey(collection.name), Math.max(end, (stored && toCounter(stored)) ?? 0))
}

/**
 * Counts the items of a queue or a tuple space. It adds up the cells of both kinds, which is right because neither kind
 * has cells under the prefixes of the other.
 */
const rebuildQueue: Rebuild = (collection) => {
  const inSection = (...parts: ReadonlyArray<string>) => collection.count(collection.index + encode(parts))
  const taken = inSection("inFlight") + inSection("dead")
  const takenTuples = collection.count(collection.meta("flight")) + collection.count(collection.meta("dead"))
  const all = collection.count(collection.items) + inSection("delayed") + taken + takenTuples
  collection.clear(collection.meta("capacity"))
  collection.setCounter(collection.meta("capacity", null), all)
  collection.setCounter(collection.meta("taken"), taken - inSection("inFlight", "claimed"))
}

const rebuildJobs: Rebuild = (collection) => {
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

/**
 * Repairs a tuple space. It has an index for each *mask*: a set of fields by which takers search. Each tuple needs an
 * entry in the index of mask 0, which has no field. The other indexes are marked as unbuilt, and takers build them.
 */
const rebuildTuples: Rebuild = (collection) => {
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
  rebuildQueue(collection)
}

const isConsecutive = (collection: SalvagedCollection, position: number): boolean => {
  for (const { key } of collection.within(collection.items))
    if (key !== collection.items + encodePart(position++)) return false
  return true
}

/**
 * For a collection whose Schema is lost: returns the repair for its kind, if it has a cell that only one kind writes.
 */
const rebuildForInferredKind = (collection: SalvagedCollection): Rebuild | undefined => {
  const [period] = collection.within(collection.meta("period"))
  if (period !== undefined) return rebuildCounters
  const [entry] = collection.within(collection.index)
  if (entry === undefined) return undefined
  if (entry.value.bytes[0] === codecBytes.job) return rebuildJobs
  // Recognizes the index of a tuple space: its keys begin with a number, and end with a stamp. The keys of an expiry
  // index also begin with a number, but have only two parts. Those of all other kinds begin with a string.
  const parts = decodeFrom(entry.key, collection.index.length)
  return parts.length > 2 && typeof parts[0] === "number" && Stamp.is(parts.at(-1)) ? rebuildTuples : undefined
}

/**
 * Repairs a collection of unknown kind. It writes the counters of every kind, because each kind ignores those of the
 * others. But some repairs are right for one kind, and would damage another. These are left out. Instead, the counter
 * that depends on them gets `marker`, a value that is not a counter, so that each use of it fails.
 */
const rebuildAnyKind: Rebuild = (collection) => {
  const { cells, index, items } = collection
  // If this is a job queue, it has lost all its jobs.
  for (const key of new JobCells(collection.name).counterKeys) cells.delete(key)
  for (const rebuild of [countEntries, rebuildQueue, rebuildBytes]) rebuild(collection)
  for (const key of expiryKeys(collection)) {
    // A map needs this cell in its expiry index. But if the key has a stamp, this may be a queue, which keeps items
    // under that prefix. Then the cell is not written, and the size is made unusable instead.
    if (cells.get(key) === undefined)
      cells.set(decodeFrom(key, index.length).some(Stamp.is) ? collection.meta("size") : key, marker)
  }
  const [first] = collection.within(items)
  const [position] = first === undefined ? [0] : decodeFrom(first.key, items.length)
  if (typeof position !== "number") return
  // If the positions have gaps, a list would need its items moved, but a map with numbers as keys must keep them. So
  // the bounds of the list are made unusable instead.
  if (isConsecutive(collection, position)) rebuildList(collection)
  else for (const bound of ["start", "end"]) cells.set(collection.meta(bound), marker)
}

const rebuildWithoutSchema: Rebuild = (collection) => {
  collection.notes.add("has lost its Schema. To record it again, write once with the same Schema, without indexes.")
  const rebuild = rebuildForInferredKind(collection) ?? rebuildAnyKind
  rebuild(collection)
}

/** The other kinds have no derived cells. */
const rebuildsByKind = new Map<string | undefined, Rebuild>([
  ["DBytes", rebuildBytes],
  ["DCounterByKey", rebuildCounters],
  ["DJobs", rebuildJobs],
  ["DList", rebuildList],
  ["DMap", rebuildMap],
  ["DPriorityQueue", rebuildQueue],
  ["DPriorityQueue (highest first)", rebuildQueue],
  ["DQueue", rebuildQueue],
  ["DSet", rebuildMap],
  ["TupleSpace", rebuildTuples],
  [undefined, rebuildWithoutSchema]
])

/** Yields the names of all collections that have a cell. */
function* namesIn(cells: Cells): Generator<string> {
  const strings = String.fromCharCode(typeBytes.string)
  for (let start = strings; ;) {
    const [next] = cells.scan(start, prefixEnd(strings))
    if (next === undefined) return
    // A user of the raw store may write keys that are not tuples.
    const name = Result.getOrUndefined(Result.try(() => String(decodePart(next.key, 0).part)))
    if (name !== undefined) yield name
    start = name === undefined ? successor(next.key) : prefixEnd(encodePart(name))
  }
}

/** Repairs all collections. Returns a sentence for each loss that the operator can't see from the lost keys. */
export const rebuildDerived = (cells: Cells, hasLostCells: boolean): ReadonlyArray<string> =>
  [...namesIn(cells)].flatMap((name) => {
    const collection = new SalvagedCollection(cells, name)
    const kind = collection.kind()
    // If no cell was lost, a collection without a Schema never had one: it is a data structure of the user's own. It is
    // left alone.
    if (kind !== undefined || hasLostCells) rebuildsByKind.get(kind)?.(collection)
    return Array.from(collection.notes, (note) => `Collection ${JSON.stringify(name)} ${note}`)
  })
