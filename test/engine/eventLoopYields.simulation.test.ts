/**
 * Bulk operations must yield to the event loop after a few pages of entries. An instrumented Schema records which
 * entries are encoded or decoded in each iteration of the loop.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Effect, Exit, Fiber, Layer, ManagedRuntime, Schema, SchemaGetter, Stream } from "effect"
import { TestClock } from "effect/testing"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Archive, DCounter, DJobs, DList, DMap, DQueue, DSet, DTopic, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import * as Sim from "../../packages/domain/testing/Sim.ts"

type Call = Effect.Effect<unknown, unknown, Store>

/** Two pages between two yields, and one more if a response arrives in the same iteration. */
const maxEntriesPerIteration = 3 * 1_024

const ids = Array.from({ length: 4_200 }, (_, id) => id)
const pairs = ids.map((id) => [id, id] as const)

const convertedInIteration = new Set<number>()
const recordConversion = (id: number) => {
  convertedInIteration.add(id)
  return id
}
const recordingGetter = SchemaGetter.transform(recordConversion)
const Id = Schema.Int.pipe(Schema.decodeTo(Schema.Int, { decode: recordingGetter, encode: recordingGetter }))
/** The transformation of a key does not run when the key is read, but a check does. */
const Key = Schema.Int.check(Schema.makeFilter((id) => recordConversion(id) === id))

/**
 * Returns how many entries a call has encoded or decoded: in total (`all`), and at most in one iteration of the event
 * loop (`most`).
 */
const countConversions = Effect.fnUntraced(function* (call: Call) {
  const all = new Set<number>()
  let most = 0
  const endIteration = () => {
    most = Math.max(most, convertedInIteration.size)
    for (const id of convertedInIteration) all.add(id)
    convertedInIteration.clear()
    next = setImmediate(endIteration)
  }
  convertedInIteration.clear()
  let next = setImmediate(endIteration)
  yield* Effect.ensuring(
    Effect.andThen(call, Effect.yieldNow),
    Effect.sync(() => clearImmediate(next))
  )
  return { all: all.size, most }
})

const map = DMap.make("map", { key: Key, value: Schema.Int })
const indexed = DMap.indexed("indexed", {
  key: Key,
  value: Schema.Int,
  indexes: { all: { key: Schema.Int, of: () => [0] } },
  totals: { each: { key: Key, of: (value) => [value] } }
})
const set = DSet.make("set", { value: Key })
const counters = DCounter.byKey("counters", { key: Key })
const [list, otherList] = [DList.make("list", { value: Id }), DList.make("other list", { value: Id })]
const topic = DTopic.make("topic", { value: Id })

const allPages = Effect.gen(function* () {
  let page = yield* map.page({ limit: 1_000 })
  while (page.next !== undefined) page = yield* map.page({ limit: 1_000, cursor: page.next })
})
const hundreds = ids.filter((id) => id % 100 === 0).map((id) => pairs.slice(id, id + 100))

/** In this order, the writes also fill the collections for the reads. */
const calls: Record<string, Call> = {
  setMany: map.setMany(pairs),
  "setMany in a transaction": Tx.transact(indexed.setMany(pairs)),
  "a loop of setMany": Effect.forEach(hundreds, (some) => map.setMany(some)),
  "addMany of a set": set.addMany(ids),
  appendAll: list.appendAll(ids),
  prependAll: otherList.prependAll(ids),
  offerAll: DQueue.make("queue", { value: Id }).offerAll(ids),
  publishAll: topic.publishAll(ids),
  "addMany of jobs": DJobs.make("jobs", { value: Id }).addMany(ids.map((value) => ({ value }))),
  entries: map.entries(),
  keys: map.keys({ reverse: true }),
  results: map.results({ limit: 10_000 }),
  getMany: map.getMany(ids),
  "a loop of pages": allPages,
  "a loop of pages in a transaction": Tx.transact(allPages),
  stream: Stream.runDrain(map.stream()),
  "stream in a transaction": Tx.transact(Stream.runDrain(map.stream())),
  snapshot: Store.snapshot({ map, set }),
  follow: Stream.runHead(map.follow()),
  "a live query": Stream.runHead(Tx.live(map.entries())),
  "get of an index": indexed.by.all.get(0),
  "stream of an index": Stream.runDrain(indexed.by.all.stream()),
  "follow of an index": Stream.runHead(indexed.by.all.follow()),
  "entries of a total": indexed.totals.each.entries(),
  "entries of counters": counters.entries(),
  "values of a list": list.values(),
  "indexOf of a list": otherList.indexOf(-1),
  "values of a topic": topic.values({ limit: 10_000 }),
  export: Stream.runDrain(
    Stream.map(Stream.take(Archive.export([map]), ids.length), (_, line) => recordConversion(line))
  ),
  removeMany: map.removeMany(ids)
}

const folder = mkdtempSync(join(tmpdir(), "weft-yields-"))
afterAll(() => rmSync(folder, { recursive: true }))

describe.each([
  ["in memory", () => MemoryBackend.layer()],
  ["on a file", () => FileBackend.layer({ path: join(folder, "store.weft") })],
  [
    "on a remote store",
    () => Layer.succeed(Backend, FarStore.remote(MemoryBackend.make(), { there: Effect.yieldNow, back: Effect.void }))
  ]
])("%s, the process yields to the event loop during", (_, backend) => {
  const runtime = ManagedRuntime.make(Store.layer(backend()))
  const seen = new Map<string, { all: number; most: number }>()
  beforeAll(async () => {
    await runtime.runPromise(Effect.forEach(ids, (id) => counters.add(id, 1), { concurrency: 500 }))
    for (const [name, call] of Object.entries(calls)) seen.set(name, await runtime.runPromise(countConversions(call)))
    await runtime.dispose()
  })
  it.each(Object.keys(calls))("%s", (name) => {
    expect(seen.get(name)!.all).toBeGreaterThanOrEqual(ids.length)
    expect(seen.get(name)!.most).toBeLessThanOrEqual(maxEntriesPerIteration)
  })
})

describe("the yields to the event loop", () => {
  const copy = Effect.andThen(map.setMany(pairs), map.entries()).pipe(Effect.provide(Store.layerMemory))

  it("also work under TestClock and in the simulator", async () => {
    expect(await Effect.runPromise(Effect.provide(copy, TestClock.layer()))).toEqual(pairs)
    expect(await Sim.make({ seed: 1 }).run(copy)).toEqual(pairs)
  })

  it("never delay a short read, even after short reads in many iterations", () =>
    Effect.gen(function* () {
      yield* map.setMany(pairs.slice(0, 100))
      for (let iteration = 0; iteration < 50; iteration++) {
        yield* Effect.promise(() => new Promise((go) => setImmediate(go)))
        const read = yield* Effect.forkChild(Tx.transact(Effect.all([map.keys(), map.keys()])), {
          startImmediately: true
        })
        expect(read.pollUnsafe()).toBeDefined()
      }
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("lose no item if a take is interrupted while it yields", () =>
    Effect.gen(function* () {
      const queue = DQueue.make("queue", { value: Schema.Int })
      yield* Effect.all([queue.offer(1), map.setMany(pairs.slice(0, 1_000))])
      yield* Effect.promise(() => new Promise((go) => setImmediate(go)))
      yield* Effect.all([map.size, Effect.yieldNow, map.keys(), map.keys()])
      const take = yield* Effect.forkChild(queue.take, { startImmediately: true })
      yield* Fiber.interrupt(take)
      expect(Exit.hasInterrupts(take.pollUnsafe()!)).toBe(true)
      expect(yield* queue.values()).toEqual([1])
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))
})
