/** `Namespaces` with a directory, in memory. */
import { Effect, Layer, Stream } from "effect"
import { expect, expectTypeOf, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DCounter, Namespaces, Store, type StoreError } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

class Shared extends Store.named<Shared>()("shared") {}
const counter = DCounter.make("visits")

it("opens only the tenants that were created, and keeps their data", async () => {
  class Tenants extends Namespaces.Service<Tenants>()("Tenants", {
    directory: Shared,
    backend: MemoryBackend.byName()
  }) {}
  expectTypeOf(Tenants.layer).toEqualTypeOf<Layer.Layer<Tenants, never, Shared>>()
  expectTypeOf(Tenants.store("a")).toEqualTypeOf<Layer.Layer<Store, StoreError, Shared>>()
  const visit = (name: string) => Effect.provide(counter.addAndGet(1), Tenants.get(name))
  const test = Effect.gen(function* () {
    yield* Effect.forEach(["b", "a", "a"], Tenants.create)
    expect(yield* Effect.forEach(["a", "b", "a"], visit)).toEqual([1, 1, 2])
    expect(yield* Effect.provide(counter.get, Tenants.store("a"))).toBe(2)
    expect((yield* Effect.flip(visit("c"))).reason).toMatchObject({ code: "NoSuchTenant" })
    expect(yield* Stream.runCollect(Tenants.names)).toEqual(["a", "b"])
  })
  await new Sim().run(Effect.provide(test, Layer.provideMerge(Tenants.layer, Shared.layerMemory)))
})
