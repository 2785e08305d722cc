/**
 * The stores that these tests run on: in memory, either called synchronously ("in process") or asynchronously like a
 * remote store ("by batches").
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "../../../../src/backend/Backend.ts"
import { Store } from "../../../../src/stm/store/Store.ts"
import * as FaultyBackend from "../../../../testing/FaultyBackend.ts"

export type Service = Backend["Service"]

export interface StoreSetup {
  readonly name: string
  /** Makes a new store, with an engine of its own, on the shared backend. */
  readonly store: (shared: Service, seed: number) => Layer.Layer<Store>
}

/** Makes a store on a backend. Each call makes another engine. */
export const storeOn = (backend: Service): Layer.Layer<Store> => Store.layer(Layer.succeed(Backend, { ...backend }))

/** Faults begin when the store is open. */
const faulty = (rates: Partial<Record<FaultyBackend.Fault, number>>) => (shared: Service, seed: number) => {
  const faults = FaultyBackend.make({ seed, rates })
  faults.heal()
  const store = Store.layer(faults.layer(Layer.succeed(Backend, { ...shared })))
  return Layer.tap(store, () => Effect.sync(() => faults.resume()))
}

export const inProcess: StoreSetup = { name: "in process", store: (shared) => storeOn(shared) }
export const byBatches: StoreSetup = { name: "by batches", store: faulty({}) }
export const delayed: StoreSetup = {
  name: "by batches with delays",
  store: faulty({ delayRequest: 0.2, delayReply: 0.2, delayChange: 0.2, reorder: 0.05 })
}
/** Only change streams have faults: changes are lost and reported as gaps, streams fail, and changes are late. */
export const brokenFeed: StoreSetup = {
  name: "by batches with a feed that breaks",
  store: faulty({ loseWakeup: 0.25, cutFeed: 0.1, delayChange: 0.2 })
}

/** Builds several stores, each from its Layer, until the scope closes. */
export const open = (layers: ReadonlyArray<Layer.Layer<Store>>) =>
  Effect.gen(function* () {
    const scope = yield* Effect.scope
    const memo = yield* Layer.makeMemoMap
    return yield* Effect.forEach(layers, (layer) => Layer.buildWithMemoMap(layer, memo, scope))
  })
