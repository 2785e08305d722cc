/**
 * A filter that is `undefined` (which would match everything), or an unknown option, fails with `InvalidInput`:
 * locally, and over RPC.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { DCounter, DJobs, DList, DMap, DQueue, DSet, DTopic, Migrations, Store, type StoreError } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import { Remote } from "../../src/client/Remote.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { layerOf, serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const value = Schema.String
const indexes = { text: { key: value, of: (text: string) => [text] } }
const local = {
  jobs: DJobs.make("jobs", { value }),
  map: DMap.indexed("map", { key: value, value, indexes }),
  set: DSet.make("set", { value }),
  queue: DQueue.make("queue", { value, maxDeliveries: 1 }),
  topic: DTopic.make("topic", { value })
}

/** An accidental `undefined`, as from a failed lookup. */
const missing = undefined as never

const misspelt: {} = { tll: 1 }

type Calls = ReadonlyArray<Effect.Effect<unknown, StoreError, Remote | Store>>

const callsOf = ({ jobs, map, queue, set, topic }: typeof local | Collections.Client<typeof local>): Calls => [
  ...["group", "error", "added", "where"].map((field) => jobs.removeAll({ state: "waiting", [field]: missing })),
  jobs.removeAll({ state: missing, group: "a" }),
  jobs.removeAll({ added: { from: 0, before: missing } }),
  jobs.removeAll({ error: "" }),
  jobs.cancelAll({ state: "waiting", flow: missing }),
  jobs.retryAll({ state: "dead", group: missing }),
  Effect.scoped<void, StoreError, any>(jobs.declareSchedules([], { name: missing })),
  Effect.scoped<void, StoreError, any>(jobs.declareSchedules([], missing)),
  jobs.list({ state: "waiting", group: missing }),
  jobs.group(missing).pause,
  map.takeFirst({ prefix: missing }),
  map.values({ prefix: missing }),
  map.count({ prefix: missing }),
  map.page({ prefix: missing, limit: 1 }),
  map.by.text.keys({ prefix: missing }),
  set.values({ prefix: missing }),
  Stream.runDrain<unknown, StoreError, any>(map.stream({ prefix: missing })),
  Stream.runHead<unknown, StoreError, any>(map.follow({ prefix: missing })),
  Stream.runHead<unknown, StoreError, any>(set.follow({ prefix: missing })),
  map.by.text.get(missing),
  map.by.text.removeRange({ equals: missing }),
  set.takeFirst({ through: missing }),
  // @ts-expect-error The types refuse it, too.
  queue.removeDeadLetters(undefined),
  // @ts-expect-error The types refuse it, too.
  queue.retryDeadLetters(undefined),
  queue.offer("b", { priority: 1 } as {}),
  map.set("b", "b", misspelt),
  map.set("b", "b", { delay: 1 } as {}),
  map.modify("a", () => "b", misspelt),
  map.takeFirst(misspelt),
  map.entries(misspelt),
  map.entries({ cursor: "a" } as {}),
  map.by.text.keys({ untilCursor: "end" } as {}),
  Effect.scoped<void, StoreError, any>(jobs.declareSchedules([], { ...misspelt, name: "a" })),
  map.by.text.page({ ...misspelt, limit: 1 }),
  Stream.runDrain<unknown, StoreError, any>(map.stream(misspelt)),
  Stream.runDrain<unknown, StoreError, any>(map.changes(misspelt)),
  set.add("b", misspelt),
  queue.offer("b", misspelt),
  ...["id", "attempts", "stamp", "deliveries"].map((name) => queue.offer("b", { [name]: 1 } as {})),
  queue.values(misspelt),
  queue.deadLetters(misspelt),
  (queue as typeof local.queue).process(() => Effect.void, misspelt),
  topic.subscribe("other", misspelt),
  jobs.setLimits(misspelt),
  jobs.removeAll("waiting", misspelt),
  (jobs as typeof local.jobs).worker(() => Effect.void, misspelt),
  (jobs as typeof local.jobs).batchWorker(() => Effect.never, { ...misspelt, size: 1 }),
  topic.trim(missing),
  Effect.gen(function* () {
    yield* (yield* topic.subscribe("reader")).seek(missing)
  })
]

class Other extends Store.named<Other>()("other") {}

it.each<[string, Calls]>([
  ["local handles", callsOf(local)],
  ["remote handles", callsOf(Collections.remote(local))],
  ["maintenance", [DMap.dropUnusedIndexes(local.map, { id: missing }), Migrations.drop(local.map, { store: Other })]],
  [
    "a client that checks nothing",
    [
      Remote.use(({ call }) =>
        call("jobs.bulk", { action: "remove", criteria: { state: ["waiting"], group: missing } })
      ),
      Remote.use(({ call }) => call("map.takeFirst", { range: { prefix: missing } }))
    ]
  ]
])("%s: each call fails with InvalidInput, and changes nothing", (_, calls) => {
  const backend = MemoryBackend.make()
  const client = Effect.map(serveApi(local, backend), ({ port }) => Client.layer(local, `ws://127.0.0.1:${port}`))
  return Effect.gen(function* () {
    const { jobs, map, queue, set, topic } = local
    yield* Effect.all([jobs.add("a", { group: "a" }), map.set("a", "a"), set.add("a"), topic.publish("a")])
    yield* Effect.andThen(queue.offer("a"), Effect.ignore(queue.process(Effect.fail)))
    const contents = Effect.all([jobs.counts, map.size, set.size, queue.deadLetters(), topic.values({ limit: 9 })])
    const before = yield* contents
    const reasons = yield* Effect.forEach(calls, (call) =>
      Effect.match(call, { onSuccess: () => "done", onFailure: ({ reason }) => reason._tag })
    )
    expect(reasons).toEqual(calls.map(() => "InvalidInput"))
    expect(yield* contents).toEqual(before)
  }).pipe(Effect.provide([Layer.unwrap(client), Store.layer(layerOf(backend))]), run)
})

it("a declaration throws for an option that only another kind of collection has", () => {
  const shared = { store: Store, timeToLive: "1 hour", value } as const
  const indexed = { ...shared, key: value, indexes }
  const timed = { payload: {}, success: Schema.Void, run: () => Effect.void, timeout: 5 }
  expect(() => DMap.make("map", indexed)).toThrow("Use DMap.indexed")
  expect(() => DList.make("list", shared)).toThrow("no option `timeToLive`")
  expect(() => DJobs.make("jobs", shared)).toThrow("no option `timeToLive`")
  expect(() => DCounter.make("counter", shared)).toThrow("no option `timeToLive`")
  expect(() => ServerQuery.make("query", timed)).toThrow("no option `timeout`")
})
