/**
 * Tests that a tenant's commit log is truncated by age: `recentMillis` defaults to a day. `ageLaws.ts` tests how stores
 * apply that limit.
 */
import { Effect, Layer } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { unlimited } from "../../src/core/commits/LogAge.ts"
import { DCounter, Store, Tenants } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

const day = 86_400_000
const visits = DCounter.make("visits")
const backendOfStore = Effect.map(Store, ({ engine }) => engine.backend)
const recentMillis = Effect.map(backendOfStore, ({ capabilities }) => capabilities.limits.recentMillis)

it("a tenant with ten visits a day has at most 300 commits in its log, on each day of a year", () => {
  class Shared extends Store.named<Shared>()("shared") {}
  class Orgs extends Tenants.Service<Orgs>()("Tenants", {
    directory: Shared,
    backend: MemoryBackend.byName()
  }) {}
  const visit = Effect.andThen(Effect.replicateEffect(visits.add(1), 6), Effect.sleep(day / 10))
  const oneDay = Effect.gen(function* () {
    yield* Effect.replicateEffect(visit, 10)
    const log = (yield* backendOfStore).sync!
    expect(log.remembers(log.version - 301)).toBe(false)
    expect(log.remembers(Math.max(log.version - 256, 0))).toBe(true)
  })
  const year = Effect.provide(Effect.replicateEffect(oneDay, 365), Orgs.store("acme"))
  return new Sim().run(Effect.provide(Effect.andThen(Orgs.create("acme"), year), Shared.layerMemory))
})

it("`logRetention` overrides the default of a day, which applies only to the tenant's own store", async () => {
  const found: Array<number> = []
  const note = Effect.map(recentMillis, (millis) => found.push(millis))
  class Orgs extends Tenants.Service<Orgs>()("Tenants", {
    backend: (name: string) => MemoryBackend.layer(name === "patient" ? { limits: { logRetention: 7 * day } } : {}),
    layer: Layer.effectDiscard(Effect.provide(note, Store.layer(MemoryBackend.layer())))
  }) {}
  const test = Effect.forEach(["acme", "patient"], (name) => Effect.provide(note, Orgs.get(name)))
  await new Sim().run(Effect.provide(test, Orgs.layer))
  expect(found).toEqual([unlimited, day, unlimited, 7 * day])
})
