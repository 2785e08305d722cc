/**
 * Reads the stores that `copyFrom` copies, and finds the partition of each entry. An entry is a line of an export
 * (`admin/archive`), whose value keeps its stored bytes, its Schema and its expiry time.
 */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import { asText, exportTo, type Source } from "../../admin/archive/Exporter.ts"
import { prepareCollections } from "../../admin/archive/exportFormat.ts"
import type { Line } from "../../admin/archive/Layout.ts"
import { forArchive } from "../../admin/Catalog.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Description } from "../../data/collections/base/Description.ts"
import { indexOf, type PartitionKey } from "../../data/collections/base/Placement.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { formatEntry } from "../../core/keys/KeyDecode.ts"
import { KeyOf } from "../../data/schema/keys/Key.ts"
import { Store } from "../../stm/store/Store.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import { schemaContextOf } from "../../stm/engine/Engine.ts"

/** A collection, and its kind as it is stored. */
export interface Stored {
  readonly name: string
  readonly kind: string
}

/** Some entries of one collection in one store. */
export interface Page {
  readonly store: StoreShape
  readonly source: Source
  readonly lines: ReadonlyArray<Line>
}

/** The index of the partition of each line of a page, or `"all"` if each partition gets them all. */
export type Targets = ReadonlyArray<number> | "all"

export type Route = (page: Page) => Effect.Effect<Targets, StoreError, any>

/** Returns the stored key of a line. For a collection without keys, returns the prefix of its items. */
export const cellOf = ({ base, layout }: Source, line: Line): string =>
  layout.keyOf === undefined ? base.items : base.items + encodePart(layout.keyOf(line))

/** Streams the entries of a collection, from one store after the other. */
export const pagesOf = (stores: ReadonlyArray<StoreShape>, { kind, name }: Stored): Stream.Stream<Page, StoreError> =>
  Stream.flatMap(Stream.fromIterable(stores), (store) => {
    const ofLines = (source: Source, lines: ReadonlyArray<Line>) => (lines.length > 0 ? [{ store, source, lines }] : [])
    const pages = exportTo(
      { name: "copyFrom", ofSchemas: () => [], ofLines },
      prepareCollections([forArchive(name, kind)])
    )
    // The cast is right, because a handle of the catalog needs only `Store`.
    return Stream.provideService(pages as Stream.Stream<Page, StoreError, Store>, Store, store)
  })

/** The kinds that `byEntry` can split. */
export const divisibleKinds = ["DMap", "DSet", "DCounterByKey", "DList", "DQueue", "DPriorityQueue"]

/** Routes by a function of the entry. `argument` says what the function gets, so that no value is decoded in vain. */
export const byEntry = (
  { base, key, kind }: Description,
  argument: "key" | "entry",
  keyOf: (entry: any) => PartitionKey,
  count: number
): Route => {
  const keys = key && new KeyOf(key, JSON.stringify(base.name))
  return ({ lines, source, store }) => {
    const decoded = base.operation(
      "copyFrom",
      (tx) =>
        base.values.convertAll(lines, (line) => {
          const cell = cellOf(source, line)
          const value = () => base.values.decode(tx, line["value"], cell)
          if (keys === undefined) return { cell, entry: value() }
          const key = keys.decode(cell, base.items.length, schemaContextOf(tx))
          return { cell, entry: kind === "DMap" && argument === "entry" ? [key, value()] : key }
        }),
      // The usual opening would also build the indexes that the source lacks.
      base.registration
    )
    return Effect.flatMap(Effect.provideService(decoded, base.store, store), (all) =>
      Effect.fromResult(Result.all(all.map(({ cell, entry }) => partitionOf(cell, () => indexOf(keyOf(entry), count)))))
    )
  }
}

/** Routes a whole collection to the partition that `find` returns. */
export const asWhole = (name: string, find: () => number): Route => {
  const index = partitionOf(encodePart(name), find)
  return ({ lines }) => Effect.map(Effect.fromResult(index), (index) => lines.map(() => index))
}

export const everywhere: Route = () => Effect.succeed("all")

/** Compares a small collection in all stores. Returns the first difference that it finds, in words. */
export const differenceIn = Effect.fnUntraced(function* (stores: ReadonlyArray<StoreShape>, stored: Stored) {
  // Each partition has its own schema numbers, and receives a change at a different time. So equal entries may differ
  // in their bytes and their expiry times.
  const entriesOf = ({ lines, source }: Page) =>
    asText.ofLines(source, lines, false).map((text, i) => {
      const { expiresMillis, schema: _, ...json } = JSON.parse(text)
      return [cellOf(source, lines[i]!), [json, expiresMillis === undefined]] as const
    })
  const contentOf = (store: StoreShape) =>
    Effect.map(Stream.runCollect(pagesOf([store], stored)), (pages) => new Map(pages.flatMap(entriesOf)))
  const first = yield* contentOf(stores[0]!)
  for (let index = 1; index < stores.length; index++) {
    const other = yield* contentOf(stores[index]!)
    const cell = [...first.keys(), ...other.keys()].find((cell) => !Equal.equals(first.get(cell), other.get(cell)))
    if (cell !== undefined) return `the partitions 0 and ${index} of the source differ in ${formatEntry(cell)}`
  }
  return undefined
})

const partitionOf = (cell: string, find: () => number): Result.Result<number, StoreError> =>
  Result.try({
    try: find,
    catch: (error) =>
      invalidInput(
        `copyFrom finds no partition for ${formatEntry(cell)}. Correct the function that places it: ${String(error)}`
      )
  })
