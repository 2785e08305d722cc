/** The cardinality of metric labels stays bounded, and the series of a dropped collection are removed. */
import { Context, Effect, Exit, Layer, Metric, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { maxLabelNames, removeSeriesIfDropped } from "../../src/backend/metricSeries.ts"
import { SchemaMismatch } from "../../src/backend/StoreError.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { DJobs, Migrations, Partitions, Store, Tenants } from "../../src/index.ts"
import { EngineMetrics, makeStats } from "../../src/stm/client/EngineMetrics.ts"
import { RunObserver } from "../../src/work/jobs/worker/observeRun.ts"
import { Sim } from "../../testing/Sim.ts"

const run = <E>(test: Effect.Effect<void, E, Scope.Scope>) =>
  new Sim().run(Effect.provideService(Effect.scoped(test), Metric.MetricRegistry, new Map()))

/** The count or value of each series of a metric, by the given labels. */
const seriesOf = (context: Context.Context<never>, metric: string, ...labels: ReadonlyArray<string>) =>
  Object.fromEntries(
    Metric.snapshotUnsafe(context).flatMap(({ attributes = {}, id, state }) =>
      id === metric && (attributes["state"] ?? "waiting") === "waiting"
        ? [
            [
              labels.map((label) => attributes[label]).join(" "),
              "value" in state ? state.value : "count" in state && state.count
            ]
          ]
        : []
    )
  )

const series = (metric: string, ...labels: ReadonlyArray<string>) =>
  Effect.map(Effect.context<never>(), (context) => seriesOf(context, metric, ...labels))

/** The values of one label, in all series. */
const namesOf = (label: string) =>
  Effect.map(Metric.snapshot, (all) => [...new Set(all.flatMap(({ attributes }) => attributes?.[label] ?? []))])

const engine = () => {
  const context = Context.make(Metric.MetricRegistry, new Map())
  const metrics = new EngineMetrics(makeStats(), context, Effect.runFork)
  const lose = (name: string, ...keys: ReadonlyArray<string>) =>
    metrics.conflict({ keys: keys.map((key) => ({ key: encode([name, true, key]) })), ranges: [] }, false)
  return { context, lose, metrics }
}

it("with 1,000 conflicting keys, counts per collection stay exact, and a hot key keeps its series", () => {
  const { context, lose } = engine()
  for (let i = 0; i < 1_000; i++) {
    lose("carts", `cart ${i}`)
    if (i >= 500 && i % 50 === 0) lose("stock", "tea")
  }
  expect(seriesOf(context, "weft_conflicts_total", "collection")).toEqual({ carts: 1_000, stock: 10 })
  const byKey = seriesOf(context, "weft_key_conflicts_total", "key")
  expect(byKey['("stock", true, "tea")']).toBe(10)
  expect(Object.keys(byKey).length).toBeLessThanOrEqual(maxLabelNames.key)
})

it("a conflict counts once for its collection, on many keys or on a range", () => {
  const { context, lose, metrics } = engine()
  lose("stock", "tea")
  lose("carts", ...Array.from({ length: 1_000 }, (_, i) => `cart ${i}`))
  metrics.conflict({ keys: [], ranges: [{ start: encode(["stock", true]), end: "\xff" }] }, false)
  metrics.conflict({ keys: [{ key: encode([null, "lock"]) }], ranges: [] }, false)
  metrics.conflict({ keys: [], ranges: [] }, false)
  expect(seriesOf(context, "weft_conflicts_total", "collection")).toEqual({ carts: 1, stock: 2, other: 2 })
  expect(seriesOf(context, "weft_key_conflicts_total", "collection", "key")).toMatchObject({
    'stock ("stock", true, "tea")': 1,
    "stock range": 1
  })
})

it("the least recently used collection's series are evicted, but not the application's own", () => {
  const { context, lose } = engine()
  Metric.counter("own", { attributes: { collection: "cart/0" } }).updateUnsafe(1, context)
  for (let i = 0; i < 1_200; i++) {
    if (i % 100 === 0) lose("stock", "tea")
    lose(`cart/${i}`, "tea")
  }
  const byCollection = seriesOf(context, "weft_conflicts_total", "collection")
  expect(Object.keys(byCollection).length).toBeLessThanOrEqual(maxLabelNames.collection)
  expect([byCollection["stock"], byCollection["cart/0"], byCollection["cart/1199"]]).toEqual([12, undefined, 1])
  expect(seriesOf(context, "own", "collection")).toEqual({ "cart/0": 1 })
})

it.each([
  ["Dropped", { stock: 1 }],
  ["Outdated", { carts: 1, stock: 1 }]
] as const)("after the error %s of a collection, the remaining conflict series are %j", (code, left) => {
  const { context, lose } = engine()
  for (const name of ["carts", "stock"]) lose(name, "tea")
  const error = storeError(new SchemaMismatch({ message: "No", collection: "carts", code }))
  Effect.runSyncExit(removeSeriesIfDropped(Effect.fail(error), context))
  expect(seriesOf(context, "weft_conflicts_total", "collection")).toEqual(left)
})

const mails = DJobs.make("mails", { value: Schema.Int })
const job = { id: "a", name: undefined, attempts: 1, waitedMillis: 0, trace: undefined }

it.each(["runs", "gauges"])("the least recently used queue's series are evicted: %s", (kind) =>
  Effect.gen(function* () {
    const counts = Effect.succeed(yield* mails.counts)
    const use = (name: string) =>
      kind === "runs"
        ? new RunObserver(name).observe(job, Effect.void, {})
        : DJobs.reportMetrics({ name, counts, oldestAgeMillis: Effect.succeed(0) })
    for (let i = 0; i <= maxLabelNames.queue; i++) yield* Effect.andThen(use(`queue ${i}`), use("queue 0"))
    const names = yield* namesOf("queue")
    expect(names.length).toBeLessThanOrEqual(maxLabelNames.queue)
    expect(["queue 0", "queue 1"].filter((name) => names.includes(name))).toEqual(["queue 0"])
  }).pipe(Effect.provide(Store.layerMemory), run)
)

const work = Effect.all([mails.add(0), mails.process(() => Effect.void), DJobs.reportMetrics(mails)])
const backend = (_: unknown) => MemoryBackend.layer()

it("a dropped queue leaves no series, and other tenants keep theirs", () => {
  class Shops extends Tenants.Service<Shops>()("Shops", { backend, idleTimeToLive: "1 minute" }) {}
  return Effect.gen(function* () {
    for (const name of ["a", "b"]) yield* Effect.provide(work, Shops.get(name))
    yield* Effect.provide(Migrations.drop("mails"), Shops.get("a"))
    expect(yield* series("weft_jobs", "tenant")).toEqual({ b: 0 })
    expect(yield* series("weft_job_run_millis", "tenant")).toEqual({ b: 1 })
  }).pipe(Effect.provide(Shops.layer), run)
})

it("dropping a queue in one partition preserves its series in all other partitions and partition sets", () => {
  class Bank extends Partitions.Service<Bank>()("Bank", { count: 2, backend }) {}
  class Shop extends Partitions.Service<Shop>()("Shop", { count: 1, backend }) {}
  return Effect.gen(function* () {
    yield* Effect.all([Bank.all(DJobs.reportMetrics(mails)), Shop.all(DJobs.reportMetrics(mails))])
    yield* Effect.provide(Migrations.drop("mails"), Bank.at(0))
    expect(yield* series("weft_jobs", "partitions", "partition")).toEqual({ "Bank 1": 0, "Shop 0": 0 })
  }).pipe(Effect.provide([Bank.layer, Shop.layer]), run)
})

it.each(["idle", "busy"])("a queue that another process drops leaves no series in a worker that is %s", (state) =>
  Effect.gen(function* () {
    const shared = yield* Backend
    const start = Effect.suspend(() => Layer.build(Layer.fresh(Store.layer(Layer.succeed(Backend, shared)))))
    const own = yield* start
    yield* Effect.provide(Effect.andThen(work, mails.add(1)), own)
    const handler = () => Effect.sleep(state === "busy" ? "1 minute" : 0)
    const worker = yield* Effect.forkScoped(Effect.provide(mails.worker(handler), own))
    yield* Effect.sleep("30 seconds")
    expect(yield* namesOf("queue")).toEqual(["mails"])
    yield* Effect.flatMap(start, (other) => Effect.provide(Migrations.drop("mails"), other)).pipe(
      Effect.provideService(Metric.MetricRegistry, new Map())
    )
    yield* Effect.sleep("2 minutes")
    expect(worker.pollUnsafe()).toSatisfy((exit) => exit !== undefined && Exit.isFailure(exit))
    expect(yield* namesOf("queue")).toEqual([])
  }).pipe(Effect.provide(MemoryBackend.layer()), run)
)

it("an operation that finds its queue dropped removes the series", () =>
  Effect.gen(function* () {
    yield* work
    const other = Layer.fresh(Store.layer(Layer.succeed(Backend, (yield* Store).engine.backend)))
    yield* Effect.provideService(Effect.provide(Migrations.drop("mails"), other), Metric.MetricRegistry, new Map())
    yield* Effect.flip(mails.add(1))
    expect(yield* namesOf("queue")).toEqual([])
  }).pipe(Effect.provide(Store.layerMemory), run))

it("each partition has its own series: of its store, of its Layer, and of the code under `at` and `all`", () => {
  const other = DJobs.make("other", { value: Schema.Int })
  const layer = (index: number) =>
    Layer.effectDiscard(Effect.andThen(Effect.replicateEffect(other.add(0), index), DJobs.reportMetrics(other)))
  class Plain extends Partitions.Service<Plain>()("Plain", { count: 2, backend }) {}
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend, layer }) {}
  return Effect.gen(function* () {
    yield* Effect.gen(function* () {
      yield* Effect.provide(mails.add(0), Shards.at(0))
      yield* Shards.all(DJobs.reportMetrics(mails))
      yield* Effect.provide(DJobs.reportMetrics(mails), Plain.at(1))
    }).pipe(Effect.provide([Plain.layer, Shards.layer]))
    expect(yield* series("weft_jobs", "queue", "partitions", "partition")).toEqual({
      "other Shards 0": 0,
      "other Shards 1": 1,
      "mails Shards 0": 1,
      "mails Shards 1": 0,
      "mails Plain 1": 0
    })
    const commits = yield* series("weft_commits_total", "partitions", "partition")
    expect(Object.keys(commits).toSorted()).toEqual(["Plain 0", "Plain 1", "Shards 0", "Shards 1"])
  }).pipe(run)
})
