/** Each tenant has its own series of metrics, for as long as it is open. */
import { Effect, Exit, Layer, Metric, Schema, Scope } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DJobs, Tenants } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"
import { classOn, Shared } from "../support/tenantSuite.ts"

const mails = DJobs.make("mails", { value: Schema.Int })
const backend = (_tenant: unknown) => MemoryBackend.layer()

const report = (count: number) =>
  Effect.andThen(Effect.replicateEffect(mails.add(0), count), DJobs.reportMetrics(mails))

/** The labels and the value of each gauge of waiting jobs. */
const waiting = Effect.map(Metric.snapshot, (all) =>
  all.flatMap(({ attributes: { queue: _, state, ...labels } = {}, state: gauge }) =>
    state === "waiting" && "value" in gauge ? [`${Object.values(labels).join(" ")}: ${gauge.value}`] : []
  )
)

const run = <E>(test: Effect.Effect<void, E, Scope.Scope>) =>
  new Sim().run(Effect.provideService(Effect.scoped(test), Metric.MetricRegistry, new Map()))

it("each tenant of each class has a metric series until it closes, even if its name is an object", () => {
  const options = { backend, idleTimeToLive: "1 minute" } as const
  class Shops extends Tenants.Service<Shops>()("Shops", { ...options, layer: Layer.effectDiscard(report(1)) }) {}
  class Teams extends Tenants.Service<Teams>()("Teams", options) {}
  return Effect.gen(function* () {
    for (const name of ["a", { id: 1 }, { id: 2 }]) yield* Effect.provide(Effect.void, Shops.get(name))
    yield* Effect.sleep("40 seconds")
    yield* Effect.provideService(Effect.provide(report(2), Teams.get("a")), Metric.CurrentMetricAttributes, {
      zone: "eu"
    })
    expect(yield* waiting).toEqual(["Shops a: 1", 'Shops {"id":1}: 1', 'Shops {"id":2}: 1', "eu Teams a: 2"])
    yield* Effect.sleep("40 seconds")
    expect(yield* waiting).toEqual(["eu Teams a: 2"])
    yield* Effect.sleep("40 seconds")
    expect(yield* Metric.snapshot).toEqual([])
  }).pipe(Effect.provide([Shops.layer, Teams.layer]), run)
})

it("a tenant's series survives if the tenant is reopened before its old instance closes", () => {
  class Shops extends Tenants.Service<Shops>()("Shops", { backend, layer: Layer.effectDiscard(report(1)) }) {}
  return Effect.gen(function* () {
    const first = yield* Scope.make()
    yield* Layer.buildWithScope(Shops.get("a"), first)
    yield* Shops.invalidate("a")
    yield* Layer.build(Shops.get("a"))
    yield* Scope.close(first, Exit.void)
    expect(yield* waiting).toEqual(["Shops a: 1"])
  }).pipe(Effect.provide(Shops.layer), run)
})

it("closing a tenant that `store(name)` has opened removes only its own series", () => {
  const Orgs = classOn(MemoryBackend.byName())
  return Effect.gen(function* () {
    yield* Effect.forEach(["a", "b"], Orgs.create)
    yield* Effect.provide(report(1), yield* Layer.build(Orgs.store("a")))
    yield* Effect.provide(report(2), Orgs.store("b"))
    expect(yield* waiting).toEqual(["Tenants a: 1"])
  }).pipe(Effect.provide(Shared.layerMemory), run)
})
