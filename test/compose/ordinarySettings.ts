/** Programs whose callers have settings that the store's Layer lacks, for `schemaContext.test.ts`. */
import { NodeHttpServer } from "@effect/platform-node"
import {
  Clock,
  Config,
  ConfigProvider,
  Context,
  DateTime,
  Deferred,
  Effect,
  Layer,
  Logger,
  Metric,
  Option,
  Random,
  References,
  Schema,
  SchemaGetter,
  Stream,
  Tracer
} from "effect"
import { HttpClient, HttpRouter, HttpServerResponse } from "effect/http"
import { TestClock } from "effect/testing"
import { Activity, Workflow } from "effect/workflow"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { DDoc, DJobs, DMap, DSet, Store, Tenants } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Client, Collections, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import { portOf } from "../../packages/server/test/support/endUsers.ts"

/** The programs differ in all their types, which are not what they test. */
export type Work = Effect.Effect<any, any, any>
type Text = Schema.Codec<string, string>

const RequestId = Context.Reference<string>("app/RequestId", { defaultValue: () => "none" })
const Suffix = Context.Reference<string>("app/Suffix", { defaultValue: () => "" })
const providerOf = (values: {}) => ConfigProvider.fromUnknown(values)
const withConfig = (values: {}) => Effect.provideService(ConfigProvider.ConfigProvider, providerOf(values))
const currency = Effect.orDie(Config.withDefault(Config.String("CURRENCY"), "EUR"))
const through = (step: (text: string) => Effect.Effect<string>) =>
  Schema.String.pipe(
    Schema.decode({ decode: SchemaGetter.transformEffect(step), encode: SchemaGetter.transformEffect(step) })
  )
const Plain = through((text) => Effect.sync(() => text))
const Configured = through((text) => Effect.as(currency, text))
let names = 0
const mapOf = (field: Text) =>
  DMap.indexed(`map ${++names}`, {
    key: Schema.Int,
    value: Schema.Struct({ city: Schema.String, field }),
    indexes: { city: { fields: ["city"] } }
  })
const expect = (isRight: boolean, what: unknown) =>
  isRight ? Effect.void : Effect.fail(`wrong result: ${JSON.stringify(what)}`)
/** Uses a Schema as an indexed value and as a key. */
const exercise = Effect.fnUntraced(function* (schema: Text) {
  const [map, set] = [mapOf(schema), DSet.make(`set ${++names}`, { value: schema })]
  yield* Effect.andThen(map.set(1, { city: "Bonn", field: "a" }), set.add("a"))
  const found = [Option.getOrThrow(yield* map.get(1)).field, ...(yield* set.values()), yield* map.by.city.count()]
  yield* expect(found.join() === "a,a,1", found)
})
const store = () => Store.layer(Layer.succeed(Backend, FarStore.remote(InprocBackend.make())))
const on = (work: Work, layer: Layer.Layer<never> = store()): Work => Effect.provide(Effect.scoped(work), layer)
const all = (work: Work, values: {}): Work => withConfig(values)(on(work))
const Price = Schema.Struct({
  cents: Schema.Int,
  currency: Schema.String.pipe(Schema.withDecodingDefaultKey(currency))
})
/** Stores a value under a Schema without the field, and then reads it with the field's default. */
const older = (read: <A, E, R>(work: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>) =>
  Effect.gen(function* () {
    const options = { key: Schema.Int, indexes: { cents: { fields: ["cents"] } } } as const
    yield* DMap.indexed("prices", { ...options, value: Schema.Struct({ cents: Schema.Int }) }).set(1, { cents: 5 })
    const price = Option.getOrThrow(yield* read(DMap.indexed("prices", { ...options, value: Price }).get(1)))
    return price.currency
  })
const served = (api: {}, work: (remote: any) => Work, around = (work: Work) => work) =>
  Effect.gen(function* () {
    const context = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
    return yield* Effect.provide(
      around(work(Collections.remote(api))),
      Client.layer(api, `weft://127.0.0.1:${portOf(context)}`)
    )
  })
const inFunction = (work: Work) =>
  served({ f: ServerFunction.make("f", { run: () => Effect.orDie(Effect.asVoid(work)) }) }, (remote) => remote.f())
const inJob = (work: Work) =>
  Effect.gen(function* () {
    const jobs = DJobs.make("jobs", { value: Configured, result: Configured })
    yield* Effect.forkScoped(jobs.worker((text: string) => Effect.as(work, text)))
    yield* expect((yield* jobs.awaitResult(yield* jobs.add("a", { keepResult: "1 minute" }))) === "a", "the result")
  })
const inWorkflow = (work: Work) => {
  const Flow = Workflow.make("Flow", {
    payload: { id: Configured },
    idempotencyKey: ({ id }) => id,
    success: Configured
  })
  const step = Activity.make({ name: "step", success: Configured, execute: Effect.as(Effect.orDie(work), "a") })
  return Effect.provide(
    Flow.execute({ id: "a" }),
    Layer.provideMerge(
      Flow.toLayer(() => step),
      WeftWorkflow.layer()
    )
  )
}
class Shared extends Store.named<Shared>()("shared") {}
const inTenant = (work: Work, layer: Layer.Layer<never>, ofBackend: Layer.Layer<never> = Layer.empty) => {
  const own = Layer.succeed(Backend, InprocBackend.make())
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    directory: Shared,
    backend: () => Layer.merge(own, ofBackend),
    layer: () => layer
  }) {}
  return on(
    Effect.andThen(Orgs.create("x"), Effect.provide(work, Orgs.get("x"))),
    Layer.provideMerge(Orgs.layer, Shared.layer(InprocBackend.layer()))
  )
}
const inRequest = (work: Work) =>
  Effect.gen(function* () {
    const ended = yield* Deferred.make<unknown, unknown>()
    const handler = Effect.as(
      Deferred.into(Effect.provideService(work, RequestId, "7"), ended),
      HttpServerResponse.empty()
    )
    const server = HttpRouter.serve(HttpRouter.add("GET", "/", handler), { disableListenLog: true })
    yield* Effect.provide(HttpClient.get("/"), Layer.provideMerge(server, NodeHttpServer.layerTest))
    yield* Deferred.await(ended)
  })
const port = ConfigProvider.layer(providerOf({ PORT: "80" }))
const requestLogger = Logger.layer([Logger.make(({ fiber }) => void fiber.getRef(RequestId))])
const suffixed = (step = (work: Effect.Effect<string>) => work) =>
  Schema.String.pipe(
    Schema.decode({
      decode: SchemaGetter.passthrough(),
      encode: SchemaGetter.transformEffect((text) =>
        step(Suffix.useSync((end) => (text.endsWith(end) ? text : text + end)))
      )
    })
  )
const getsSuffix = (schema: Text = suffixed()) =>
  Effect.gen(function* () {
    const map = mapOf(schema)
    yield* map.set(1, { city: "Bonn", field: "a" })
    const { field } = Option.getOrThrow(yield* map.get(1))
    yield* expect(field === "a!", field)
  })

/** Like a cipher with a random IV, it gives another result each time. So no comparison of results can accept it. */
const salted = (step: Effect.Effect<unknown>) =>
  Schema.String.pipe(
    Schema.decode({
      decode: SchemaGetter.transform((text) => text.split(" ")[0]!),
      encode: SchemaGetter.transformEffect((text) => Effect.as(step, `${text} ${++names}`))
    })
  )
const setsSalted = (step: Effect.Effect<unknown>): Work => mapOf(salted(step)).set(1, { city: "Bonn", field: "a" })
const requestTracer = Tracer.make({
  span: (options) => new Tracer.NativeSpan(options),
  context: (primitive, fiber) => {
    fiber.getRef(RequestId)
    return primitive["~effect/Effect/evaluate"](fiber)
  }
})
const Db = Schema.Struct({ key: Schema.optionalKey(Schema.String) })
const dbKey = Effect.orDie(Config.withDefault(Config.schema(Db, "db"), {}))
const dictionary = Effect.orDie(Config.schema(Schema.Record(Schema.String, Schema.String), "keys"))
const list = Effect.orDie(Config.schema(Schema.Array(Schema.String), "keys"))
const nestedKey = Effect.flatMap(ConfigProvider.ConfigProvider, (provider) =>
  Effect.orDie(Config.withDefault(Config.String("key"), "").parse(ConfigProvider.nested(provider, "db")))
)
/** The store has the first provider, and the caller the second. */
const between = (own: {}, callers: {}, work: Work) => all(withConfig(callers)(work), own)
const asynchronous = Effect.provideService(
  ConfigProvider.ConfigProvider,
  ConfigProvider.make(() => Effect.delay(Effect.undefined, 1))
)

/** None of these may be refused. */
export const correct: Record<string, Work> = {
  "own References that no Schema reads": on(Effect.provideService(exercise(Plain), RequestId, "7")),
  "a ConfigProvider for the whole program": all(exercise(Configured), { CURRENCY: "USD" }),
  "a ConfigProvider by provideMerge": on(exercise(Configured), Layer.provideMerge(store(), port)),
  "a ConfigProvider in a test; no Schema reads Config": on(withConfig({ PORT: "80" })(exercise(Plain))),
  "spans, annotations and a log level": on(
    exercise(
      through(
        Effect.fn("step")(function* (text) {
          return yield* Effect.as(Effect.logDebug("step"), text)
        })
      )
    ).pipe(
      Effect.withSpan("request"),
      Effect.annotateLogs("user", "ada"),
      Effect.withLogSpan("span"),
      Effect.provideService(References.MinimumLogLevel, "Error")
    )
  ),
  "a Schema that updates a metric": on(
    Effect.provideService(
      exercise(through((text) => Effect.as(Metric.update(Metric.counter("steps"), 1), text))),
      Metric.CurrentMetricAttributes,
      { user: "ada" }
    )
  ),
  "a TestClock inside the store": on(
    Effect.provide(exercise(through((text) => Effect.as(Clock.currentTimeMillis, text))), TestClock.layer()),
    Store.layerMemory
  ),
  "Random.withSeed": on(Random.withSeed(exercise(through((text) => Effect.as(Random.next, text))), 1)),
  "a time zone": on(
    DateTime.withCurrentZoneNamed(
      exercise(through((text) => Effect.as(Effect.serviceOption(DateTime.CurrentTimeZone), text))),
      "Europe/Berlin"
    )
  ),
  "an HTTP request": all(inRequest(exercise(Configured)), { CURRENCY: "USD" }),
  "Config in a server function": all(inFunction(exercise(Configured)), { CURRENCY: "USD" }),
  "Config in a job": all(inJob(exercise(Configured)), { CURRENCY: "USD" }),
  "Config in a workflow": all(inWorkflow(exercise(Configured)), { CURRENCY: "USD" }),
  "Config from the environment in a function, a job and a workflow": on(
    Effect.all([inFunction(exercise(Configured)), inJob(exercise(Configured)), inWorkflow(exercise(Configured))])
  ),
  "a tenant's layer with a ConfigProvider; no Schema reads Config": inTenant(exercise(Plain), port),
  "a tenant's own setting in its backend": inTenant(
    getsSuffix(),
    Layer.succeed(Suffix, "!"),
    Layer.succeed(Suffix, "!")
  ),
  "a Schema that provides its own ConfigProvider": on(
    withConfig({ PORT: "80" })(exercise(through((text) => withConfig({})(Effect.as(currency, text)))))
  ),
  "a ConfigProvider with other keys in a test": on(withConfig({ PORT: "80" })(exercise(Configured))),
  "a ConfigProvider with other keys beside the store": on(exercise(Configured), Layer.merge(store(), port)),
  "layerAdd with other keys, for one request": on(
    inRequest(Effect.provide(exercise(Configured), ConfigProvider.layerAdd(providerOf({ FLAG: "on" }))))
  ),
  "a ConfigProvider with other keys in a tenant's layer": inTenant(exercise(Configured), port),
  "a ConfigProvider with other keys for the server": on(withConfig({ PORT: "80" })(inFunction(exercise(Configured)))),
  "a ConfigProvider with other keys for the worker": on(withConfig({ PORT: "80" })(inJob(Effect.void))),
  "a ConfigProvider with other keys for the workflows": on(
    withConfig({ PORT: "80" })(inWorkflow(exercise(Configured)))
  ),
  "a ConfigProvider with other keys, and a field's default": on(
    Effect.flatMap(older(withConfig({ PORT: "80" })), (found) => expect(found === "EUR", found))
  ),
  "a ConfigProvider with other keys, and a document's default": on(
    withConfig({ PORT: "80" })(
      Effect.gen(function* () {
        yield* DDoc.make("doc", { value: Schema.Struct({ cents: Schema.Int }), initial: { cents: 0 } }).set({
          cents: 5
        })
        const found = yield* DDoc.make("doc", { value: Price, initial: { cents: 0, currency: "CHF" } }).get
        yield* expect(found.currency === "EUR", found)
      })
    )
  ),
  "a ConfigProvider with other keys, and a live query": on(
    served(
      {
        q: ServerQuery.make("q", {
          payload: { id: Configured },
          success: Configured,
          run: ({ id }) => Effect.succeed(id)
        })
      },
      (remote) => Stream.runHead(remote.q.live({ id: "a" })),
      withConfig({ PORT: "80" })
    )
  ),
  "a key in the environment, and layerAdd with other keys": on(
    Effect.provide(
      exercise(through((text) => Effect.as(Effect.orDie(Config.String("PATH")), text))),
      ConfigProvider.layerAdd(providerOf({ FLAG: "on" }))
    )
  ),
  "an asynchronous ConfigProvider, and a key that the store has": all(asynchronous(exercise(Configured)), {
    CURRENCY: "USD"
  }),
  "two ConfigProviders with the same text": between({ CURRENCY: "USD" }, { CURRENCY: "USD" }, setsSalted(currency)),
  "a group of Config with other keys": between({ db: { key: "k" } }, { db: { host: "h" } }, setsSalted(dbKey)),
  "a group of Config with other keys, which the store lacks": between(
    {},
    { db: { host: "h" } },
    getsSuffix(
      suffixed((text) =>
        Effect.zipWith(
          text,
          Effect.orDie(
            Config.withDefault(
              Config.map(Config.schema(Db, "db"), () => "?"),
              "!"
            )
          ),
          (a, b) => a + b
        )
      )
    )
  ),
  "a Reference that the store has with another value, which applies": on(
    Effect.provideService(getsSuffix(), Suffix, "?"),
    Layer.provide(store(), Layer.succeed(Suffix, "!"))
  ),
  "Effect's own references, and a random IV": on(Random.withSeed(setsSalted(Random.next), 1)),
  "a logger that reads the request's id, and a random IV": Effect.provide(
    on(Effect.provideService(setsSalted(Effect.logInfo("step")), RequestId, "7")),
    requestLogger
  ),
  "a tracer that reads the request's id, and a random IV": Effect.withTracer(
    on(Effect.provideService(setsSalted(Effect.withSpan(Effect.void, "step")), RequestId, "7")),
    requestTracer
  ),
  "a Schema that copies its context, and gets the caller's value": on(
    Effect.provideService(
      getsSuffix(suffixed(Effect.updateContext<never, never>(Context.omit(RequestId)))),
      Suffix,
      "!"
    )
  ),
  "a Reference with the value of its default": on(Effect.provideService(exercise(suffixed()), Suffix, "")),
  "a Schema that logs, and a logger that reads the request's id": Effect.provide(
    on(
      Effect.provideService(exercise(through((text) => Effect.as(Effect.logInfo("an old form"), text))), RequestId, "7")
    ),
    requestLogger
  )
}

/** Each of these would get a default. The name of its setting comes first. */
export const mistaken: Record<string, readonly [string, Work]> = {
  "a Reference beside the store": ["app/Suffix", on(getsSuffix(), Layer.merge(store(), Layer.succeed(Suffix, "!")))],
  "a Reference in a tenant's layer": ["app/Suffix", inTenant(getsSuffix(), Layer.succeed(Suffix, "!"))],
  "a Reference that is read inside a span": [
    "app/Suffix",
    on(Effect.provideService(getsSuffix(suffixed(Effect.withSpan("step"))), Suffix, "!"))
  ],
  "a Reference that is read after provideContext": [
    "app/Suffix",
    on(
      Effect.provideService(
        getsSuffix(
          suffixed(
            Effect.provideContext(Context.make(RequestId, "1").pipe(Context.add(References.MinimumLogLevel, "Warn")))
          )
        ),
        Suffix,
        "!"
      )
    )
  ],
  "Config beside the store": [
    "CURRENCY",
    on(Effect.flatMap(older(withConfig({ CURRENCY: "USD" })), (found) => expect(found === "USD", found)))
  ],
  "Config in a tenant's layer, and another ConfigProvider for the program": [
    "CURRENCY",
    withConfig({ PORT: "80" })(
      inTenant(
        Effect.flatMap(
          older((work) => work),
          (found) => expect(found === "USD", found)
        ),
        ConfigProvider.layer(providerOf({ CURRENCY: "USD" }))
      )
    )
  ],
  "a Reference that is read after many others": [
    "app/Suffix",
    on(
      Effect.provideService(
        getsSuffix(suffixed((work) => Effect.andThen(Effect.replicateEffect(RequestId, 100), work))),
        Suffix,
        "!"
      ),
      Layer.provide(store(), Layer.succeed(RequestId, "7"))
    )
  ],
  "a Reference, and a random IV": ["app/Suffix", on(Effect.provideService(setsSalted(Suffix), Suffix, "!"))],
  "Config with another text": ["CURRENCY", between({ CURRENCY: "EUR" }, { CURRENCY: "USD" }, exercise(Configured))],
  "Config in a group that the store lacks": ["db.key", between({}, { db: { key: "k" } }, setsSalted(dbKey))],
  "Config through a nested provider": ["key", between({}, { db: { key: "k" } }, setsSalted(nestedKey))],
  "a further entry of a record in Config": [
    "keys.b",
    between({ keys: { a: "1" } }, { keys: { b: "2" } }, setsSalted(dictionary))
  ],
  "a longer array in Config": ["keys.1", between({ keys: ["1"] }, { keys: ["1", "2"] }, setsSalted(list))],
  "an asynchronous ConfigProvider, which may have a key that the store lacks": [
    "CURRENCY",
    on(asynchronous(exercise(Configured)))
  ]
}
