/**
 * Remembers in a tenant's store which releases have passed `layerCheck`. A rarely used tenant is reopened for each
 * request. Each request would otherwise wait for a check of 2,000 entries of each collection.
 *
 * One cell has the latest digests of each collection. A digest covers what the release declares, and the other Schemas that
 * stored values may have. So the entries are checked again once another release has written under a new Schema. The
 * cell is in no backup, so they are also checked after a restore.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { murmur3 } from "../../core/keys/murmur3.ts"
import { passedChecks, restoreMarker } from "../../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import type { Collection } from "../../data/collections/base/Collection.ts"
import * as Description from "../../data/collections/base/Description.ts"
import { hashOfCode, defaultHashesOf } from "../../data/collections/map/stored/indexCode.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import { Store } from "../../stm/store/Store.ts"
import { localWork } from "../../data/leases/LocalWork.ts"
import type { Inspected } from "./mismatches.ts"
import { schemaContextOf } from "../../stm/engine/Engine.ts"
import { type SchemaContext, withCallersSettings } from "../../data/schema/synchronous.ts"

/** The maximum number of digests of one collection. Several services and releases may open a tenant alternately. */
const maxDigests = 8

type Digests = Map<string, ReadonlyArray<number>>

const digestsIn = (tx: TxView): Digests => {
  const cell = tx.get(passedChecks)
  // Only this module writes the cell.
  return new Map(cell && (jsonOf(cell) as Array<[string, ReadonlyArray<number>]>))
}

const declarationOf = ({ codec, registration }: Collection<any>, context: SchemaContext) => [
  registration.text,
  codec && defaultHashesOf(codec, context),
  registration.migrations.map((each) => [
    each.shape,
    each.isBack,
    hashOfCode([each.up]),
    defaultHashesOf(each.codec, context)
  ])
]

const digestOf = ({ collection, collections, found }: Inspected, coverage: unknown, context: SchemaContext): number => {
  const otherSchemas = found.map(({ comparison: { inUse, own } }) =>
    inUse.filter(({ number }) => number !== own?.number).map(({ shape }) => shape)
  )
  const indexes = Description.of(collection)?.indexMaintenance?.declarations
  const declarations = collections.map((each) => declarationOf(each, withCallersSettings(context)))
  return murmur3(JSON.stringify([declarations, indexes, otherSchemas, coverage]))
}

const isInTenant = ({ collections }: Inspected): boolean => collections[0]!.store.key === Store.key

const recordPassed = (passed: ReadonlyArray<Inspected>, coverage: unknown) =>
  Operation.make(Store, "layerCheck", (tx) => {
    tx.prefetch([restoreMarker, passedChecks], [])
    refuseDuringRestore(tx)
    const digests = digestsIn(tx)
    for (const each of passed) {
      const { name } = each.collection
      digests.set(
        name,
        [...new Set(digests.get(name)).add(digestOf(each, coverage, schemaContextOf(tx)))].slice(-maxDigests)
      )
    }
    tx.set(passedChecks, jsonValue([...digests]))
  })

interface PassedChecks {
  readonly has: (inspected: Inspected) => boolean
  /** If the store refuses the write, the next opening checks again. */
  readonly add: (passed: ReadonlyArray<Inspected>) => Effect.Effect<void, never, any>
}

const none: PassedChecks = { has: () => false, add: () => Effect.void }

/** Reads the cell if `Store` is an open tenant. `coverage` is JSON that says which entries the check reads. */
export const readPassedChecks = Effect.fnUntraced(function* (
  coverage: unknown
): Effect.fn.Return<PassedChecks, StoreError, any> {
  const store = yield* Effect.serviceOption(Store)
  if (store._tag === "None") return none
  const { engine } = store.value
  if (!localWork.has(engine) || engine.backend.capabilities.user !== undefined) return none
  const digests = yield* Operation.make(Store, "layerCheck", digestsIn)
  return {
    has: (each) =>
      isInTenant(each) &&
      digests.get(each.collection.name)?.includes(digestOf(each, coverage, engine.schemaContext)) === true,
    add: (passed) =>
      passed.some(isInTenant) ? Effect.ignore(recordPassed(passed.filter(isInTenant), coverage)) : Effect.void
  }
})
