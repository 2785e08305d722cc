/** Which calls share a request and a commit, and what the others notice of one that is slow or interrupted. */
import { Array, Effect, Exit, Fiber, identity, Layer, Option, Schema, SchemaGetter, Stream, Tracer } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import { Changes, DCounter, DJobs, DMap, DQueue, DSet, Lock, Store, Tx } from "@weft/domain"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { batchTag, withBatchRpc } from "../../../src/collections/batches/batches.ts"
import { planOf } from "../../../src/collections/plan.ts"
import * as Collections from "../../../src/Collections.ts"
import { digest } from "../../../src/serve/calls/secrets.ts"
import { lastCallsOf } from "../../../src/serve/calls/storedCalls.ts"
import * as ServerFunction from "../../../src/ServerFunction.ts"
import * as ServerQuery from "../../../src/ServerQuery.ts"
import * as ServerWorkflow from "../../../src/ServerWorkflow.ts"
import { layerConnection } from "../../client/simulation/connection.ts"
import { type SimulatedApi, withApi } from "../../support/simulatedApi.ts"

const { Int } = Schema
const map = DMap.make("map", { key: Int, value: Int })
const counters = DCounter.byKey("counters", { key: Int })

/** How often each body has begun, by its `n`. */
let runs: Array<number> = []

/** `extra` is a pause in milliseconds, or else what the body does. */
const payload = { n: Int, extra: Schema.Union([Int, Schema.Literals(["fail", "down", "die", "yield"])]) }
const body = ({ extra, n }: Schema.Struct.Type<typeof payload>) =>
  Effect.suspend((): Effect.Effect<unknown, "failed" | StoreError> => {
    runs[n] = (runs[n] ?? 0) + 1
    if (extra === "fail") return Effect.fail("failed")
    if (extra === "down") return Effect.fail(unavailable("another store is down"))
    if (extra === "yield") return Effect.replicateEffect(Effect.yieldNow, 3)
    return extra === "die" ? Effect.die("died") : extra > 0 ? Effect.sleep(extra) : Effect.void
  })
const schemas = { payload, error: Schema.Literal("failed") }
const add = (given: Schema.Struct.Type<typeof payload>) =>
  Effect.andThen(counters.get(given.n), Effect.andThen(body(given), counters.add(given.n, 1)))
const ship = Workflow.make("ship", { payload: { n: Int }, idempotencyKey: ({ n }) => `${n}` })

/** A server can't tell that a client has another `decode`. */
const codedQueue = (decode: (n: number) => number) => {
  const transformation = { decode: SchemaGetter.transform(decode), encode: SchemaGetter.passthrough<number>() }
  return DQueue.make("coded", { value: Int.pipe(Schema.decodeTo(Int, transformation)) })
}

const api = {
  coded: codedQueue(identity),
  map,
  counters,
  texts: DMap.make("texts", { key: Int, value: Schema.String }),
  set: DSet.make("set", { value: Int }),
  queue: DQueue.make("queue", { value: Int }),
  jobs: DJobs.make("jobs", { value: Int }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Int]) }),
  locks: Lock.make("locks"),
  look: ServerQuery.make("look", { ...schemas, success: Int, run: (given) => Effect.as(body(given), given.n) }),
  ordered: ServerFunction.make("ordered", { ...schemas, run: add }),
  unordered: ServerFunction.make("unordered", { ...schemas, ordered: false, run: add }),
  ship: ServerWorkflow.make(ship)
}
const remote = Collections.remote(api)

type Work<A = unknown> = Effect.Effect<A, unknown, Collections.Remote>
type Setting = NonNullable<Parameters<typeof withApi>[2]> & { readonly storeMillis?: number | undefined }

/** The first four calls of a burst go alone. */
const count = 36
const all = Array.range(0, count - 1)
const together = <A>(call: (n: number) => Work<A>, ns: ReadonlyArray<number> = all) =>
  Effect.forEach(ns, call, { concurrency: "unbounded" })

const open = Effect.fnUntraced(function* (given: SimulatedApi, storeMillis: number | undefined) {
  runs = []
  const counts = { commits: 0 }
  const store = yield* given.serve("one", storeMillis, (backend) => ({
    ...backend,
    sync: storeMillis === undefined ? undefined : backend.sync,
    commit: (requests) => {
      counts.commits += requests.filter(({ writes }) => writes.length > 0).length
      return backend.commit(requests)
    }
  }))
  const client = yield* given.connect("one")
  yield* Effect.delay(client.use(remote.map.size), 100)
  /** Returns the result of some calls, their time, and their numbers of requests and commits. */
  const measure = Effect.fnUntraced(function* <A>(calls: Work<A>) {
    const [sinceMillis, sent, { commits }] = [given.sim.elapsedMillis, client.sent.length, counts]
    const result = yield* client.use(calls)
    const millis = given.sim.elapsedMillis - sinceMillis
    return { result, millis, requests: client.sent.length - sent, commits: counts.commits - commits }
  })
  return { ...given, ...client, measure, store }
})

const withClient = <A>(
  test: (given: Effect.Success<ReturnType<typeof open>>) => Effect.fn.Return<A, unknown, any>,
  { storeMillis, ...setting }: Setting = {}
) =>
  withApi(
    api,
    function* (given) {
      return yield* test(yield* open(given, storeMillis))
    },
    {
      ...setting,
      servicesOf: (backend) => Layer.provideMerge(WeftWorkflow.layer(), Store.layer(backend, setting.store))
    }
  )

const withoutBatches: Setting = { state: (heard) => heard && { ...heard, batches: "none" } }

const takes = [
  { name: "a queue", put: (h: any, n: number) => h.queue.offer(n), take: remote.queue.take },
  {
    name: "a map",
    put: (h: any, n: number) => h.map.set(n, n),
    take: Effect.map(remote.map.takeFirst(), (found) => Option.getOrThrow(found)[0])
  },
  {
    name: "the end of a set",
    put: (h: any, n: number) => h.set.add(-n),
    take: Effect.map(remote.set.takeFirst({ reverse: true }), (found) => 0 - Option.getOrThrow(found))
  },
  {
    name: "a space",
    put: (h: any, n: number) => h.space.out([n]),
    take: Effect.map(remote.space.take([any]), ([n]) => n)
  }
]

describe.each(takes)("takes from $name", ({ put, take }) => {
  it("share a request, a commit and their round trips to the store", () =>
    withClient(
      function* ({ local, measure }) {
        yield* local(Effect.forEach(Array.range(0, 2 * count), (n) => put(api, n) as Effect.Effect<void>))
        yield* measure(together(() => take))
        const { commits, millis, requests, result } = yield* measure(together(() => take))
        expect({ commits, requests, result }).toEqual({ commits: 1, requests: 1, result: all.map((n) => count + n) })
        expect(millis).toBeLessThan(8 * 50)
      },
      { storeMillis: 50 }
    ))

  it.each([
    { when: "before its group has arrived", afterMillis: 1 },
    { when: "after its group has committed", afterMillis: 150 }
  ])("give back only the item of one that is interrupted $when", ({ afterMillis }) =>
    withClient(function* ({ host, local, network, start, use }) {
      yield* local(Effect.forEach(all, (n) => put(api, n) as Effect.Effect<void>))
      network.latencies.set(host.name, 100)
      const fibers = yield* Effect.forEach(all, () => start(take))
      yield* Effect.delay(Fiber.interruptAll([fibers[7]!, fibers[20]!]), afterMillis)
      const taken = (yield* Fiber.awaitAll(fibers)).flatMap((exit) => (Exit.isSuccess(exit) ? exit.value : []))
      const left = yield* use(Effect.all([take, take]))
      expect([taken, left]).toEqual([all.filter((n) => n !== 7 && n !== 20), [7, 20]])
    })
  )
})

it("the other takes of a group keep their items if its response is lost after a requeue", () =>
  withClient(function* ({ host, local, network, start }) {
    yield* local(api.queue.offerAll(Array.range(0, 2 * count)))
    const heal = network.partition((_, to) => to === host.name)
    const fibers = yield* Effect.forEach(all, () => start(remote.queue.take))
    yield* Effect.delay(Effect.forkChild(Fiber.interrupt(fibers[7]!)), 50)
    yield* Effect.sleep(200)
    network.cut(host)
    heal()
    const taken = (yield* Fiber.awaitAll(fibers)).flatMap((exit) => (Exit.isSuccess(exit) ? exit.value : []))
    expect([taken, yield* local(api.queue.peek)]).toEqual([all.filter((n) => n !== 7), Option.some(7)])
  }))

it("a job that an earlier call of a group has let start has that event, too", () =>
  withClient(function* ({ local, use }) {
    const ids = yield* local(Effect.forEach(all, (n) => api.jobs.add(n, { group: "one at a time" })))
    const events = yield* local(Changes.listen(api.jobs.events()))
    yield* use(together((n) => remote.jobs.remove(ids[n]!)))
    const seen = yield* local(Stream.runCollect(Stream.interruptWhen(events, Effect.sleep(100))))
    expect(seen.filter(({ _tag }) => _tag === "Waiting")).toHaveLength(count - 1)
  }))

it("takes with different templates fetch together", () =>
  withClient(
    function* ({ local, measure }) {
      yield* local(Effect.forEach(Array.range(0, 2 * count), (n) => api.space.out([n])))
      yield* measure(together((n) => remote.space.takeAll([count + n])))
      const { millis, result } = yield* measure(together((n) => remote.space.takeAll([n])))
      expect([result, millis < 10 * 50]).toEqual([all.map((n) => [[n]]), true])
    },
    { storeMillis: 50 }
  ))

it("a take in a group whose result its client can't read gives back its item", () =>
  withClient(function* ({ connect, local }) {
    const picky = { coded: codedQueue((n) => (n === 9 ? JSON.parse("{") : n)) }
    const { sent, use } = yield* connect("one", {}, picky)
    yield* Effect.andThen(local(api.coded.offerAll(all)), Effect.sleep(100))
    const polled = Effect.match(Collections.remote(picky).coded.poll, {
      onSuccess: Option.getOrThrow,
      onFailure: ({ reason }) => reason._tag
    })
    expect(yield* use(together(() => polled))).toEqual(all.map((n) => (n === 9 ? "Undecodable" : n)))
    expect([yield* local(api.coded.values()), sent.includes(batchTag)]).toEqual([[9], true])
  }))

it("the takes of a group whose response never comes are undone, and take again", () =>
  withClient(function* ({ connect, local, network }) {
    const { host, start } = yield* connect("one", { timeout: 500 })
    yield* Effect.andThen(local(api.queue.offerAll(all)), Effect.sleep(100))
    const heal = network.partition((_, to) => to === host.name)
    const taking = yield* start(together(() => remote.queue.take))
    yield* Effect.delay(Effect.sync(heal), 2000)
    expect([(yield* Fiber.join(taking)).toSorted((a, b) => a - b), yield* local(api.queue.size)]).toEqual([all, 0])
  }))

it.each<[string, (n: number) => Work]>([
  ["sets with a time to live", (n) => remote.map.set(n, n, { timeToLive: "1 hour" })],
  ["sets and removals", (n) => (n % 2 ? remote.map.set(n, n) : remote.map.remove(n))],
  ["jobs", (n) => remote.jobs.add(n)],
  ["tuples", (n) => remote.space.out([n])],
  ["starts of workflows", (n) => remote.ship.start({ n })]
])("%s share a request and a commit", (_, call) =>
  withClient(function* ({ measure }) {
    yield* measure(together((n) => call(count + n)))
    expect(yield* measure(together(call))).toMatchObject({ requests: 1, commits: 1 })
  })
)

it.each<[string, (n: number) => Work, number]>([
  ["pages", (n) => remote.map.entries({ from: n, limit: 2 }), 1],
  ["point reads, of which an idle server gets the first 32 early,", (n) => remote.map.get(n), 2],
  ["queries", (n) => remote.look({ n, extra: 0 }), 1],
  ["reads of tuples that are there", () => remote.space.read([any]), 1],
  ["locks and their releases", (n) => Effect.delay(remote.locks.write(`/${n}`).withLock(Effect.void), 50), 2]
])("%s share a request", (_, call, requests) =>
  withClient(function* ({ local, measure }) {
    const calls = Effect.andThen(together(call), Effect.sleep(10))
    yield* Effect.andThen(local(api.space.out([1])), measure(calls))
    expect(yield* measure(calls)).toMatchObject({ requests })
  })
)

it.each<[string, (n: number) => Work]>([
  ["reads", (n) => remote.texts.get(n)],
  ["pages", (n) => remote.texts.entries({ from: n, limit: 1 })],
  ["writes", (n) => remote.texts.getAndSet(n, "x".repeat(5000))]
])("after long results, %s come in batches that these fit into", (_, call) =>
  withClient(function* ({ local, measure, sent }) {
    yield* local(api.texts.setMany(all.map((n) => [n, "x".repeat(5000)])))
    yield* measure(together(call, Array.range(0, 11)))
    sent.length = 0
    yield* measure(together(call))
    expect([sent.includes(batchTag), sent.filter((tag) => tag.startsWith("texts"))]).toEqual([true, []])
  })
)

it("reports count each call of a mixed group under its operation, and a lost update as a conflict", () =>
  withClient(
    function* ({ store, use }) {
      const replace = (key: number) =>
        Effect.flatMap(Collections.Remote, ({ call }) => call("map.replace", { key, value: 0, version: 1 }))
      yield* use(together((n) => [remote.map.set(n, n), remote.map.remove(n), replace(n)][Math.min(2, n % 4)]!))
      const of = (name: string) =>
        store.engine.reporter!.transaction(name).take({ process: "", atMillis: 0, monotonicMillis: 0 })
      expect(["map.set", "map.remove", "map.replace"].map(of)).toMatchObject([
        { calls: 9, conflicts: 0 },
        { calls: 9, conflicts: 0 },
        { calls: 0, conflicts: 18 }
      ])
    },
    { store: { reportInterval: "1 hour" } }
  ))

it.each([true, false])("a write or a read has the spans that it has alone, with traces %s", async (traces) => {
  const spansOf = (setting: Setting) =>
    withApi(
      api,
      function* ({ connect, serve }) {
        const spans: Array<Tracer.NativeSpan> = []
        const tracer = Tracer.make({ span: (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]! })
        yield* Effect.withTracer(serve("one"), tracer)
        const { sent, use } = yield* connect("one")
        const calls = [remote.map.set(1, 1), remote.map.remove(2), remote.map.get(3), remote.look({ n: 0, extra: 0 })]
        const parentOf = (n: number) =>
          Tracer.externalSpan({ traceId: `${n}`.padStart(32, "a"), spanId: "b".repeat(16) })
        yield* Effect.delay(
          use(together((n) => Effect.withParentSpan<unknown, unknown, any>(calls[n % 4]!, parentOf(n)))),
          100
        )
        const shown = spans.filter(({ traceId }) => traceId.startsWith("aaaa"))
        return [
          sent.includes(batchTag),
          shown.map((it) => `${it.traceId} ${it.name} ${it.kind} ${it.status._tag}`).toSorted()
        ]
      },
      { ...setting, server: { traces } }
    )
  const [, alone] = await spansOf(withoutBatches)
  expect(alone).toContain(`${"20".padStart(32, "a")} map.set internal Ended`)
  expect(await spansOf({})).toEqual([true, alone])
})

describe("a query in a batch", () => {
  it("runs once if it fails with its own error", () =>
    withClient(function* ({ measure }) {
      const { requests, result } = yield* measure(together((n) => Effect.flip(remote.look({ n, extra: "fail" }))))
      expect([new Set(result), new Set(runs), requests]).toEqual([new Set(["failed"]), new Set([1]), 5])
    }))

  it("does not fail with the outage of another one", () =>
    withClient(function* ({ use }) {
      const results = yield* use(together((n) => Effect.isSuccess(remote.look({ n, extra: n === 9 ? "down" : 0 }))))
      expect(results).toEqual(all.map((n) => n !== 9))
    }))

  it("does not wait for a slow one", () =>
    withClient(function* ({ measure, start }) {
      const first = yield* Effect.forEach(Array.range(0, 5), (n) => start(remote.look({ n, extra: 300 })))
      const { millis } = yield* measure(together((n) => remote.look({ n, extra: 0 }), all.slice(6)))
      expect([millis < 30, yield* Fiber.joinAll(first)]).toEqual([true, Array.range(0, 5)])
    }))

  it("runs once if all take a moment", () =>
    withClient(function* ({ measure }) {
      const { requests } = yield* measure(together((n) => remote.look({ n, extra: 30 })))
      expect([new Set(runs), requests]).toEqual([new Set([1]), 5])
    }))

  it("soon goes alone if all are slow, so that little work is lost, and an interruption reaches it", () =>
    withClient(function* ({ sent, start }) {
      yield* start(together((n) => remote.look({ n, extra: 10_000 })))
      yield* Effect.sleep(150)
      expect(sent.filter((tag) => tag === "look.call")).toHaveLength(count)
    }))
})

it("requests for one lock are granted in their order, and no later than alone", async () => {
  const contend = (setting: Setting) =>
    withClient(
      function* ({ measure }) {
        const order: Array<number> = []
        const lock = (n: number) => remote.locks.write("/").withLock(Effect.sync(() => order.push(n)))
        yield* measure(lock(-1))
        return { ...(yield* measure(together(lock))), order }
      },
      { ...setting, storeMillis: 1 }
    )
  const [batched, alone] = [await contend({}), await contend(withoutBatches)]
  expect(batched.order).toEqual([-1, ...all])
  expect(batched.millis).toBeLessThan(1.1 * alone.millis)
})

it("a busy server keeps its groups", () =>
  withClient(
    function* ({ measure }) {
      const calls = together((n) => remote.ordered({ n, extra: "yield" }))
      yield* measure(calls)
      expect(yield* measure(calls)).toMatchObject({ requests: 1 })
    },
    { taskMillis: 4 }
  ))

it.each([undefined, 2])("of a slow function, a group runs few bodies in vain, with a store %s ms away", (storeMillis) =>
  withClient(
    function* ({ connect, local, use }) {
      const burst = (from: number) => together((n) => remote.ordered({ n: from + n, extra: 50 }))
      yield* use(burst(0))
      // The first group on a distant store has begun all its calls, so that they fetch together.
      runs = []
      const other = yield* connect("one")
      yield* Effect.delay(other.use(burst(count)), 100)
      expect([other.sent.includes(batchTag), runs.filter((each) => each > 1).length]).toEqual([true, 1])
      expect(yield* local(counters.entries())).toEqual(Array.makeBy(2 * count, (n) => [n, 1]))
    },
    { storeMillis }
  )
)

describe("a function without order", () => {
  const timesOf = (name: "ordered" | "unordered", slow: number, setting: Setting) =>
    withClient(function* ({ local, measure, sent }) {
      const call = (n: number) => measure(remote[name]({ n, extra: n === slow ? 300 : 0 }))
      const millis = (yield* Effect.forEach(all, call, { concurrency: "unbounded" })).map((each) => each.millis)
      expect(yield* local(counters.entries())).toEqual(all.map((n) => [n, 1]))
      return { late: all.filter((n) => millis[n]! > 100), alone: sent.filter((tag) => tag.endsWith(".call")).length }
    }, setting)

  it.each([
    { where: "alone", slow: 1, alone: 4 },
    { where: "first in its group", slow: 4, alone: 5 },
    { where: "amid its group", slow: 20, alone: 5 },
    { where: "amid its group, on a distant store", slow: 20, alone: 5, storeMillis: 2 },
    { where: "last in its group", slow: count - 1, alone: 5 }
  ])("has no call wait for a slow one that is $where", async ({ alone, slow, storeMillis }) => {
    expect(await timesOf("unordered", slow, { storeMillis })).toEqual({ late: [slow], alone })
    expect((await timesOf("ordered", slow, { storeMillis })).late).toEqual(all.slice(slow))
  })

  it("sends only a call alone that dies", () =>
    withClient(function* ({ local, measure }) {
      const { requests, result } = yield* measure(
        together((n) => Effect.exit(remote.unordered({ n, extra: n === 9 ? "die" : 0 })))
      )
      expect([requests, result.findIndex(Exit.isFailure), (yield* local(counters.entries())).length]).toEqual([
        6,
        9,
        count - 1
      ])
    }))

  it("stops its group if all calls are slow", () =>
    withClient(function* ({ use }) {
      yield* use(remote.unordered({ n: count, extra: 0 }))
      yield* use(together((n) => remote.unordered({ n, extra: 300 })))
      expect(all.filter((n) => runs[n]! > 1)).toEqual([4, 5])
    }))
})

describe("a batch of a client of protocol 5", () => {
  const sendAs = Effect.fnUntraced(function* ({ network, world }: SimulatedApi, tag: string, calls: Array<object>) {
    const protocol = yield* Layer.build(layerConnection(network, world.addHost("old"), ["one"], identity))
    const client: any = yield* Effect.provide(RpcClient.make(withBatchRpc(planOf(api).group)), protocol)
    yield* Effect.sleep(100)
    const sent = client[batchTag](
      { tag, calls: calls.map((call) => JSON.stringify(call)) },
      { headers: { "weft-call": "series:1" } }
    )
    return Effect.match(sent as Effect.Effect<unknown, any>, { onSuccess: identity, onFailure: ({ _tag }) => _tag })
  })
  const additions = [1, 2].map((key) => ({ key, delta: 1 }))

  it("gets the outcome that a server of its release has stored, and does not take effect again", () =>
    withClient(function* (given) {
      const entry = lastCallsOf(Store).set(heldFor(undefined, digest("series")), '1 0 0 ["1","1"]')
      yield* given.local(Tx.transact(Effect.all([counters.add(1, 1), counters.add(2, 1), entry])))
      expect(yield* yield* sendAs(given, "counters.addAndGet", additions)).toEqual(["1", "1"])
      expect(yield* given.local(counters.entries())).toEqual([1, 2].map((key) => [key, 1]))
    }))

  it("is otherwise refused for good, in the form that such a server reads", () =>
    withClient(function* (given) {
      expect(yield* yield* sendAs(given, "counters.addAndGet", additions)).toBe("@weft/BatchRefused")
      expect(yield* given.local(counters.entries())).toEqual([])
      expect(String(yield* given.local(lastCallsOf(Store).entries()))).toMatch(/ 0 !\{"_tag":"@weft\/BatchRefused"\}$/)
    }))

  it("skips no call of a function, because that client would take it for a success", () =>
    withClient(function* (given) {
      const calls = [0, 300, 0].map((extra, n) => ({ n, extra }))
      expect(yield* yield* sendAs(given, "unordered.call", calls)).toEqual(["null"])
    }))
})
