/** Reads the indexes and the Schemas of a map that `Catalog` has opened, so without the code of its application. */
import type * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Description from "../../collections/base/Description.ts"
import { IndexRecords, rangeWithin } from "../../collections/map/IndexRecords.ts"
import type { Page, PageOptions } from "../../collections/map/MapTypes.ts"
import { planPage } from "../../collections/map/pages.ts"
import { KeyOf } from "../../schema/Key.ts"
import { rangeOf } from "../../schema/KeyRange.ts"
import { restoreSchema } from "../../schema/restoreSchema.ts"
import * as Records from "../../schema/SchemaRecords.ts"
import { cellPrefix } from "../../core/commits/Generations.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { fits } from "../../core/values/Lineage.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import type { Store } from "../../transaction/Store.ts"

/** An index as its cells have it. Only the application can tell whether a cell still fits its entry. */
export interface Index {
  readonly name: string
  readonly isUnique: boolean
  readonly key: Schema.Codec<unknown, unknown>
  /** Whether it is still being built, or lacks changes of processes that don't declare it. */
  readonly isBehind: boolean
  /** Returns index keys, each with the key of an entry. Reads `limit` + 1 cells. */
  readonly page: (options: PageOptions<unknown>) => Effect.Effect<Page<readonly [unknown, unknown]>, StoreError, Store>
}

const partsOf = (map: object) => {
  const { base, key } = Description.of(map)!
  return { base, entryKey: new KeyOf<unknown>(key!, `map ${JSON.stringify(base.name)}`) }
}

/** Returns the indexes of a map, the newest generation of each first. Reads two cells for each. */
export const indexesOf = (map: object): Effect.Effect<ReadonlyArray<Index>, StoreError, Store> => {
  const { base, entryKey } = partsOf(map)
  const records = new IndexRecords(base)
  return base.operation("indexes", (tx) =>
    records
      .list(tx)
      .toReversed()
      .flatMap((generation): ReadonlyArray<Index> => {
        const { id, isUnique, name, state } = generation
        const definition = records.definitionOf(tx, id)
        if (state === "dropping" || definition === undefined) return []
        const label = `index ${JSON.stringify(name)} of map ${JSON.stringify(base.name)}`
        const { schema: key } = restoreSchema(definition.key, "bounded")
        const indexKey = new KeyOf<unknown>(key, label)
        const prefix = cellPrefix(base.meta, "by", generation)
        const notes = tx.range({ ...rangeWithin(cellPrefix(base.meta, "todo", generation)), limit: 1 })
        const page: Index["page"] = (options) =>
          base.operation("index", (inner) => {
            const { cells, pageOf } = planPage({ label, prefix }, rangeOf(prefix, indexKey, options), options.cursor)
            const found = pageOf(inner.range(cells))
            const entries = found.entries.map(({ key: cell }) => {
              const { next } = decodePart(cell, prefix.length)
              return [indexKey.decode(cell.slice(0, next), prefix.length), entryKey.decode(cell, next)] as const
            })
            return { ...found, entries }
          })
        return [{ name, isUnique, key, isBehind: state !== "ready" || notes.length > 0, page }]
      })
  )
}

/**
 * Returns whether only a migration can bring an entry to the Schema of the handle. Writing it under that Schema would
 * skip the migration, even if the value fits: a price in euros would count as one in cents.
 */
export const needsMigration = (map: object, key: unknown): Effect.Effect<boolean, StoreError, Store> => {
  const { base, entryKey } = partsOf(map)
  return base.operation("needsMigration", (tx) => {
    const stored = tx.get(entryKey.encode(base.items, key))
    if (stored === undefined) return false
    const { history, records } = Records.readStored(tx, base.name)
    const text = records.find(({ number }) => number === schemaNumberOf(stored.bytes))?.text
    if (text === base.registration.text) return false
    const shape = text && (JSON.parse(text) as Records.Description).value
    if (!shape || !fits(shape, base.registration.description.value!)) return true
    return history.migrations.some(({ from }) => fits(shape, from))
  })
}
