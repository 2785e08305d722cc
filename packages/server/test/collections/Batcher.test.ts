/**
 * Tests `Batcher`, which sends concurrent calls as one RPC. A batched call must have the result, the
 * effect and the order that it would have if it were sent alone.
 */
import {
  Array,
  Context,
  Effect,
  Exit,
  Fiber,
  Layer,
  Option,
  Redacted,
  Schedule,
  Schema,
  SchemaGetter,
  SchemaTransformation,
  Scope,
  Stream
} from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { describe, expect, it } from "vitest"
import { Changes, DBytes, DCounter, DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import { any } from "@weft/tuplespace/TupleSpace"
import * as RetryPolicy from "@weft/domain/RetryPolicy"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Collections from "../../src/Collections.ts"
import { batchFields, batchTag, maxBatchLength } from "../../src/collections/batches/batches.ts"
import * as Permissions from "../../src/Permissions.ts"
import { fencesHeader } from "../../src/protocol/calls/sessionHeaders.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { type SimulatedApi, withApi } from "../support/simulatedApi.ts"

const { Int } = Schema
const Lowercase = Schema.String.pipe(
  Schema.decodeTo(Schema.String, SchemaTransformation.transform({ decode: (s) => s.toLowerCase(), encode: (s) => s }))
)
const Suffix = Context.Reference("Suffix", { defaultValue: () => "" })
const withSuffix = SchemaGetter.transformEffect((text: string) => Effect.map(Suffix, (suffix) => text + suffix))
const Suffixed = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: withSuffix, encode: withSuffix }))
const defect = 666
const api = {
  map: DMap.indexed("map", {
    key: Int,
    value: Int,
    indexes: { value: { key: Int, unique: true, of: (value) => [value === defect ? JSON.parse("{") : value] } }
  }),
  texts: DMap.make("texts", { key: Lowercase, value: Schema.String }),
  set: DSet.make("set", { value: Int }),
  counter: DCounter.make("counter"),
  counters: DCounter.byKey("counters", { key: Int }),
  ref: DRef.make("ref", { value: Int, initial: 7 }),
  doc: DDoc.make("doc", { value: Schema.Struct({ a: Int }), initial: { a: 7 } }),
  bytes: DBytes.make("bytes"),
  list: DList.make("list", { value: Int }),
  queue: DQueue.make("queue", { value: Int }),
  topic: DTopic.make("topic", { value: Int }),
  jobs: DJobs.make("jobs", { value: Int }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Int]) })
}
const others = {
  loose: DMap.make("loose", { key: Int, value: Schema.Unknown }),
  suffixed: DMap.make("suffixed", { key: Int, value: Schema.ReadonlySet(Suffixed) }),
  locks: Lock.make("locks")
}
const all = { ...api, ...others }
const remote = Collections.remote(all)
const { bytes, counter, counters, doc, jobs, list, locks, map, queue, ref, set, space, texts, topic } = remote

type Work<A = unknown> = Effect.Effect<A, unknown, Collections.Remote>

const together = <A>(calls: ReadonlyArray<Work<A>>) => Effect.all(calls, { concurrency: "unbounded" })

const outcomeOf = (call: Work): Work =>
  Effect.map(Effect.exit(call), (exit) => {
    if (Exit.isSuccess(exit)) return exit.value
    return Option.match(Exit.findErrorOption(exit), { onNone: () => "defect", onSome: (e: any) => e.reason._tag })
  })

/** The number of concurrent calls in a burst. The first four are sent unbatched. */
const count = 12
const burst = (call: (i: number) => Work) => together(Array.makeBy(count, (i) => outcomeOf(call(i))))

/**
 * The calls under test, by the tag of their operation, in the order in which they run. A key with more words after the
 * tag is a variant of that operation.
 */
const rows: Readonly<Record<string, (i: number) => Work>> = {
  "map.set": (i) => map.set(i, i),
  "map.set of values that are not unique": (i) => map.set(20 + i, 20 + (i % 9)),
  "map.set of values that the call before has freed": (i) => map.set(i, i - 1),
  "map.compareAndSet": (i) => map.compareAndSet(25 + i, "empty", 40 + i),
  "map.replace": (i) => map.modify(i, (value) => value + 100),
  "map.compareAndRemove": (i) => map.modifyAt(20 + i, () => Option.none()),
  "map.get": (i) => map.get(2 * i),
  "map.get.value": (i) => map.by.value.get(95 + i),
  "map.has": (i) => map.has(2 * i),
  "map.getVersioned": (i) =>
    Effect.map(
      map.getVersioned(2 * i),
      Option.map(({ value }) => value)
    ),
  "map.size": () => map.size,
  "map.isEmpty": () => map.isEmpty,
  "set.add": (i) => set.add(i % 10),
  "set.remove": (i) => set.remove(2 * i),
  "set.has": (i) => set.has(i),
  "set.size": () => set.size,
  "set.isEmpty": () => set.isEmpty,
  "counter.get": () => counter.get,
  "counters.add": (i) => counters.add(i, i === 9 ? Number.MAX_SAFE_INTEGER : i),
  "counters.addAndGet": (i) => counters.addAndGet(i === 3 ? 20 : 12 - i, 1),
  "counters.add that overflows at the commit": (i) => counters.add(i, 5),
  "counters.reset": (i) => counters.reset(2 * i),
  "counters.get": (i) => counters.get(i),
  "ref.get": () => ref.get,
  "ref.getVersioned": () => ref.getVersioned,
  "doc.get": () => doc.get,
  "bytes.size": () => bytes.size,
  "list.appendAll": (i) => list.appendAll([i, -i - 1]),
  "list.get": (i) => list.get(3 * i),
  "list.size": () => list.size,
  "queue.offer": (i) => queue.offer(i),
  "queue.offerIfRoom": (i) => queue.offerIfRoom(20 + i),
  "queue.peek": () => queue.peek,
  "queue.size": () => queue.size,
  "queue.isEmpty": () => queue.isEmpty,
  "queue.isFull": () => queue.isFull,
  "topic.publishAll": (i) => topic.publish(i),
  "jobs.add": (i) => Effect.asVoid(jobs.add(i)),
  "jobs.add with ids": (i) => jobs.submit(20 + i, { id: `job ${9 - (i % 10)}` }),
  "jobs.add with groups": (i) =>
    jobs.submit(30 + i, { id: `${i}`, group: i < 4 || i % 2 ? undefined : { key: "a", concurrency: 9 } }),
  "jobs.get": (i) =>
    Effect.map(
      jobs.get(`job ${i}`),
      Option.map(({ value }) => value)
    ),
  "space.out": (i) => space.out([count - i])
}

const contents = Effect.all({
  map: map.entries(),
  set: set.values(),
  counters: counters.entries(),
  list: list.values(),
  queue: queue.values(),
  topic: topic.values({ limit: 100 }),
  jobs: Effect.map(jobs.list("waiting"), (found) => found.map(({ value }) => Option.getOrThrow(value))),
  space: space.readAll([any])
})

type Client = SimulatedApi & Effect.Success<ReturnType<SimulatedApi["connect"]>>
type Setting = NonNullable<Parameters<typeof withApi>[2]> & { readonly storeMillis?: number; readonly retries?: number }

const withClient = <A>(
  test: (given: Client, store: Effect.Success<ReturnType<SimulatedApi["serve"]>>) => Effect.fn.Return<A, unknown, any>,
  setting: Setting = {}
) =>
  withApi(
    all,
    function* (given) {
      const policy = setting.retries === undefined ? Layer.empty : RetryPolicy.layer(Schedule.recurs(setting.retries))
      const store = yield* Effect.provide(given.serve("server", setting.storeMillis), policy)
      const client = yield* given.connect("server")
      yield* Effect.ignore(client.use(set.size))
      client.sent.length = 0
      return yield* test({ ...given, ...client }, store)
    },
    setting
  )

const batchesIn = (sent: ReadonlyArray<string>) => sent.filter((tag) => tag === batchTag).length

/** Runs all rows. A client pauses the batches of a collection after a refusal, so a variant has a client of its own. */
const play = (run: typeof burst, setting?: Setting) =>
  withClient(function* (first) {
    const results: Record<string, unknown> = {}
    const sent: Record<string, Array<string>> = {}
    for (const [name, call] of Object.entries(rows)) {
      const client = name.includes(" ") ? yield* first.connect("server") : first
      yield* Effect.ignore(client.use(set.size))
      client.sent.length = 0
      results[name] = yield* client.use(run(call))
      sent[name] = [...client.sent]
    }
    return { results, sent, contents: yield* first.use(outcomeOf(contents)) }
  }, setting)

const oneByOne: typeof burst = (call) => Effect.all(Array.makeBy(count, (i) => outcomeOf(call(i))))
let cachedResults: ReturnType<typeof play> | undefined
const unbatchedResults = () => (cachedResults ??= play(oneByOne))

describe("a burst of calls of one operation", () => {
  it.each<Setting>([{}, { storeMillis: 1 }])(
    "gives the same results and data in batches as in single calls, with %o",
    async (setting) => {
      const [expected, { contents, results, sent }] = [await unbatchedResults(), await play(burst, setting)]
      expect({ contents, results }).toEqual({ contents: expected.contents, results: expected.results })
      expect(contents).toMatchObject({ jobs: Array.range(0, 11).concat(Array.range(20, 41)) })
      expect(Object.values(expected.sent).flat()).not.toContain(batchTag)
      for (const [name, tags] of Object.entries(sent)) {
        expect(tags, name).toContain(batchTag)
        if (!name.includes(" ")) expect(tags.filter((tag) => tag === name).length, name).toBeLessThan(count - 4)
      }
    }
  )

  it.each([
    [{ requestWrites: 12 }, "map.set"],
    [{ requestBytes: 800 }, "jobs.add"]
  ])("succeeds if a batch exceeds %o", async (limits, name) => {
    const [expected, { contents, results, sent }] = [await unbatchedResults(), await play(burst, { limits })]
    expect({ contents, results }).toEqual({ contents: expected.contents, results: expected.results })
    expect(sent[name]!.filter((tag) => tag === name)).toHaveLength(count)
  })
})

describe("a call in a batch", () => {
  it("that dies fails no other call, and its batch still precedes later writes", () =>
    withClient(function* ({ sent, use }) {
      const sets = Array.makeBy(count, (i) => outcomeOf(map.set(i, i === 6 ? defect : i)))
      const later = [map.remove(8), map.removeRange({ from: 10 }), map.set(11, 50), map.set(7, 51)]
      const results = yield* use(together<unknown>([...sets, ...later]))
      expect(results.slice(5, 8)).toEqual([undefined, "defect", undefined])
      expect(results.slice(count, count + 2)).toEqual([Option.some(8), 2])
      expect(yield* use(map.entries({ from: 5 }))).toEqual([
        [5, 5],
        [7, 51],
        [9, 9],
        [11, 50]
      ])
      expect(sent).toContain(batchTag)
    }))

  it("treats a value that JSON can't hold as an unbatched call does", () =>
    withClient(function* ({ use }) {
      const values = [0, 1, 2, 3, -0, Number.NaN, { a: undefined }, [undefined], new Date(0), 1n, "\uD800", null]
      const play = (run: typeof burst, from: number) =>
        Effect.all([run((i) => remote.loose.set(from + i, values[i])), run((i) => remote.loose.get(from + i))])
      expect(yield* use(play(burst, 0))).toStrictEqual(yield* use(play(oneByOne, count)))
    }))

  it("is encoded and decoded in the context of its caller", () =>
    withClient(function* ({ use }) {
      const withOwnSuffix = (call: (i: number) => Work) => burst((i) => Effect.provideService(call(i), Suffix, `${i}`))
      yield* use(withOwnSuffix((i) => remote.suffixed.set(i, new Set([""]))))
      const found = yield* use(withOwnSuffix((i) => remote.suffixed.get(i)))
      expect(found).toEqual(Array.makeBy(count, (i) => Option.some(new Set([`${i}${i}`]))))
    }))

  it("gets no headers from the finalizer of the batch's first call if that call is interrupted", () =>
    withClient(function* ({ sent, start }) {
      const finalizer = RpcClient.withHeaders(Effect.sleep(1), { [fencesHeader]: "not a lock" })
      const add = (i: number) => start(Effect.onInterrupt(outcomeOf(set.add(i)), () => finalizer))
      const fibers = yield* Effect.forEach(Array.range(0, count - 1), add)
      fibers[4]!.interruptUnsafe()
      expect([yield* Fiber.joinAll(fibers.slice(5)), batchesIn(sent)]).toEqual([Array.replicate(true, count - 5), 1])
    }))

  it("is resent unbatched after a batch is refused, without using up the client's retries", () =>
    withClient(function* ({ connect }) {
      const { sent, use } = yield* connect("server", { retry: Schedule.recurs(0), timeout: 200 })
      yield* use(set.size)
      // Each of the three batches has a value that is not unique. The last two are sent again, empty.
      const sets = Array.makeBy(150, (i) => outcomeOf(map.set(i, i % 20 === 0 ? 0 : i)))
      const expected = Array.makeBy(150, (i) => (i > 0 && i % 20 === 0 ? "NotUnique" : undefined))
      expect([yield* use(together(sets)), batchesIn(sent)]).toEqual([expected, 5])
    }))

  it("fails if its client has closed, also while the other callers try again", () =>
    withClient(function* ({ connect }) {
      const scope = yield* Scope.make()
      const { start, use } = yield* Scope.provide(connect("server"), scope)
      yield* use(set.size)
      const caller = (i: number) => start(Effect.replicateEffect(outcomeOf(set.add(i % 6)), 5))
      const fibers = yield* Effect.forEach(Array.range(0, 2 * count - 1), caller)
      yield* Scope.close(scope, Exit.void)
      const outcomes = yield* Effect.timeout(Fiber.joinAll(fibers), "1 minute")
      expect(outcomes.map((each) => each.at(-1))).toEqual(Array.replicate("Closed", 2 * count))
    }))

  it("keeps its order before and after a removeRange", () =>
    withClient(function* ({ sent, use }) {
      const adds = (from: number) => Array.makeBy(count, (i) => set.add(from + i))
      yield* use(set.addMany(Array.range(100, 1200)))
      yield* use(together<unknown>([...adds(0), set.removeRange({ from: 0 }), ...adds(1190)]))
      expect([yield* use(set.values()), batchesIn(sent)]).toEqual([Array.range(1190, 1201), 2])
    }))

  it.each([
    { name: "equal keys", keyOf: (i: number) => "abcdefgabcab"[i]! },
    { name: "payloads that have the same key", keyOf: (i: number) => "abcdeEfgFhiH"[i]! }
  ])("has its own event in the change stream, despite $name", ({ keyOf }) =>
    withClient(function* ({ local, sent, use }) {
      const changes = yield* local(Changes.listen(api.texts.changes()))
      yield* use(burst((i) => texts.set(keyOf(i), `${i}`)))
      const seen = yield* local(Stream.runCollect(Stream.interruptWhen(changes, Effect.sleep(100))))
      const values = Array.groupBy(seen as Array<any>, ({ key }) => key)
      const expected = Array.groupBy(Array.range(0, count - 1), (i) => keyOf(i).toLowerCase())
      for (const [key, calls] of Object.entries(expected))
        expect(values[key]!.map(({ value }) => Number(value))).toEqual(calls)
      expect(sent).toContain(batchTag)
    })
  )

  it("is dropped if interrupted before it is sent, and waits for its outcome if interrupted later", () =>
    withClient(function* ({ host, network, start, use }) {
      network.latencies.set(host.name, 50)
      const fibers = yield* Effect.forEach(Array.range(0, count - 1), (i) => start(set.add(i)))
      fibers[6]!.interruptUnsafe()
      yield* Effect.sleep(10)
      yield* Fiber.interrupt(fibers[7]!)
      expect(fibers[8]!.pollUnsafe()).toEqual(Exit.succeed(true))
      expect(yield* use(set.values())).toEqual(Array.range(0, count - 1).filter((i) => i !== 6))
    }))

  it("takes effect once if the response is lost", () =>
    withClient(function* ({ host, local, network, sent, start }) {
      network.latencies.set(host.name, 50)
      const offers = yield* start(burst((i) => queue.offer(i)))
      while ((yield* local(api.queue.size)) < count) yield* Effect.sleep(5)
      network.cut(host)
      expect(yield* Fiber.join(offers)).toEqual(Array.replicate(true, count))
      expect([yield* local(api.queue.values()), batchesIn(sent)]).toEqual([Array.range(0, count - 1), 2])
    }))

  it("gets its result even if that is too long for the batch, and fails alone if it is undecodable", () =>
    withClient(function* ({ connect, use }) {
      const values = Array.makeBy(count, (i) => (i === 5 ? "" : "x".repeat(20_000 + i)))
      yield* use(texts.setMany(values.map((value, i) => [`${i}`, value])))
      const strict = { texts: DMap.make("texts", { key: Lowercase, value: Schema.NonEmptyString }) }
      const client = yield* connect("server", {}, strict)
      const get = (i: number) => Effect.map(Collections.remote(strict).texts.get(`${i}`), Option.getOrThrow)
      yield* client.use(get(0))
      expect(yield* client.use(burst(get))).toEqual(values.with(5, "Undecodable"))
      expect(batchesIn(client.sent)).toBe(1)
    }))

  it("needs the permission of its operation", () =>
    withClient(
      function* ({ host, local, sent, use }) {
        yield* local(Permissions.permissions.set(host.name, { read: ["set"], write: ["jobs"] }))
        expect(yield* use(burst((i) => set.has(i)))).toEqual(Array.replicate(false, count))
        expect(yield* use(burst((i) => set.add(i)))).toEqual(Array.replicate("Denied", count))
        expect(yield* use(burst((i) => map.has(i)))).toEqual(Array.replicate("Denied", count))
        const children = [{ queue: "secret", id: "a" }]
        const added = yield* use(burst((i) => Effect.as(jobs.add(i, i === 8 ? { children } : {}), "ok")))
        expect([added, batchesIn(sent)]).toEqual([Array.replicate("ok", count).with(8, "Denied"), 4])
      },
      { server: { token: Redacted.make("administrator"), users: { "client 1": Redacted.make(tokenOf("client 1")) } } }
    ))

  it("counts in the reports under its own name, also after a refusal", () =>
    withClient(
      function* ({ use }, { engine }) {
        yield* use(burst((i) => map.set(i, i)))
        yield* use(burst((i) => map.set(20 + i, i === 8 ? 0 : 20 + i)))
        const stats = engine.reporter!.transaction("map.set").take({ process: "", atMillis: 0, monotonicMillis: 0 })
        expect(stats).toMatchObject({ calls: 2 * count, errors: 1 })
      },
      { store: { reportInterval: "1 hour" } }
    ))

  it("counts towards the server's maxCalls", () =>
    withClient(
      function* ({ use }) {
        const calls = [...Array.makeBy(count, (i) => set.add(i)), set.clear]
        expect((yield* use(together(calls.map(outcomeOf)))).slice(count - 1)).toEqual([true, "Overloaded"])
      },
      { server: { maxCalls: count }, storeMillis: 10 }
    ))

  it.each([
    ["writes", (i: number): Work => set.add(i)],
    ["reads", (i: number): Work => set.has(i)]
  ])("of %s does not exceed maxCalls, and its first calls still run", (_, call) =>
    withClient(
      function* ({ sent, use }) {
        const outcomes = yield* use(together(Array.makeBy(count, (i) => outcomeOf(call(i)))))
        const ran = outcomes.filter((outcome) => outcome !== "Overloaded").length
        expect([sent.includes(batchTag), ran > 4, ran < count]).toEqual([true, true, true])
      },
      { server: { maxCalls: 6 }, storeMillis: 10 }
    )
  )

  it("does not fail because the conflicts of another key have used up the store's retries", () =>
    withClient(
      function* ({ local, sent, use }) {
        const last = `${count - 1}`
        yield* local(api.texts.setMany(Array.makeBy(count, (i) => [`${i}`, ""])))
        const rival = Effect.andThen(api.texts.remove(last), api.texts.set(last, ""))
        yield* Effect.forkChild(local(Effect.replicateEffect(Effect.delay(rival, 2), 200)))
        const results = yield* use(burst((i) => texts.compareAndSet(`${i}`, "empty", "")))
        expect(results.slice(0, -1)).toEqual(Array.replicate(false, count - 1))
        expect(sent.filter((tag) => tag === "texts.compareAndSet").length).toBeGreaterThanOrEqual(count)
      },
      { hasNoCache: true, retries: 2, storeMillis: 5 }
    ))
})

it("a server refuses a batch that is longer than maxBatchLength", () => {
  const half = " ".repeat(maxBatchLength / 2)
  const isValid = Schema.is(batchFields.calls)
  expect([isValid([half, half]), isValid([half, half, " "])]).toEqual([true, false])
})

describe("a call is sent unbatched", () => {
  const sets = burst((i) => map.set(i, i))
  const login = { user: "", maxRequestBytes: 4096 }

  it.each<{ name: string; calls?: Work; setting?: Setting }>([
    { name: "under a lock", calls: locks.write("/").withLock(sets) },
    { name: "with a header", calls: RpcClient.withHeaders(sets, { tenant: "a" }) },
    { name: "if its server has no batches", setting: { state: () => ({}) } },
    {
      name: "if a batch could exceed maxRequestBytes",
      calls: burst((i) => texts.set(`${i}`, "€".repeat(300))),
      setting: { state: (heard) => ({ ...heard, login }) }
    }
  ])("$name", ({ calls = sets, setting }) =>
    withClient(function* ({ sent, use }) {
      yield* use(calls)
      expect([batchesIn(sent), sent.length >= count]).toEqual([0, true])
    }, setting)
  )

  it("if the next server has no batches, and keeps its order", () => {
    let hasBatches = true
    return withClient(
      function* ({ sent, start, use }) {
        const offers = yield* Effect.forEach(Array.range(0, count - 1), (i) => start(queue.offer(i)))
        hasBatches = false
        yield* use(queue.offerAll([count]))
        yield* Fiber.joinAll(offers)
        expect([yield* use(queue.values()), batchesIn(sent)]).toEqual([Array.range(0, count), 0])
      },
      { state: (heard) => (hasBatches ? heard : {}) }
    )
  })
})

it("with an audit log, each write of a batch has its record", () =>
  withClient(
    function* ({ local, sent, use }) {
      yield* use(burst((i) => (i % 2 ? map.set(i, i) : map.setMany([[i, i]]))))
      const records = yield* local(Permissions.audit.values({ limit: 100 }))
      expect(records.filter(({ collections }) => collections.includes("map"))).toHaveLength(count)
      expect(batchesIn(sent)).toBe(1)
    },
    { server: { audit: true } }
  ))
