/**
 * Finds the values of a collection by their schema numbers, whatever its kind. Opening a collection asks here whether
 * any value of an old schema is left. Cells that are not user values, such as counters and index cells, have the number
 * 0. The reads are outside transactions, so they never get priority, and no writer waits for them.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Entry } from "../../../core/commits/Commit.ts"
import { type Key, type KeySpan, successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { bytesOfEntry, PageLength } from "../../../stm/store/PageLength.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import { type StoreKey, storeIn } from "../../../stm/engine/StoreKey.ts"
import type { Item } from "../../../stm/kernel/TxView.ts"
import { revisionKey } from "./revision.ts"
import { keysBelow, type RegisteredSchema } from "./SchemaCells.ts"

/** The maximum number of cells per read. */
const pageCells = 1024

/** All keys of a collection, without its schemas and its revision. */
export const keysOf = (name: string): KeySpan => ({
  start: successor(revisionKey(name)),
  end: keysBelow(encodePart(name)).end
})

/**
 * Says where the values of one Schema are stored. Most are cells of their collection. Those of a sub-schema lie within
 * other cells, such as the results of a job queue.
 */
export interface ValueLocations {
  /** The ranges that may have values. */
  readonly spans: Effect.Effect<readonly [KeySpan, ...ReadonlyArray<KeySpan>], StoreError, any>
  /** Returns the tag that names the schema of a cell's value, or 0 if the cell has no value. */
  readonly tagIn: (item: Item) => number
  readonly tagOf: (schema: RegisteredSchema) => number
}

/** The locations of values that are cells. Their tag is their schema number. */
export const cellsOf = (name: string): ValueLocations => ({
  spans: Effect.sync(() => [keysOf(name)]),
  tagIn: ({ value }) => schemaNumberOf(value.bytes),
  tagOf: ({ number }) => number
})

export interface CellPage {
  readonly entries: ReadonlyArray<Entry>
  /** Where to continue, if there may be more. */
  readonly next: Key | undefined
}

/** Returns a function that reads the page that begins at a key, for one pass up to `end`. */
export const pageReader = (store: StoreKey<any>, end: Key) => {
  const lengths = new PageLength(pageCells)
  return (start: Key): Effect.Effect<CellPage, StoreError, any> =>
    Effect.flatMap(storeIn(store), ({ engine }) =>
      inSmallSteps(lengths.next, (limit) =>
        Effect.map(engine.backend.read({ keys: [], ranges: [{ start, end, limit }] }), ({ ranges: [all] }) => {
          const entries = lengths.fit(all!, bytesOfEntry)
          return { entries, next: entries === all && all.length < limit ? undefined : successor(entries.at(-1)!.key) }
        })
      )
    )
}

/** Whether a value of a schema is stored. Reads the locations until it finds such a value. */
export const hasValueOf = Effect.fnUntraced(function* (
  store: StoreKey<any>,
  locations: ValueLocations,
  schema: RegisteredSchema
) {
  const tag = locations.tagOf(schema)
  for (const { end, start: first } of yield* locations.spans) {
    const readPage = pageReader(store, end)
    for (let start: Key | undefined = first; start !== undefined;) {
      const page: CellPage = yield* readPage(start)
      if (page.entries.some(({ cell, key }) => locations.tagIn({ key, value: cell.value }) === tag)) return true
      start = page.next
    }
  }
  return false
})
