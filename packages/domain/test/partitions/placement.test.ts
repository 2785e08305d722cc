/**
 * A key, or a whole collection without keys, can be used only in the partition that `partitionBy` assigns (its home).
 */
import { assert, it } from "vitest"
import { Context, Effect, Exit, Layer, Option, Schema, Stream } from "effect"
import { KeyValueStore, Persistence, RateLimiter } from "effect/persistence"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import * as Description from "../../src/data/collections/base/Description.ts"
import { type PartitionBy, Placement } from "../../src/data/collections/base/Placement.ts"
import { KeyOf } from "../../src/data/schema/keys/Key.ts"
import * as WeftKeyValueStore from "../../src/effect/WeftKeyValueStore.ts"
import * as WeftPersistence from "../../src/effect/WeftPersistence.ts"
import * as WeftRateLimiter from "../../src/effect/WeftRateLimiter.ts"
import { Archive, Catalog, DBytes, DCounter, DDoc, DList, DMap, DPriorityQueue, DQueue, DRef } from "../../src/index.ts"
import { DJobs, DSet, DTopic, Migrations, Partitions, Store, type StoreError, Tx } from "../../src/index.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const { Int } = Schema
const byKey = (key: number) => key
const [own, foreign] = keysOf(2) as [number, number]
const map = DMap.make("map", { key: Int, value: Int, partitionBy: byKey })
const set = DSet.make("set", { value: Int, partitionBy: byKey })

type Call = Effect.Effect<unknown, unknown, Store>

/** All operations that take a key. */
const callsOf = (map: DMap.DMap<number, number>, set: DSet.DSet<number>, key: number): Record<string, Call> => ({
  get: map.get(key),
  has: map.has(key),
  getMany: map.getMany([own, key]),
  getVersioned: map.getVersioned(key),
  set: map.set(key, 1),
  setMany: map.setMany([...Array.from({ length: 1500 }, () => [own, 1] as const), [key, 1]]),
  getAndSet: map.getAndSet(key, 1),
  getOrSet: map.getOrSet(key, () => 1),
  compareAndSet: map.compareAndSet(key, "empty", 1),
  update: map.update(key, () => 1),
  modify: map.modify(key, () => 1),
  modifyAt: map.modifyAt(key, () => Option.some(1)),
  remove: map.remove(key),
  removeMany: map.removeMany([own, key]),
  "set.has": set.has(key),
  "set.add": set.add(key),
  "set.addMany": set.addMany([own, key]),
  "set.remove": set.remove(key),
  "set.removeMany": set.removeMany([own, key])
})

const refusalOf = (call: Call) => Effect.map(Effect.flip(call), String)

/**
 * Runs a test in partition 0 of two. `unchecked` opens the same store directly, as the command line does, so keys are
 * not checked.
 */
const inPartition = (
  test: (unchecked: <A, E>(self: Effect.Effect<A, E, Store>) => Effect.Effect<A, E | StoreError>) => Call,
  isInMemory = false
) => {
  const servers = new Servers()
  if (isInMemory) servers.layer = () => MemoryBackend.layer()
  const Shards = servers.partitions(2)
  const unchecked = Effect.provide(Store.layer(servers.layer("0")), { local: true })
  return simulate(Effect.provide(test(unchecked), Layer.provide(Shards.at(0), Shards.layer)))
}

for (const isInMemory of [false, true])
  it(`each call with a key of another partition fails, and writes nothing${isInMemory ? ", in memory" : ""}`, () =>
    inPartition(
      () =>
        Effect.gen(function* () {
          for (const [name, call] of Object.entries(callsOf(map, set, foreign)))
            for (const each of [call, Tx.transact(Effect.andThen(map.set(own, 1), call))])
              assert.match(yield* refusalOf(each), /\(key \d\) belongs to partition 1, but this is partition 0/, name)
          assert.deepStrictEqual([yield* map.size, yield* set.size], [0, 0])
          yield* Effect.all(callsOf(map, set, own))
        }),
      isInMemory
    ))

it("a map or set needs partitionBy in a partition, but not in a single store", async () => {
  const callsWith = (partitionBy?: "local") =>
    callsOf(
      DMap.make("map", { key: Int, value: Int, partitionBy }),
      DSet.make("set", { value: Int, partitionBy }),
      foreign
    )
  await inPartition(() =>
    Effect.gen(function* () {
      for (const call of Object.values(callsWith())) assert.include(yield* refusalOf(call), "the option `partitionBy`")
      yield* Effect.all(callsWith("local"))
    })
  )
  const unused = DMap.make("map", { key: Int, value: Int, partitionBy: () => assert.fail("called") })
  await simulate(Effect.provide(Effect.all(callsOf(unused, set, foreign)), Store.layerMemory))
  assert.throws(() => callsWith("key" as never), /must be a function of the key, or "local"/)
  const shared = { partitionBy: byKey }
  assert.throws(() => DCounter.make("hits", shared as never), /a function without parameters/)
})

it("DCounter.byKey needs partitionBy too, and refuses the keys of other partitions", () =>
  inPartition((unchecked) =>
    Effect.gen(function* () {
      const hits = DCounter.byKey("hits", { key: Int, partitionBy: byKey, timeToLive: "1 hour" })
      const importOf = (key: number) =>
        Effect.andThen(hits.add(key, 1), Stream.runCollect(Archive.export([hits]))).pipe(
          Effect.provide(Store.layerMemory, { local: true }),
          Effect.flatMap((lines) => Stream.runDrain(Archive.import([hits], Stream.fromIterable(lines))))
        )
      const calls = [hits.get(foreign), hits.add(foreign, 1), hits.addAndGet(foreign, 1), hits.reset(foreign)]
      for (const call of [
        ...calls,
        ...calls.map((each) => Tx.transact<unknown, unknown, Store>(each)),
        importOf(foreign)
      ])
        assert.include(yield* refusalOf(call), "belongs to partition 1")
      assert.include(yield* refusalOf(DCounter.byKey("hits", { key: Int }).add(own, 1)), "the option `partitionBy`")
      yield* importOf(own)
      yield* Effect.andThen(unchecked(hits.add(foreign, 1)), hits.reset(foreign))
      assert.deepStrictEqual(yield* hits.entries(), [[own, 1]])
    })
  ))

it("misplaced entries can be found, indexed, migrated and removed, and they expire", () =>
  inPartition((unchecked) =>
    Effect.gen(function* () {
      const misplace = unchecked(Effect.all([map.set(foreign, 1), set.add(foreign)]))
      const removals: ReadonlyArray<Call> = [
        Effect.all([map.remove(foreign), set.remove(foreign)]),
        Effect.all([map.removeMany([own, foreign]), set.removeMany([foreign])]),
        Effect.all([map.removeRange({ equals: foreign }), set.takeFirst()]),
        Effect.all([map.takeFirst(), set.clear])
      ]
      for (const removal of removals) {
        yield* misplace
        assert.deepStrictEqual([yield* map.keys(), yield* set.values()], [[foreign], [foreign]])
        yield* Stream.runHead(map.follow({ equals: foreign }))
        yield* removal
        assert.deepStrictEqual([yield* map.size, yield* set.size], [0, 0])
      }
      yield* Effect.andThen(misplace, unchecked(set.add(foreign, { timeToLive: 100 })))
      const next = DMap.indexed("map", {
        key: Int,
        value: Schema.Struct({ n: Int }),
        indexes: { n: { fields: ["n"] } },
        migrations: [Migrations.migration(Int, (n) => ({ n }))],
        partitionBy: byKey
      })
      yield* Migrations.migrate(next)
      assert.deepStrictEqual(yield* next.by.n.keys(), [foreign])
      assert.strictEqual(yield* next.by.n.removeRange({ equals: 1 }), 1)
      yield* Effect.sleep(200)
      yield* set.evictExpired()
      assert.strictEqual(yield* set.size, 0)
    })
  ))

it("an import refuses the keys of another partition, also in a dry run", () =>
  inPartition(() =>
    Effect.gen(function* () {
      const importOf = (key: number, dryRun: boolean) =>
        Effect.andThen(Effect.all([map.set(key, 1), set.add(key)]), Stream.runCollect(Archive.export([map, set]))).pipe(
          Effect.provide(Store.layerMemory, { local: true }),
          Effect.flatMap((lines) => Stream.runDrain(Archive.import([map, set], Stream.fromIterable(lines), { dryRun })))
        )
      for (const dryRun of [true, false])
        assert.match(yield* refusalOf(importOf(foreign, dryRun)), /Line 3 .* belongs to partition 1/)
      yield* importOf(own, false)
      assert.deepStrictEqual(yield* set.values(), [own])
    })
  ))

it("a unique index is refused in a partition, unless it is declared as perPartition", () =>
  inPartition(() =>
    Effect.gen(function* () {
      const options = { key: Int, value: Schema.Struct({ email: Schema.String }), partitionBy: "local" } as const
      const global = DMap.indexed("users", { ...options, indexes: { email: { fields: ["email"], unique: true } } })
      for (const call of [global.set(1, { email: "a" }), global.by.email.get("a")])
        assert.match(yield* refusalOf(call), /index "email" of map "users" is unique.*unique: "perPartition"/)
      const users = DMap.indexed("users", {
        ...options,
        indexes: { email: { fields: ["email"], unique: "perPartition" } }
      })
      yield* users.set(1, { email: "a" })
      assert.strictEqual((yield* Effect.flip(users.set(2, { email: "a" }))).reason._tag, "NotUnique")
      assert.deepStrictEqual(yield* users.by.email.get("a"), Option.some([1, { email: "a" }]))
    })
  ))

/** One collection of each kind without keys. */
const keylessOf = (partitionBy: (() => number) | "local" | undefined) => ({
  list: DList.make("list", { value: Int, partitionBy }),
  ref: DRef.make("ref", { value: Int, initial: 0, partitionBy }),
  doc: DDoc.make("doc", { value: Schema.Struct({ n: Int }), initial: { n: 0 }, partitionBy }),
  counter: DCounter.make("counter", { partitionBy }),
  bytes: DBytes.make("bytes", { partitionBy }),
  queue: DQueue.make("queue", { value: Int, partitionBy }),
  urgent: DPriorityQueue.make("urgent", { value: Int, first: "highest", partitionBy }),
  topic: DTopic.make("topic", { value: Int, partitionBy })
})

type Keyless = ReturnType<typeof keylessOf>

const writesOf = ({ bytes, counter, doc, list, queue, ref, topic, urgent }: Keyless): ReadonlyArray<Call> => [
  list.append(1),
  ref.update((n) => n + 1),
  doc.at("n").set(1),
  counter.addAndGet(1),
  bytes.append(Uint8Array.of(1)),
  queue.offer(1),
  urgent.offer(1),
  topic.publish(1)
]

/** Calls that would wait forever, or behave as if the collection were empty. */
const readsOf = ({ bytes, counter, doc, list, queue, ref, topic, urgent }: Keyless): ReadonlyArray<Call> => [
  list.values(),
  doc.get,
  bytes.size,
  queue.take,
  urgent.poll,
  queue.process(() => Effect.void),
  Effect.scoped(urgent.takeLeased),
  topic.subscribe("reader"),
  Stream.runDrain(topic.messages()),
  Stream.runDrain(Tx.live(ref.get)),
  Tx.transact(Effect.flatMap(counter.get, (count) => Tx.check(count > 9))),
  ...[list, ref, doc, counter, bytes, queue].map((each) =>
    Effect.timeoutOption(Stream.runDrain<unknown, StoreError, Store>(each.changes()), "1 second")
  )
]

for (const isInMemory of [false, true])
  it(`a collection without keys is refused outside its home${isInMemory ? ", in memory" : ""}`, () =>
    inPartition(
      () =>
        Effect.gen(function* () {
          const refused = [
            [keylessOf(() => foreign), /The collection "\w+" belongs to partition 1, but this is partition 0/],
            [keylessOf(undefined), /does not say in which partition it lives/],
            [keylessOf(() => 0.5), /The key of a partition must be/]
          ] as const
          for (const [wholes, message] of refused) {
            // That a handle is open in another store says nothing about this one.
            yield* Effect.provide(Effect.all(writesOf(wholes)), Store.layerMemory, { local: true })
            const transactions = writesOf(wholes).map((write) => Tx.transact(Effect.andThen(map.set(own, 1), write)))
            for (const call of [...writesOf(wholes), ...transactions, ...readsOf(wholes)])
              assert.match(yield* refusalOf(call), message)
          }
          assert.deepStrictEqual(yield* Catalog.names, [])
          yield* Effect.all([...writesOf(keylessOf(() => own)), ...writesOf(keylessOf("local"))])
        }),
      isInMemory
    ))

it("a misplaced collection can be exported, checked, migrated, read and dropped, but not imported", () =>
  inPartition((unchecked) =>
    Effect.gen(function* () {
      const wholes = keylessOf(() => foreign)
      const all = Object.values(wholes)
      const importOf = (lines: ReadonlyArray<string>) =>
        Stream.runDrain(Archive.import(all, Stream.fromIterable(lines), { replace: true }))
      // An export of one partition names collections that live in others.
      yield* importOf(yield* Stream.runCollect(Archive.export(all)))
      yield* unchecked(Effect.all(writesOf(wholes)))
      const lines = yield* Stream.runCollect(Archive.export(all))
      const migrations = [Migrations.migration(Int, String)]
      const texts = DList.make("list", { value: Schema.String, migrations, partitionBy: () => foreign })
      assert.strictEqual(yield* Migrations.removeUnreadable(wholes.queue), 0)
      for (const each of [texts, ...all.slice(1)]) yield* Migrations.migrate(each)
      yield* Migrations.check([texts])
      assert.include(yield* refusalOf(texts.values()), "belongs to partition 1")
      assert.deepStrictEqual(yield* DList.make("list", { value: Schema.String, partitionBy: "local" }).values(), ["1"])
      for (const entry of yield* Catalog.list) {
        assert(entry.kind !== "unreadable")
        yield* Description.of(entry.handle)!.base.opening.open as Call
      }
      for (const each of all) assert.isTrue((yield* Migrations.drop(each)).existed)
      assert.match(yield* refusalOf(importOf(lines)), /Line 3 .* collection "\w+" belongs to partition 1/)
    })
  ))

const errorsOf = (collections: ReadonlyArray<{ readonly name: string }>) =>
  Effect.map(Migrations.check(collections), (all) => all.filter(({ severity }) => severity === "error"))

const start = (collections: ReadonlyArray<{ readonly name: string }>) =>
  Effect.scoped(Layer.build(Migrations.layerCheck(collections)))

it("check and migrate succeed in all partitions for a collection that has data only in its home", () => {
  const servers = new Servers()
  const wholes = keylessOf(() => foreign)
  const all = Object.values(wholes)
  const migrations = [Migrations.migration(Schema.Struct({ n: Int }), ({ n }) => ({ m: n }))]
  const doc = DDoc.make("doc", {
    value: Schema.Struct({ m: Int }),
    initial: { m: 0 },
    migrations,
    partitionBy: () => foreign
  })
  const next = Object.values({ ...wholes, doc })
  const backend = (index: number) => servers.layer(String(index))
  const layer = Migrations.layerCheck(all)
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend, layer }) {}
  const test = Effect.gen(function* () {
    yield* Effect.provide(Effect.all(writesOf(wholes)), Shards.get(foreign))
    for (const release of [all, next]) {
      for (const each of release) yield* Shards.all(Migrations.migrate(each))
      assert.deepStrictEqual(yield* Shards.all(errorsOf(release)), [[], []])
    }
  })
  return simulate(Effect.provide(test, Shards.layer))
})

it("Migrations.check reports a collection that has data outside its home, until it is emptied or dropped", () =>
  inPartition(() =>
    Effect.gen(function* () {
      const [local, all] = [keylessOf("local"), Object.values(keylessOf(() => foreign))]
      const named = Effect.map(errorsOf(all), (errors) => errors.map(({ collection }) => collection))
      yield* Effect.all(writesOf(local))
      assert.deepStrictEqual(yield* named, Object.keys(local))
      for (const { message } of yield* errorsOf(all)) assert.include(message, "has data, but it belongs to partition 1")
      assert.deepStrictEqual(yield* errorsOf([local.list, keylessOf(() => own).ref]), [])
      yield* start(all)

      const { bytes, counter, list, queue, ref, topic, urgent } = local
      const emptied = [list.clear, ref.reset, counter.set(0), bytes.resize(0), queue.clear, urgent.clear]
      yield* Tx.transact(Effect.all([...emptied, topic.trim({ last: 0 })]))
      assert.deepStrictEqual(yield* named, ["doc"])
      yield* Migrations.drop("doc")
      assert.deepStrictEqual(yield* named, [])
    })
  ))

it("layerCheck fails for a collection that has no home", () =>
  inPartition(() =>
    Effect.gen(function* () {
      assert.include(yield* refusalOf(start([keylessOf(undefined).list])), "does not say in which partition")
      assert.match(yield* refusalOf(start([keylessOf(() => 0.5).list])), /has no partition.*whole number/)
    })
  ))

it("Tx.explain refuses a key of another partition, and allows `send` without delivering the job", () => {
  const Shards = new Servers().partitions(2)
  const jobs = DJobs.make("jobs", { value: Int })
  const test = Effect.gen(function* () {
    assert.include(yield* refusalOf(Tx.explain(map.get(foreign))), "belongs to partition 1")
    yield* Tx.explain(Effect.andThen(map.set(own, 1), Shards.send(jobs, foreign, 1)))
    yield* Effect.sleep("1 second")
    for (const { waiting } of yield* Shards.all(jobs.counts)) assert.strictEqual(waiting, 0)
  })
  return simulate(Effect.provide(test, Layer.provideMerge(Shards.at(0), Shards.layer)))
})

it("Weft's own maps need no partitionBy", () =>
  inPartition(() =>
    Effect.gen(function* () {
      yield* (yield* KeyValueStore.KeyValueStore).set("a", "b")
      yield* (yield* (yield* Persistence.BackingPersistence).make("results")).set("a", {}, undefined)
      yield* (yield* RateLimiter.make).consume({ key: "a", limit: 1, window: "1 second" })
    }).pipe(
      Effect.scoped,
      Effect.provide([WeftKeyValueStore.layer(), WeftPersistence.layerBacking(), WeftRateLimiter.layerStore()])
    )
  ))

it("Placement tolerates an undecodable key, but not a unique index or a defect in partitionBy", () => {
  const partition = { count: 2, index: 0, label: "partition 0" }
  const schemaContext = Context.empty()
  const placementOf = (by: PartitionBy<number>, uniqueIndex?: string) =>
    new Placement(new KeyOf<number>(Int, "map"), by, uniqueIndex)
  assert.isUndefined(placementOf(byKey).homeOfCell(2, encodePart("text"), 0, schemaContext))
  placementOf("local").checkCell(partition, encodePart("text"), 0, schemaContext)
  assert.throws(() => placementOf(byKey, "email").checkCell(partition, encodePart(own), 0, schemaContext), /is unique/)
  const broken = new Placement("list", () => assert.fail("a bug"))
  assert.isTrue(Exit.hasDies(Effect.runSyncExit(broken.checkWhole({ partition, schemaContext }))))
})
