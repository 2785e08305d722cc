/** Tells tools for operators what no handle does: the kinds of all collections, and the flow of a job. */
import type * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Flows from "../../jobs/stored/flows.ts"
import type { JobRef } from "../../jobs/types/JobTypes.ts"
import { type Description, readSchemas, schemasPrefix } from "../../schema/SchemaRecords.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import { Store } from "../../transaction/Store.ts"

/** The stored kind of each collection, by its name. Empty if it is corrupted. Reads one cell for each Schema. */
export const kinds: Effect.Effect<ReadonlyMap<string, string>, StoreError, Store> = Operation.make(
  Store,
  "inspect.kinds",
  (tx) =>
    new Map(
      readSchemas(tx, schemasPrefix).map((record) => {
        const kind = Result.try(() => String((JSON.parse(record.text) as Description).kind))
        return [record.name, Result.getOrElse(kind, () => "")]
      })
    )
)

/** The children of a job in all queues, in the order in which they were given. Reads one range of the parent's queue. */
export const childrenOf = (parent: JobRef): Effect.Effect<ReadonlyArray<Flows.StoredChild>, StoreError, Store> =>
  Operation.make(Store, "inspect.children", (tx) => Flows.list(tx, parent))
