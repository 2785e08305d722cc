/** The option `layer` of `Namespaces`. */
import { Context, Duration, Effect, Layer, Logger, Option, References, Schema } from "effect"
import { describe, expect, expectTypeOf, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DCounter, DJobs, Namespaces, Store, type StoreError } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

class Pool extends Context.Service<Pool, string>()("Pool") {}
class Request extends Context.Service<Request, string>()("Request") {}
class Visits extends Context.Service<Visits, { readonly add: Effect.Effect<number, StoreError> }>()("Visits") {}

const counter = DCounter.make("visits")
const visits = Layer.effect(
  Visits,
  Effect.map(Store, (store) => ({ add: Effect.provideService(counter.addAndGet(1), Store, store) }))
)
const visit = Visits.use(({ add }) => add)
const backend = (_tenant: string) => MemoryBackend.layer()

describe("the Layer of a namespace", () => {
  it.each([
    ["a constant", visits],
    ["built by another Layer", Layer.effectContext(Layer.build(visits))]
  ])("is built on each store, although the default store has it too: %s", async (_, layer) => {
    class Tenants extends Namespaces.Service<Tenants>()("Tenants", { backend, layer, idleTimeToLive: "1 hour" }) {}
    expectTypeOf(Tenants.layer).toEqualTypeOf<Layer.Layer<Tenants>>()
    expectTypeOf(Tenants.get("a")).toEqualTypeOf<Layer.Layer<Store | Visits, never, Tenants>>()
    const all = Tenants.layer.pipe(Layer.provideMerge(visits), Layer.provide(Store.layerMemory))
    const test = Effect.all([visit, ...["a", "b", "a"].map((name) => Effect.provide(visit, Tenants.get(name))), visit])
    expect(await new Sim().run(Effect.provide(test, all))).toEqual([1, 1, 1, 2, 2])
  })

  it("has its name and what is provided from outside, but nothing of the first caller", async () => {
    const seen: Array<unknown> = []
    const look = (name: string) =>
      Effect.map(Effect.all([Pool, Effect.serviceOption(Request)]), (found) => seen.push([name, ...found]))
    class Tenants extends Namespaces.Service<Tenants>()("Tenants", {
      backend,
      layer: (name) => Layer.effectDiscard(look(name))
    }) {}
    expectTypeOf(Tenants.layer).toEqualTypeOf<Layer.Layer<Tenants, never, Pool>>()
    await Effect.void.pipe(
      Effect.provide(Tenants.get("a")),
      Effect.provideContext(Context.make(Pool, "the caller's").pipe(Context.add(Request, "secret"))),
      Effect.provide(Layer.provide(Tenants.layer, Layer.succeed(Pool, "shared"))),
      Effect.runPromise
    )
    expect(seen).toEqual([["a", "shared", Option.none()]])
  })

  it("closes before its store, at once if it fails, and is built again by the next call", async () => {
    const events: Array<string> = []
    const closing = (what: string) => Effect.addFinalizer(() => Effect.sync(() => events.push(what)))
    const failsOnce = Effect.suspend(() => (events.length === 0 ? Effect.fail("broken") : Effect.void))
    class Tenants extends Namespaces.Service<Tenants>()("Tenants", {
      backend: (_tenant: string) => Layer.effect(Backend, Effect.as(closing("store"), MemoryBackend.make())),
      layer: Layer.effectDiscard(Effect.andThen(closing("layer"), failsOnce)),
      idleTimeToLive: "1 minute"
    }) {}
    const open = Effect.provide(Effect.void, Tenants.get("a"))
    const test = Effect.gen(function* () {
      expect([yield* Effect.flip(open), ...events]).toEqual(["broken", "layer", "store"])
      yield* open
      yield* Effect.sleep("59 seconds")
      expect(events).toHaveLength(2)
      yield* Effect.sleep("2 seconds")
      expect(events).toEqual(["layer", "store", "layer", "store"])
    })
    await new Sim().run(Effect.provide(test, Tenants.layer))
  })

  it("names its namespace in what its workers log, but leaves the logs of callers alone", async () => {
    const jobs = DJobs.make("jobs", { value: Schema.String })
    const layer = Layer.effectDiscard(Effect.forkScoped(jobs.worker((text) => Effect.log(text))))
    class Tenants extends Namespaces.Service<Tenants>()("Tenants", { backend, layer, idleTimeToLive: "1 hour" }) {}
    const logged: Array<unknown> = []
    const logger = Logger.make(({ fiber, message }) => {
      logged.push([message, fiber.getRef(References.CurrentLogAnnotations)["namespace"]])
    })
    const work = Effect.all([Effect.log("caller"), jobs.add("worker"), Effect.sleep("1 second")])
    const test = Effect.forEach(["a", "b"], (name) => Effect.provide(work, Tenants.get(name)))
    await new Sim().run(Effect.provide(test, Layer.provideMerge(Tenants.layer, Logger.layer([logger]))))
    expect(logged).toEqual([
      [["caller"], undefined],
      [["worker"], "a"],
      [["caller"], undefined],
      [["worker"], "b"]
    ])
  })

  it("closes at the same time as those of the others", async () => {
    const layer = Layer.effectDiscard(Effect.addFinalizer(() => Effect.sleep("10 seconds")))
    class Tenants extends Namespaces.Service<Tenants>()("Tenants", { backend, layer, idleTimeToLive: "1 hour" }) {}
    const openAll = Effect.forEach(["a", "b", "c"], (name) => Effect.provide(Effect.void, Tenants.get(name)))
    const [took] = await new Sim().run(Effect.timed(Effect.provide(openAll, Tenants.layer)))
    expect(Duration.toSeconds(took)).toBeLessThan(20)
  })
})
