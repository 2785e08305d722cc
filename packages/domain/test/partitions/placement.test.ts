/** In a partition, a map or a set uses only the keys that `partitionBy` gives it. */
import { assert, it } from "vitest"
import { Effect, Layer, Option, Schema, Stream } from "effect"
import { KeyValueStore, Persistence, RateLimiter } from "effect/persistence"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as WeftKeyValueStore from "../../src/effect/WeftKeyValueStore.ts"
import * as WeftPersistence from "../../src/effect/WeftPersistence.ts"
import * as WeftRateLimiter from "../../src/effect/WeftRateLimiter.ts"
import { Archive, DCounter, DMap, DSet, Migrations, Store, type StoreError, Tx } from "../../src/index.ts"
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

/** Runs a test in partition 0 of two. `unchecked` uses the same store as the command line does. */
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

it("a map or set must say where its entries live, but not in a single store", async () => {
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
  const shared = { key: Int, partitionBy: byKey }
  assert.throws(() => DCounter.make("hits", shared as never), /Only maps, sets/)
})

it("counters by key say where they live, too", () =>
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
        migrations: [DMap.migration(Int, (n) => ({ n }))],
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

it("a unique index is refused, unless it says that it holds within a partition", () =>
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

it("Weft's own maps need no option", () =>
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
