/**
 * In a partition, `Migrations.check` reports the declarations that operations would reject at run time, and finds
 * misplaced entries: those in the wrong partition.
 */
import { assert, it } from "vitest"
import { Effect, Layer, Logger, Option, References, Schema, Stream } from "effect"
import { DCounter, DJobs, DMap, DSet, Migrations, Partitions, Store, Tx } from "../../src/index.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const { Int } = Schema
const [own, foreign] = keysOf(2) as [number, number]
const byKey = (key: number) => key
const shape = { key: Int, value: Schema.Struct({ code: Int }) }
const indexes = (unique: true | "perPartition") => ({ code: { fields: ["code"], unique } }) as const
const local = DMap.make("map", { ...shape, partitionBy: "local" })
const map = DMap.make("map", { ...shape, partitionBy: byKey })

type Shards = ReturnType<Servers["partitions"]>

/** Runs a test in partition 0 of two. */
const inPartition = (test: (shards: Shards) => Effect.Effect<unknown, unknown, Store | InstanceType<Shards>>) => {
  const shards = new Servers().partitions(2)
  return simulate(Effect.provide(test(shards), Layer.provideMerge(shards.at(0), shards.layer)))
}

const errorsOf = (collection: { readonly name: string }, maxIndexEntries?: number) =>
  Effect.map(Migrations.check([collection], { maxIndexEntries }), (all) =>
    all.flatMap(({ message, severity }) => (severity === "error" ? [message] : [])).join("\n")
  )

const start = (collection: { readonly name: string }) => Effect.scoped(Layer.build(Migrations.layerCheck([collection])))

it("check and layerCheck reject a missing partitionBy or a global unique index, but only in a partition", () =>
  inPartition(() =>
    Effect.gen(function* () {
      const refused = [
        [DMap.make("map", shape), "partitionBy"],
        [DSet.make("set", { value: Int }), "partitionBy"],
        [DCounter.byKey("counts", { key: Int }), "partitionBy"],
        [DMap.indexed("map", { ...shape, partitionBy: byKey, indexes: indexes(true) }), "perPartition"]
      ] as const
      for (const [collection, advice] of refused) {
        assert.include(yield* errorsOf(collection), advice)
        assert.include(String(yield* Effect.flip(start(collection))), advice)
        assert.strictEqual(yield* Effect.provide(errorsOf(collection), Store.layerMemory), "")
      }
      yield* map.set(own, { code: 1 })
      const indexed = DMap.indexed("map", { ...shape, partitionBy: byKey, indexes: indexes("perPartition") })
      for (const each of [map, local, indexed, DJobs.make("jobs", { value: Int })])
        assert.strictEqual(yield* errorsOf(each), "")
      assert.match(yield* errorsOf(DMap.make("map", { key: Int, value: Int })), /Schema[^]*partitionBy/)
    })
  ))

it("check reports misplaced keys of maps, sets and counters, unless they have expired", () =>
  simulate(
    Effect.gen(function* () {
      // Each step is a process of its own, so none is left to evict the entries.
      const shards = new Servers().partitions(2)
      const run = Effect.provide(Layer.provide(shards.at(0), shards.layer))
      const timeToLive = "1 minute"
      const make = (partitionBy: typeof byKey | "local") =>
        [
          DMap.make("map", { ...shape, partitionBy, timeToLive }),
          DSet.make("set", { value: Int, partitionBy, timeToLive }),
          DCounter.byKey("counts", { key: Int, partitionBy, timeToLive })
        ] as const
      const [map, set, counts] = make("local")
      for (const key of [own, foreign])
        yield* run(Effect.all([map.set(key, { code: 1 }), set.add(key), counts.add(key, 1)]))
      for (const each of make(byKey)) {
        const lines = (yield* run(errorsOf(each))).split("\n").filter((line) => line.startsWith("- "))
        assert.strictEqual(lines.length, 1)
        assert.include(lines[0], `(key ${foreign}) belongs to partition 1`)
      }
      yield* Effect.sleep(timeToLive)
      for (const each of make(byKey)) assert.strictEqual(yield* run(errorsOf(each)), "")
    })
  ))

it("check reports a misplaced counter that never expires", () =>
  inPartition(() =>
    Effect.gen(function* () {
      yield* DCounter.byKey("counts", { key: Int, partitionBy: "local" }).add(foreign, 1)
      assert.include(yield* errorsOf(DCounter.byKey("counts", { key: Int, partitionBy: byKey })), "belongs to")
    })
  ))

it("check lists at most ten misplaced keys, and reports keys for which partitionBy fails", () =>
  inPartition(() =>
    Effect.gen(function* () {
      yield* local.setMany(Array.from({ length: 40 }, (_, key) => [key, { code: key }] as const))
      assert.strictEqual((yield* errorsOf(map)).match(/belongs to/g)!.length, 10)
      assert.strictEqual(yield* errorsOf(map, 0), "")
      const halves = DMap.make("map", { ...shape, partitionBy: (key) => key / 2 })
      assert.match(yield* errorsOf(halves), /\(key 1\) has no partition .*whole number/)
    })
  ))

it("layerCheck only logs misplaced entries, migrate leaves them, and the advised `send` moves them", () =>
  inPartition((shards) =>
    Effect.gen(function* () {
      yield* local.setMany([own, foreign].map((key) => [key, { code: key }] as const))
      const migrations = [Migrations.migration(shape.value, ({ code }) => code)]
      const next = DMap.make("map", { key: Int, value: Int, partitionBy: byKey, migrations })
      const logs: Array<string> = []
      yield* start(next).pipe(
        Effect.provide(Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])),
        Effect.provideService(References.MinimumLogLevel, "Warn")
      )
      assert.include(logs.join(), "belongs to partition 1")
      assert.strictEqual((yield* Migrations.migrate(next)).rewritten, 2)
      assert.include(yield* errorsOf(next), "belongs to partition 1")

      const moves = DJobs.make("moves", { value: Schema.Tuple([Int, Int]) })
      const move = ([key, value]: readonly [number, number]) =>
        Tx.transact(Effect.andThen(next.remove(key), shards.send(moves, key, [key, value])))
      const strays = Stream.filter(next.stream(), ([key]) => Partitions.indexOf(key, 2) !== 0)
      yield* Stream.runForEach(strays, move)
      const arrive = moves.process(([key, value], run) =>
        Tx.transact(Effect.andThen(next.set(key, value), run.complete()))
      )
      yield* Effect.provide(arrive, shards.at(1))
      assert.deepStrictEqual(yield* shards.all(errorsOf(next)), ["", ""])
      assert.deepStrictEqual(yield* Effect.provide(next.get(foreign), shards.get(foreign)), Option.some(foreign))
    })
  ))
