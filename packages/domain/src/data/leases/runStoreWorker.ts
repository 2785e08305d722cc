/** Runs the `worker` of a queue, a tuple space or a subscription in a process that has the store. */
import * as Effect from "effect/Effect"
import { removeSeriesIfDropped } from "../../backend/metricSeries.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { HolderSession } from "../../stm/client/cutOff.ts"
import { refuseWorkerInTransaction } from "../../stm/context/onlyOutside.ts"
import { retryEachTransaction } from "../../stm/context/outageRetries.ts"
import { storeIn, type StoreShape } from "../../stm/engine/StoreKey.ts"
import { transactWith } from "../../stm/Tx.ts"
import type { Collection } from "../collections/base/Collection.ts"
import { type LocalWork, localWork } from "./LocalWork.ts"
import type { SlotLeases } from "./SlotLeases.ts"
import { type Bury, onDeadMillis } from "./WorkerPolicy.ts"
import { type ItemWorker, runItemWorker } from "./workerSlots.ts"

/**
 * In a tenant, a slot takes only while the tenant allows that. Each take keeps the tenant open until its next check, so
 * that it does not close between two items of a backlog. Nothing is prefetched.
 */
const inTenant = <H>({ end, take }: SlotLeases<H, unknown>, work: LocalWork): SlotLeases<H, unknown> => ({
  take: (restore, previous) =>
    restore(work.itemTakesAllowed.await).pipe(
      Effect.andThen(take(restore, previous)),
      Effect.tap(() => Effect.sync(() => (work.hasTaken = true)))
    ),
  end
})

/** Runs a worker's `onDead` in one transaction with `store`, if that has stored the dead letter. */
export const buryIn =
  (base: Collection<any>, store: Effect.Effect<boolean, StoreError, any>): Bury =>
  (onDead) => {
    const body = Effect.tap(store, (isStored) => (isStored ? onDead : Effect.void))
    const options = { store: base.store, label: `${base.name}.onDead`, timeout: onDeadMillis }
    return retryEachTransaction(base.store, transactWith(body, options))
  }

export const runStoreWorker = <H extends { readonly session: HolderSession }>(
  { base, label }: { readonly base: Collection<any>; readonly label: string },
  leases: SlotLeases<H, unknown>,
  handler: (held: H) => Effect.Effect<unknown, unknown, any>,
  worker: ItemWorker<H>
): Effect.Effect<never, StoreError, any> =>
  Effect.flatMap(Effect.andThen(refuseWorkerInTransaction, base.store), ({ engine }: StoreShape) => {
    const work = localWork.get(engine)
    const source = {
      ...(work === undefined ? leases : inTenant(leases, work)),
      name: base.name,
      label,
      outages: Effect.map(storeIn(base.store), (store) => store.engine.outages),
      isClosing: Effect.sync(() => engine.isClosing)
    }
    const run = work === undefined ? handler : (held: H) => work.track("item", handler(held))
    return removeSeriesIfDropped(runItemWorker(source, run, worker))
  })
