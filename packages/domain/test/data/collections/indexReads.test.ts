/**
 * What a read of an index costs, and that its optimizations return no wrong row. A writer without the index leaves the
 * old index cells stale, and sets a "stale flag" for the entry.
 */
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const numbers = (length: number) => Array.from({ length }, (_, i) => i)

const options = { key: Schema.Int, value: Schema.Array(Schema.Int) }
const pair = Schema.Tuple([Schema.Int, Schema.Int])

const feedOf = (onCall = () => {}) => {
  const of = (readers: ReadonlyArray<number>, id: number) => {
    onCall()
    return readers.map((each) => [each, id] as const)
  }
  return DMap.indexed("feed", { ...options, indexes: { reader: { key: pair, of } } })
}

const inMemory = <E>(test: Effect.Effect<void, E, Store>) => Effect.runPromise(Effect.provide(test, Store.layerMemory))

it("a page takes one round trip for its index cells, and one for its entries", () =>
  new Sim({ seed: 1 }).run(
    Effect.gen(function* () {
      const far = FarStore.uncached(MemoryBackend.make())
      let reads = 0
      const { run } = yield* FarStore.openProcess({
        ...far,
        read: (request) => {
          reads++
          return far.read(request)
        }
      })
      const feed = feedOf()
      yield* run(feed.setMany(numbers(9).map((id) => [id, [1, 2]])))
      const { next } = yield* run(feed.by.reader.page({ prefix: [1], limit: 4 }))
      reads = 0
      const { entries } = yield* run(feed.by.reader.page({ prefix: [1], limit: 4, cursor: next }))
      expect([entries.map(([id]) => id), reads]).toEqual([[4, 5, 6, 7], 2])
    }).pipe(Effect.scoped, Effect.orDie)
  ))

it("reads compute the many index keys of an entry once, until the entry changes", () =>
  inMemory(
    Effect.gen(function* () {
      let calls = 0
      const feed = feedOf(() => void calls++)
      yield* feed.setMany(numbers(5).map((id) => [id, numbers(20)]))
      calls = 0
      for (const reader of numbers(20)) expect(yield* feed.by.reader.entries({ prefix: [reader] })).toHaveLength(5)
      expect(calls).toBe(5)
      // This writer leaves the index cells of the old value.
      yield* DMap.make("feed", options).set(3, numbers(10))
      expect(yield* feed.by.reader.entries({ prefix: [9] })).toHaveLength(5)
      expect((yield* feed.by.reader.entries({ prefix: [10] })).map(([id]) => id)).toEqual([0, 1, 2, 4])
    })
  ))

it.each<readonly [string, Schema.Codec<any, any>, (n: number) => unknown]>([
  ["a transformation", Schema.DateFromMillis, (n) => new Date(n)],
  ["bytes", Schema.Uint8Array, (n) => Uint8Array.of(n)],
  ["tuples of any length", Schema.Array(Schema.Int), (n) => numbers(n)]
])("stale index cells are distinguished from current ones, if index keys have %s", (_, key, keyOf) =>
  inMemory(
    Effect.gen(function* () {
      const at = { key: key as Schema.Codec<unknown, string>, of: (all: ReadonlyArray<number>) => all.map(keyOf) }
      const map = DMap.indexed("map", { ...options, indexes: { at } })
      yield* map.set(1, [1, 2, 3, 4, 5])
      yield* DMap.make("map", options).set(1, [2, 4, 5, 6])
      const found = yield* Effect.forEach(numbers(7), (n) => map.by.at.get(keyOf(n)))
      expect(found.map(({ length }) => length)).toEqual([0, 0, 1, 0, 1, 1, 1])
    })
  )
)

const plain = DMap.make("map", options)
const at = { key: Schema.Int, of: (all: ReadonlyArray<number>) => all }

it("`count` ignores stale index cells, even if there are too many stale flags to read them all", () =>
  inMemory(
    Effect.gen(function* () {
      const map = DMap.indexed("map", { ...options, indexes: { at } })
      yield* map.setMany(numbers(300).map((id) => [id, [1]]))
      const emptied = plain.setMany(numbers(300).map((id) => [id, []]))
      expect(yield* Tx.transact(Effect.andThen(emptied, map.by.at.count({ equals: 1 })))).toBe(0)
    })
  ))

it("a write of a unique key fails if an entry has that key, even behind many stale cells", () =>
  inMemory(
    Effect.gen(function* () {
      const map = DMap.indexed("map", { ...options, indexes: { at: { ...at, unique: true } } })
      yield* Effect.andThen(map.set(0, [1]), plain.setMany(numbers(7).map((id) => [id, [1]])))
      expect(yield* map.by.at.count({ equals: 1 })).toBe(7)
      const emptied = plain.setMany(numbers(6).map((id) => [id, []]))
      const error = yield* Effect.flip(Tx.transact(Effect.andThen(emptied, map.set(9, [1]))))
      expect(error.message).toContain("as entry 6")
    }).pipe(Effect.provide(Logger.layer([])))
  ))

it("the removal of stale cells keeps a flag that a writer sets again meanwhile", () =>
  FarStore.beforeEachCall("commit", ({ fast, overtaken }) =>
    Effect.gen(function* () {
      const map = DMap.indexed("map", { ...options, indexes: { at } })
      yield* fast(Effect.andThen(map.set(1, [1]), plain.set(1, [2])))
      yield* overtaken(Migrations.migrate(map), plain.set(1, [3]))
      expect(yield* fast(map.by.at.count())).toBe(1)
    })
  ).pipe((test) => new Sim().run(test)))
