/**
 * Writes and checks the marker that says whose store this is. With a wrong address, a tenant would see no data, or
 * that of another tenant. So it is refused.
 */
import * as Effect from "effect/Effect"
import { hasData } from "../admin/backup/Restorer.ts"
import { invalidInput } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import { restoreMarker, tenantMarker } from "../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../core/values/JsonValue.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import type { TxView } from "../stm/kernel/TxView.ts"
import * as Operation from "../stm/run/Operation.ts"
import { partitionChecks, refuseDuringRestore } from "../stm/store/restoreMarker.ts"
import { Store } from "../stm/store/Store.ts"
import type { Identity } from "./Directory.ts"

const run = <A>(store: StoreShape, step: (tx: TxView) => A): Effect.Effect<A, StoreError> =>
  Effect.provideService(Operation.make(Store, "tenant", step), Store, store)

const storedMarker = (tx: TxView): Identity | undefined => {
  const value = tx.get(tenantMarker)
  // Only this module writes the cell.
  return value && (jsonOf(value) as Identity)
}

const markerIn = (tx: TxView): Identity | undefined => {
  tx.prefetch([restoreMarker, tenantMarker], [])
  refuseDuringRestore(tx)
  return storedMarker(tx)
}

const refusal = ({ name }: Identity, problem: string): StoreError =>
  invalidInput(
    `The store for the tenant ${JSON.stringify(name)} ${problem}. Its data was not used. Check its address. ` +
      "If the store is meant for this tenant, call `adopt`"
  )

const check = (tenant: Identity, marker: Identity | undefined): void => {
  if (marker === undefined) throw refusal(tenant, "has no tenant's marker")
  if (marker.name !== tenant.name) throw refusal(tenant, `belongs to the tenant ${JSON.stringify(marker.name)}`)
  if (marker.token !== tenant.token) throw refusal(tenant, "belongs to a tenant of that name in another directory")
}

/** Fails unless the store is the tenant's, now and in each later epoch. Costs one read. */
export const guard = (store: StoreShape, tenant: Identity): Effect.Effect<void, StoreError> =>
  Effect.map(
    run(store, (tx) => {
      check(tenant, markerIn(tx))
      return tx.epoch
    }),
    (epoch) =>
      void partitionChecks.set(store.engine, (tx) => void (tx.epoch > epoch && check(tenant, storedMarker(tx))))
  )

/** Marks an empty store, unless it is the tenant's already. */
export const markEmpty = (store: StoreShape, tenant: Identity): Effect.Effect<void, StoreError> =>
  run(store, (tx) => {
    const marker = markerIn(tx)
    if (marker !== undefined) return check(tenant, marker)
    if (hasData(tx)) throw refusal(tenant, "has data already")
    tx.set(tenantMarker, jsonValue(tenant))
  })

/** Marks a store, whatever it has. */
export const takeOver = (store: StoreShape, tenant: Identity): Effect.Effect<void, StoreError> =>
  run(store, (tx) => {
    markerIn(tx)
    tx.set(tenantMarker, jsonValue(tenant))
  })
