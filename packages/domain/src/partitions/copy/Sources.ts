/**
 * Reads the stores that `copyFrom` copies, and finds the partition of each entry. An entry is a line of an export
 * (`admin/archive`), whose value keeps its stored bytes, its Schema and its expiry time.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import { exportTo, type Source } from "../../admin/archive/Exporter.ts"
import { prepareCollections } from "../../admin/archive/exportFormat.ts"
import type { Line } from "../../admin/archive/Layout.ts"
import { forArchive } from "../../admin/Catalog.ts"
import { invalidInput } from "../../backend/errors.ts"
import { wholeNumber } from "../../backend/input/numbers.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Description } from "../../data/collections/base/Description.ts"
import { indexOf, type PartitionKey } from "../../data/collections/base/Placement.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { formatEntry } from "../../core/keys/KeyDecode.ts"
import { KeyOf } from "../../data/schema/Key.ts"
import { Store } from "../../stm/store/Store.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { CopyOptions } from "./CopyTypes.ts"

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

/** Returns the index of the partition of each line. */
export type Route = (page: Page) => Effect.Effect<ReadonlyArray<number>, StoreError, any>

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
          const cell = keys === undefined ? base.items : base.items + encodePart(source.layout.keyOf!(line))
          const value = () => base.values.decode(tx, line["value"], cell)
          if (keys === undefined) return { cell, entry: value() }
          const key = keys.decode(cell, base.items.length)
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

/** Routes a whole collection. `undefined` if the function does not know its name. */
export const byName = (name: string, placeOf: CopyOptions<any, any>["byName"], count: number): Route | undefined => {
  const place = placeOf?.(name)
  if (place === undefined) return undefined
  const index = partitionOf(encodePart(name), () =>
    typeof place === "object"
      ? wholeNumber("The index of a partition", place.index, 0, count - 1)
      : indexOf(place, count)
  )
  return ({ lines }) => Effect.map(Effect.fromResult(index), (index) => lines.map(() => index))
}

const partitionOf = (cell: string, find: () => number): Result.Result<number, StoreError> =>
  Result.try({
    try: find,
    catch: (error) =>
      invalidInput(
        `copyFrom finds no partition for ${formatEntry(cell)}. Correct the function that places it: ${String(error)}`
      )
  })
