/** Tests that tenants share Effect's persistent services only on purpose. */
import { assert, it } from "@effect/vitest"
import { Cause, Effect, Exit, Layer, Logger, Schema } from "effect"
import { KeyValueStore, Persistable, PersistedCache, PersistedQueue, Persistence } from "effect/persistence"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as WeftKeyValueStore from "../../src/effect/WeftKeyValueStore.ts"
import * as WeftPersistedQueue from "../../src/effect/WeftPersistedQueue.ts"
import * as WeftPersistence from "../../src/effect/WeftPersistence.ts"
import * as Partitions from "../../src/partitions/Partitions.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tenants from "../../src/tenants/Tenants.ts"
import { Sim } from "../../testing/Sim.ts"

type AnyLayer = Layer.Layer<any, any, any>
type Run = Effect.Effect<unknown, unknown, any>

class Owner extends Persistable.Class()("Owner", { primaryKey: () => "owner", success: Schema.String }) {}

/** Each function stores a name, and returns the first name that the service has. */
const services: Record<string, readonly [(options: { shared?: boolean }) => AnyLayer, (name: string) => Run]> = {
  KeyValueStore: [
    WeftKeyValueStore.layer,
    Effect.fnUntraced(function* (name) {
      const store = yield* KeyValueStore.KeyValueStore
      if (!(yield* store.has("owner"))) yield* store.set("owner", name)
      return yield* store.get("owner")
    })
  ],
  Persistence: [
    (options) => Layer.provide(Persistence.layer, WeftPersistence.layerBacking(options)),
    (name) =>
      PersistedCache.make((_: Owner) => Effect.succeed(name), { storeId: "owners", timeToLive: () => "1 day" }).pipe(
        Effect.flatMap((cache) => cache.get(new Owner())),
        Effect.scoped
      )
  ],
  PersistedQueue: [
    (options) => Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore(options)),
    Effect.fnUntraced(function* (name) {
      const queue = yield* PersistedQueue.make({ name: "owners", schema: Schema.String })
      yield* Effect.all([queue.offer(name), queue.offer(name)])
      return yield* queue.take(Effect.succeed)
    })
  ]
}

const backend = () => Layer.sync(Backend, () => MemoryBackend.make())

const tenants = (layer?: AnyLayer) => {
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { backend, layer }) {}
  return { layer: Orgs.layer, get: Orgs.get }
}

const partitions = () => {
  class Shop extends Partitions.Service<Shop>()("Shop", { count: 2, backend }) {}
  return { layer: Shop.layer, get: Shop.at }
}

for (const [service, [layerOf, claim]] of Object.entries(services)) {
  const outcomes = ({ get, layer }: { get: (index: number) => AnyLayer; layer: AnyLayer }, options = {}) =>
    Effect.forEach(["Ada", "Bob"], (name, i) => Effect.exit(Effect.provide(claim(name), get(i)))).pipe(
      Effect.map((exits) => exits.map((it) => (Exit.isSuccess(it) ? it.value : String(Cause.squash(it.cause))))),
      Effect.provide([Logger.layer([]), layer, Layer.provide(layerOf(options), Store.layerMemory)]),
      (self) => new Sim().run(self as Effect.Effect<Array<unknown>>)
    )

  it(`a ${service} outside the tenants refuses them`, async () => {
    for (const outcome of await outcomes(tenants()))
      assert.match(String(outcome), /tenant "\d" of "Orgs" uses .* on another store.*shared: true/)
  })

  it(`a ${service} serves its own tenant, all tenants on purpose, and partitions`, async () => {
    assert.deepStrictEqual(await outcomes(tenants(layerOf({}))), ["Ada", "Bob"])
    assert.deepStrictEqual(await outcomes(tenants(), { shared: true }), ["Ada", "Ada"])
    assert.deepStrictEqual(await outcomes(partitions()), ["Ada", "Ada"])
  })
}
