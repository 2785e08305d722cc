/** The monitoring endpoints of a server (health, readiness, metrics, traces), over real sockets. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { HttpServer } from "effect/http/HttpServer"
import { expect, it } from "vitest"
import { DJobs, DPriorityQueue, DQueue, DRef, Migrations, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { storeError, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreError from "@weft/domain/StoreError"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { makeCluster } from "@weft/backends/test/raftCluster"
import * as FarStore from "@weft/domain/test/FarStore"
import { until } from "@weft/domain/test/until"
import { jobGauges } from "../../src/admin/jobGauges.ts"
import { Remote } from "../../src/client/Remote.ts"
import * as Monitoring from "../../src/Monitoring.ts"
import { metricsWithoutKeys } from "../../src/monitoring/withoutKeys.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { attack, prng, random } from "../support/hostile.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

/** Serves the monitoring endpoints for a store. `get` fetches one of them. */
const monitor = (backend: Layer.Layer<Backend>, options?: Monitoring.Options) =>
  Effect.map(Layer.build(Monitoring.layer({ port: 0, ...options }).pipe(Layer.provide(backend))), (context) => {
    const { address } = Context.get(context, HttpServer)
    const port = "port" in address ? address.port : 0
    const get = (path: string) =>
      Effect.promise(async () => {
        const response = await fetch(`http://127.0.0.1:${port}${path}`)
        return { status: response.status, text: await response.text() }
      })
    return { get, port }
  })

it("reports the health, the metrics and the spans of a server", () =>
  run(
    Effect.gen(function* () {
      const store = MemoryBackend.layer()
      const backend = Layer.succeedContext(yield* Layer.build(store))
      const { get } = yield* monitor(backend)
      const port = yield* serve({ traces: true }, backend)
      const motto = DRef.make("motto", { value: Schema.String, initial: "" })
      yield* Effect.provide(motto.set("hello"), Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })))

      const health = yield* get("/healthz")
      expect(health.status).toBe(200)
      expect(JSON.parse(health.text)).toMatchObject({ status: "ok", problems: [], store: { durability: "memory" } })
      expect(yield* get("/readyz")).toMatchObject({ status: 200, text: '{"ready":true}' })
      const metrics = yield* get("/metrics")
      for (const name of ["weft_server_requests_total", "weft_server_commit_millis", "weft_server_connections"]) {
        expect(metrics.text).toContain(`# TYPE ${name} `)
      }
      const spans = JSON.parse((yield* get("/traces")).text)
      expect(JSON.stringify(spans)).toContain("Store.commit")
      expect((yield* get("/etc/passwd")).status).toBe(404)
    }).pipe(Effect.provide(Monitoring.layerTraces))
  ))

it("counts a due job as waiting, although no worker runs", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
      const mails = DJobs.make("mails", { value: Schema.Int })
      const untilDue = Tx.transact(Effect.flatMap(mails.counts, ({ waiting }) => Tx.check(waiting > 0)))
      yield* Effect.provide(Effect.andThen(mails.add(1, { delay: 1 }), untilDue), Store.layer(backend))
      const { text } = yield* (yield* monitor(backend)).get("/metrics")
      expect(text).toContain('weft_jobs{queue="mails",state="waiting"} 1')
      expect(text).toContain('weft_jobs{queue="mails",state="delayed"} 0')
      // Commands and the dashboard show their counts beside the lists, which still have the job as delayed.
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, backend)}` })
      const printed = (...args: Array<string>) =>
        Effect.promise(async () => (await weft("job", ...args, "--json")).printed)
      expect(JSON.parse(yield* printed("queues"))).toMatchObject({ waiting: 0, delayed: 1 })
      expect(yield* printed("list", "mails")).toContain('{"state":"delayed","jobs":1}')
    })
  ))

it("shows the depth and the age of every job queue of its store, although no worker runs", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
      const mails = DJobs.make("mails", { value: Schema.Int, retry: Schedule.recurs(0) })
      const fill = Effect.gen(function* () {
        yield* Effect.forEach([1, 2, 3], mails.add)
        yield* Effect.replicateEffect(Effect.flip(mails.process(() => Effect.fail("no"))), 2)
      })
      yield* Effect.provide(fill, Store.layer(backend))
      const { text } = yield* (yield* monitor(backend)).get("/metrics")
      expect(text).toContain('weft_jobs{queue="mails",state="dead"} 2')
      expect(text).toContain('weft_jobs{queue="mails",state="waiting"} 1')
      expect(text).toContain('weft_job_oldest_age_millis{queue="mails"} ')
      expect(text).toContain("weft_jobs_measured 1")
      expect(text.match(/^weft_problems.*/gm)).toEqual([
        'weft_problems{kind="failing",subject="job",level="error",collection="mails"} 1',
        "weft_problems_measured 1"
      ])
    })
  ))

it("shows the depth of every queue, with its delayed and leased items", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const value = Schema.Int
      const [plain, empty] = [DQueue.make("plain", { value, capacity: 9 }), DQueue.make("empty", { value })]
      const urgent = DPriorityQueue.make("urgent", { value, first: "highest" })
      const fill = Effect.all([plain.offerAll([1, 2]), plain.offer(3, { delay: "1 hour" }), urgent.offer(1)])
      const { get } = yield* monitor(backend)
      const { text } = yield* Effect.all([fill, empty.offer(1), empty.take]).pipe(
        Effect.andThen(plain.process(() => get("/metrics"))),
        Effect.provide(Store.layer(backend))
      )
      expect(text.match(/^weft_queue_items.*/gm)!.toSorted()).toEqual([
        'weft_queue_items{queue="empty"} 0',
        'weft_queue_items{queue="plain"} 3',
        'weft_queue_items{queue="urgent"} 1'
      ])
    })
  ))

class Tasks extends Store.named<Tasks>()("tasks") {}
class Payroll extends Store.named<Payroll>()("payroll") {}

it("measures its named stores, although one is down", () =>
  run(
    Effect.gen(function* () {
      const [tasks, payroll] = [MemoryBackend.make(), MemoryBackend.make()]
      const value = Schema.Int
      const mails = DJobs.make("mails", { value, retry: Schedule.recurs(0) })
      const items = DQueue.make("items", { value })
      const fill = Effect.all([mails.add(1), Effect.flip(mails.process(() => Effect.fail("no"))), items.offer(1)])
      yield* Effect.provide(fill, Store.layer(Layer.succeed(Backend, tasks)))
      const down = { ...FarStore.uncached(payroll), read: () => Effect.fail(unavailable("Gone")) }
      const stores = Layer.mergeAll(
        MemoryBackend.layer(),
        Payroll.layer(Layer.succeed(Backend, down), { reportInterval: 0 }),
        Tasks.layer(Layer.succeed(Backend, tasks), { reportInterval: 0 }),
        Layer.succeed(Context.Service<never, object>(Remote.key), {})
      )
      const { text } = yield* Effect.scoped(Effect.flatMap(monitor(stores), ({ get }) => get("/metrics")))
      expect(text).toContain('weft_jobs{store="tasks",queue="mails",state="dead"} 1')
      expect(text).toContain('weft_queue_items{store="tasks",queue="items"} 1')
      expect(text).toContain(
        'weft_problems{store="tasks",kind="failing",subject="job",level="error",collection="mails"} 1'
      )
      for (const name of ["weft_jobs_measured", "weft_problems_measured"])
        expect(
          text
            .split("\n")
            .filter((line) => line.startsWith(name))
            .toSorted()
        ).toEqual([`${name} 1`, `${name}{store="payroll"} 0`, `${name}{store="tasks"} 1`])
      expect(text).not.toMatch(/_total\{store=/)
    })
  ))

it("a server is degraded while its store refuses commits, although reads work", () =>
  run(
    Effect.gen(function* () {
      const store = Context.get(yield* Layer.build(MemoryBackend.layer()), Backend)
      let isFull = true
      const refused = Effect.fail(storeError(new StoreError.Unavailable({ message: "the disk is full" })))
      const commit: typeof store.commit = (batch) => (isFull ? refused : store.commit(batch))
      const backend = Layer.succeed(Backend, { ...store, commit })
      const { get } = yield* monitor(backend)
      const port = yield* serve({}, backend)
      const motto = DRef.make("motto", { value: Schema.String, initial: "" })
      yield* Effect.gen(function* () {
        yield* Effect.flip(motto.set("hello"))
        expect(yield* get("/healthz")).toMatchObject({ status: 503, text: expect.stringContaining("degraded") })
        expect((yield* get("/readyz")).status).toBe(200)
        isFull = false
        yield* motto.set("hello")
        expect((yield* get("/healthz")).status).toBe(200)
      }).pipe(Effect.provide(Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` }))))
    })
  ))

it("with readyWithoutStore, a server stays ready while its store is down", () =>
  run(
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      let isDown = false
      const read: typeof store.read = (request) =>
        Effect.suspend(() => (isDown ? Effect.fail(unavailable("Gone")) : store.read(request)))
      const backend = Layer.succeed(Backend, { ...store, read })
      const [usual, kept] = [yield* monitor(backend), yield* monitor(backend, { readyWithoutStore: true })]
      isDown = true
      const responses = yield* Effect.all([usual.get("/readyz"), kept.get("/readyz"), kept.get("/healthz")])
      expect(responses.map(({ status }) => status)).toEqual([503, 200, 503])
    })
  ))

it("a cluster of three is degraded with one node down, and unavailable with two down", () =>
  run(
    Effect.gen(function* () {
      const quick = { tickInterval: 10, leaderWaitTimeout: 200 }
      const [a, b, c] = yield* makeCluster(["a", "b", "c"], () => quick)
      const { get } = yield* monitor(Layer.succeedContext(a!))
      const untilResponse = (body: string, path: string, code: number) =>
        until(
          Effect.retry(get(path), Schedule.spaced(50)),
          ({ status, text }) => text.includes(body) && status === code
        )
      yield* untilResponse('"ok"', "/healthz", 200)
      yield* Context.get(b!, RaftBackend.Replica).node.stop
      yield* untilResponse('"degraded"', "/healthz", 503)
      yield* untilResponse("true", "/readyz", 200)
      yield* Context.get(c!, RaftBackend.Replica).node.stop
      yield* untilResponse('"unavailable"', "/healthz", 503)
      yield* untilResponse("false", "/readyz", 503)
    })
  ))

it("/healthz reports that the server's node was removed from the cluster", () =>
  run(
    Effect.gen(function* () {
      const [a, b] = yield* makeCluster(["a", "b"], () => ({ tickInterval: 10, leaderWaitTimeout: 200 }))
      const { get } = yield* monitor(Layer.succeedContext(b!))
      yield* Effect.retry(Context.get(a!, RaftBackend.Replica).node.remove("b"), Schedule.spaced("50 millis"))
      const isTold = ({ text }: { readonly text: string }) => text.includes('Node \\"b\\" was removed from the cluster')
      yield* Effect.repeat(get("/healthz"), { until: isTold, schedule: Schedule.spaced("50 millis") })
    })
  ))

it("survives malformed HTTP requests", { timeout: 1_200_000 }, () =>
  run(
    Effect.gen(function* () {
      const { get, port } = yield* monitor(MemoryBackend.layer())
      const request = () => Buffer.concat([Buffer.from("GET /metrics HTTP/1.1\r\n"), random(200)])
      yield* attack(port, () => (prng.below(2) === 0 ? random(200) : request()))
      expect((yield* get("/healthz")).status).toBe(200)
    })
  )
)

it("the metrics include over 1,000 job queues, and omit a queue that was dropped", () =>
  Effect.gen(function* () {
    const mails = DJobs.make("mails", { value: Schema.Int })
    const scrape = Effect.flatMap(jobGauges(), metricsWithoutKeys)
    yield* mails.add(1)
    expect(yield* scrape).toContain('queue="mails"')
    const measured = { counts: Effect.succeed(yield* mails.counts), oldestAgeMillis: Effect.succeed(0) }
    const names = Array.from({ length: 1_001 }, (_, i) => `queue ${i}`)
    const many = Effect.forEach(names, (name) => DJobs.reportMetrics<never>({ name, ...measured }), { discard: true })
    expect((yield* metricsWithoutKeys(Effect.orDie(many))).match(/^weft_job_oldest/gm)).toHaveLength(names.length)
    // Another process drops it.
    yield* Effect.provide(Migrations.drop("mails"), Store.layer(Layer.succeed(Backend, yield* Backend))).pipe(
      Effect.provideService(Metric.MetricRegistry, new Map())
    )
    expect(yield* scrape).not.toContain("queue=")
  }).pipe(
    Effect.provide(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), MemoryBackend.layer())),
    Effect.provideService(Metric.MetricRegistry, new Map()),
    run
  ))
