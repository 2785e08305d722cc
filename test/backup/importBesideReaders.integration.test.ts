/** A process that has collections open reads their whole old or their whole new content, wherever an import stops. */
import { join } from "node:path"
import { Context, Effect, Layer, Option, Queue, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { Backends } from "@weft/backends"
import {
  Archive,
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Store,
  Tx
} from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { Importer } from "../../packages/domain/src/admin/archive/Importer.ts"
import { exportText, importText, inNewStore } from "../../packages/domain/test/support/collections/archiveLaws.ts"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import { clients, desk, serveDesk } from "../../packages/server/test/support/clients.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"

type Service = Backend["Service"]
type Step = Effect.Effect<unknown, unknown, Store>

const [key, value] = [Schema.Int, Schema.Int]
const map = DMap.make("map", { key, value })
const indexed = DMap.indexed("indexed", { key, value, indexes: { value: { key, of: (it) => [it] } } })
const set = DSet.make("set", { value })
const ref = DRef.make("ref", { value, initial: 0 })
const counter = DCounter.make("counter")
const counters = DCounter.byKey("counters", { key })
const list = DList.make("list", { value })
const bytes = DBytes.make("bytes")
const doc = DDoc.make("doc", { value: Schema.Struct({ a: value }), initial: { a: 0 } })
const queue = DQueue.make("queue", { value })
const ranked = DPriorityQueue.make("ranked", { value })
const jobs = DJobs.make("jobs", { value })
const topic = DTopic.make("topic", { value })
const all = [map, indexed, set, ref, counter, counters, list, bytes, doc, queue, ranked, jobs, topic]

const entries = [1, 2, 3].map((n) => [n, n] as const)

const fill = Effect.all([
  map.setMany(entries),
  indexed.setMany(entries),
  set.add(1),
  ref.set(1),
  counter.add(1),
  counters.add(1, 1),
  list.append(1),
  bytes.append(new Uint8Array([1])),
  doc.set({ a: 1 }),
  queue.offer(1),
  ranked.offer(1, { priority: 1 }),
  jobs.add(1, { id: "a" }),
  topic.publish(1)
])

const reads: Record<string, Step> = {
  hit: map.get(1),
  miss: map.get(3),
  many: map.getMany([2, 3]),
  range: map.entries(),
  size: map.size,
  transaction: Tx.transact(Effect.all([map.get(1), map.get(3)])),
  readOnly: Tx.transactWith(map.values(), { readOnly: true }),
  error: Effect.catchTag(Tx.transact(Effect.asVoid(map.update(9, (n) => n))), "KeyNotFound", () => Effect.void),
  removal: map.remove(9),
  index: indexed.by.value.entries(),
  indexCount: indexed.by.value.count(),
  set: set.values(),
  ref: ref.get,
  counter: counter.get,
  counters: counters.get(1),
  list: list.get(0),
  bytes: bytes.read(),
  doc: doc.get,
  field: doc.at("a").get,
  queue: queue.peek,
  ranked: ranked.peek,
  job: Effect.map(jobs.get("a"), Option.isSome),
  jobs: Effect.map(jobs.list("waiting", { limit: 9 }), ({ length }) => length),
  topic: topic.values({ limit: 9 })
}

/** Imports each line in a step of its own. Runs `meanwhile` when the first entry is stored. */
const importWith = (
  collections: ReadonlyArray<{ name: string }>,
  text: string,
  meanwhile: Effect.Effect<unknown, unknown>
) =>
  Archive.import(collections, Stream.succeed(text.replaceAll("\n", "\n".repeat(Importer.stepLines))), {
    replace: true
  }).pipe(Stream.runForEach(({ line }) => (line === 3 * Importer.stepLines ? meanwhile : Effect.void)))

const kill = Effect.fail("killed")

const processOn = (backend: Service) =>
  Effect.map(Layer.build(Store.layer(Layer.succeed(Backend, backend), { reportInterval: 0 })), (context) =>
    Effect.provideContext(context)
  )

const refused = { reason: { code: "Resetting" } }

/** `connect` opens a connection to one store. Each read has its own engine, because one refusal alerts all its handles. */
const readsAreWhole = Effect.fnUntraced(function* (connect: Effect.Effect<Service, unknown, any>, isFilled: boolean) {
  const [text, whole] = yield* inNewStore(Effect.andThen(fill, Effect.all([exportText(all), Effect.all(reads)])))
  const [importer, connection] = [yield* Effect.flatMap(connect, processOn), yield* connect]
  if (isFilled) yield* importer(fill)
  const readers = yield* Effect.forEach(Object.entries(reads), ([name, read]) =>
    Effect.map(processOn(connection), (reader) => ({ name, read: reader(read) }))
  )
  for (const { read } of readers) yield* read
  const areRefused = Effect.forEach(readers, ({ name, read }) =>
    Effect.map(Effect.result(read), (result) => expect(result, name).toMatchObject({ failure: refused }))
  )
  expect(yield* Effect.flip(importer(importWith(all, text, Effect.andThen(areRefused, kill))))).toBe("killed")
  yield* areRefused
  yield* importer(importText(all, text, isFilled))
  for (const { name, read } of readers) expect(yield* read, name).toEqual(whole[name])
})

const onStore = (name: string, connector: Effect.Effect<Effect.Effect<Service, unknown, any>, unknown, any>) =>
  it.each([true, false])(
    `${name}: each read fails during an import and after its kill (replace: %s)`,
    { timeout: 120_000 },
    (isFilled) => run(Effect.flatMap(connector, (connect) => readsAreWhole(connect, isFilled)) as Effect.Effect<void>)
  )

const at = (url: string) => Effect.map(Layer.build(Layer.fresh(Backends.layer(url))), Context.get(Backend))
const instantly = { there: Effect.yieldNow, back: Effect.yieldNow }
const inMemory = (connect: (server: Service) => Service) =>
  Effect.sync(() => {
    const server = MemoryBackend.make()
    return Effect.sync(() => connect(server))
  })

onStore(
  "in memory",
  inMemory((server) => server)
)
onStore(
  "without a read cache",
  inMemory((server) => FarStore.uncached(server, instantly))
)
onStore(
  "a file",
  Effect.map(directory, (folder) => at(`file:${join(folder, "shop.weft")}`))
)
onPostgres("PostgreSQL", ({ address }) =>
  onStore(
    "PostgreSQL",
    Effect.sync(() => at(address()))
  )
)
onRedis("Redis", ({ address }) =>
  onStore(
    "Redis",
    Effect.sync(() => at(address()))
  )
)

/** A map, its export, and a reader whose next read of a range waits for `beforeRange`. */
const withMap = Effect.gen(function* () {
  const server = MemoryBackend.make()
  const hooks: { beforeRange?: Effect.Effect<unknown> | undefined; afterRange?: Effect.Effect<unknown> | undefined } =
    {}
  const once = (name: keyof typeof hooks) =>
    Effect.suspend(() => {
      const hook = hooks[name] ?? Effect.void
      hooks[name] = undefined
      return hook
    })
  const read: Service["read"] = (request) =>
    request.ranges.some(({ start }) => start.startsWith(" map\0"))
      ? Effect.tap(Effect.andThen(once("beforeRange"), server.read(request)), once("afterRange"))
      : server.read(request)
  const [importer, reader] = [
    yield* processOn(server),
    yield* processOn(FarStore.uncached({ ...server, read }, instantly))
  ]
  const text = yield* importer(Effect.andThen(map.setMany(entries), exportText([map])))
  yield* reader(map.get(1))
  const importHalf = Effect.orDie(Effect.flip(importer(importWith([map], text, kill))))
  const importWhole = Effect.orDie(importer(importText([map], text, true)))
  return { hooks, importer, importHalf, importWhole, reader, text }
})

const firstSnapshot = Effect.map(Stream.runHead(map.follow()), (it) => Reflect.get(Option.getOrThrow(it), "entries"))

it.each([
  ["a stream", Stream.runCollect(map.stream())],
  ["a follower", firstSnapshot],
  ["a live query", Effect.map(Stream.runHead(Tx.live(map.entries())), Option.getOrThrow)],
  ["a transaction", Tx.transact(Effect.tap(map.entries(), map.get(9)))]
])("%s that has read in the middle of an import reads again, although that import has ended", (_, read) =>
  run(
    Effect.gen(function* () {
      const { hooks, importHalf, importWhole, reader } = yield* withMap
      Object.assign(hooks, { beforeRange: importHalf, afterRange: importWhole })
      expect(yield* reader(read)).toEqual(entries)
      expect(hooks.afterRange).toBeUndefined()
    })
  )
)

it("a follower gets a new snapshot, and a live query its new result, but neither a step in between", () =>
  run(
    Effect.gen(function* () {
      const { importer, reader, text } = yield* withMap
      const followed = yield* reader(Stream.toQueue(map.follow(), { capacity: 99 }))
      const results = yield* reader(Stream.toQueue(Tx.live(map.keys()), { capacity: 99 }))
      yield* Effect.all([Queue.take(followed), Queue.take(results)])
      const withoutLast = text.replace(/.*"key":3.*\n/, "")
      yield* importer(importWith([map], withoutLast, Effect.replicateEffect(Effect.yieldNow, 200)))
      expect(yield* Queue.take(followed)).toMatchObject({ _tag: "Snapshot", entries: entries.slice(0, 2) })
      expect(yield* Queue.take(results)).toEqual([1, 2])
    })
  ))

it("a key that was absent in the read cache, was set, and is removed by an import, does not pass for absent", () =>
  run(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const [importer, reader] = [yield* processOn(server), yield* processOn(FarStore.remote(server, instantly))]
      yield* Effect.andThen(importer(map.set(1, 1)), reader(map.getMany([3, 3])))
      const text = yield* importer(Effect.andThen(map.setMany(entries), exportText([map])))
      // So many commits that the store can't list the changed keys.
      yield* importer(Effect.replicateEffect(counter.add(1), 1_100))
      yield* Effect.flip(importer(importWith([map], text, kill)))
      expect(yield* Effect.flip(reader(Tx.transact(map.get(3))))).toMatchObject(refused)
    })
  ))

it("`Tx.orElse` does not take a queue for empty that an import has emptied", () =>
  run(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const [importer, reader] = [yield* processOn(server), yield* processOn(server)]
      const text = yield* importer(Effect.andThen(queue.offer(1), exportText([queue])))
      yield* reader(queue.size)
      yield* Effect.flip(importer(importText([queue], text.split("\n").slice(0, 2).join("\n"), true)))
      const taken = Tx.transact(Tx.orElse(queue.take, () => Effect.succeed("empty")))
      expect(yield* Effect.flip(reader(taken))).toMatchObject(refused)
    })
  ))

for (const client of clients)
  it(`${client.name}: a client's read fails after a killed import`, () =>
    run(
      Effect.gen(function* () {
        const server = MemoryBackend.make()
        const importer = yield* processOn(server)
        const text = yield* importer(
          Effect.andThen(Effect.all([desk.notes.set(1, "a"), desk.notes.set(2, "b")]), exportText([desk.notes]))
        )
        const { handles, use } = yield* client.open([yield* serveDesk(server)])
        expect(yield* use(handles.notes.get(2))).toEqual(Option.some("b"))
        yield* Effect.flip(importer(importWith([desk.notes], text, kill)))
        expect(yield* Effect.flip(use(handles.notes.get(2)))).toMatchObject(refused)
      })
    ))
