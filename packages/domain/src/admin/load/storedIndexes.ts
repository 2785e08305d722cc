/**
 * Gives a map of the catalog the indexes that need no code: those by `fields` whose stored values are their keys. Its
 * writes then update and check these indexes as the application's writes do.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Description from "../../data/collections/base/Description.ts"
import * as DMap from "../../data/collections/map/DMap.ts"
import type { MapIndexes } from "../../data/collections/map/indexes/MapIndexes.ts"
import { areFieldsKept, type Definition, topLevelFieldsOf } from "../../data/collections/map/stored/IndexRegistry.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { isPlain } from "../archive/IndexCheck.ts"
import { readerOf } from "../Catalog.ts"

type AnyMap = DMap.DMap<any, any, any>

export const indexesOf = (map: AnyMap): MapIndexes<any, any> => Description.of(map)!.indexMaintenance!.indexes

/** The newest definition of each index whose keys follow from the stored fields, in the values of every Schema. */
const plainDefinitions = (tx: TxView, { base, registry }: MapIndexes<any, any>): ReadonlyArray<Definition> => {
  const wanted = registry.list(tx).filter(({ isTotal, state }) => isTotal !== true && state !== "dropping")
  const newest = new Map(wanted.map(({ id, name }) => [name, registry.definitionOf(tx, id)!]))
  return [...newest.values()].filter(({ fields, value }) => {
    const roots = fields && topLevelFieldsOf(fields)
    return (
      roots?.every((name) => isPlain(value, name)) === true &&
      base.registration.shapesInUse(tx).every(({ shape }) => areFieldsKept(roots, shape, value))
    )
  })
}

const declaring = (map: AnyMap, definitions: ReadonlyArray<Definition>): AnyMap => {
  const { base, key, value } = Description.of(map)!
  const indexes = Object.fromEntries(
    definitions.map(({ fields, isUnique, name, version }) => [name, { fields, unique: isUnique, version }])
  )
  // The casts are right, because the application has declared the same indexes for these Schemas.
  const schemas = { key, value } as Record<"key" | "value", Schema.String>
  const indexed = DMap.indexed(map.name, { ...schemas, indexes: indexes as {}, partitionBy: "local" })
  Description.of(indexed)!.base.registration.adopt(base.registration.description, readerOf)
  return indexed
}

/**
 * Whether the declaration leads to a stored generation that was built without code. Otherwise the first use of the map
 * would add a generation, or put the application's on trial.
 */
const isUsable = (map: AnyMap, definition: Definition): Effect.Effect<boolean, StoreError, any> => {
  const indexes = Result.getOrUndefined(Result.try(() => indexesOf(declaring(map, [definition]))))
  if (indexes === undefined) return Effect.succeed(false)
  return Effect.map(indexes.find(indexes.declared[0]!), (found) => found?.verified === "all" && !found.mismatch)
}

/** Only reads. `map` is a handle of the catalog. */
export const withStoredIndexes = Effect.fnUntraced(function* (map: AnyMap) {
  const indexes = indexesOf(map)
  const definitions = yield* indexes.operation((tx) => plainDefinitions(tx, indexes))
  const usable = yield* Effect.filter(definitions, (definition) => isUsable(map, definition))
  return usable.length === 0 ? map : declaring(map, usable)
})
