/**
 * What totals (maintained aggregates of a map) cost on a store across a network, and what `DMap.indexed` refuses. Their
 * laws are in `totalLaws.ts`.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText } from "../../support/collections/archiveLaws.ts"
import { cellsOf } from "../../support/collections/indexChangeLaws.ts"
import * as FarStore from "../../support/FarStore.ts"

const options = { key: Schema.Int, value: Schema.Int }
const all = { key: Schema.Null, of: () => [null], sum: (amount: number) => amount }
const plain = DMap.make("amounts", options)
const amounts = DMap.indexed("amounts", { ...options, totals: { all } })
const keys = (length: number, from = 0) => Array.from({ length }, (_, i) => from + i)

it("totals need few round trips, however many entries there are", async () => {
  const seen = { trips: 0, cells: 0 }
  const counting = Layer.effect(
    Backend,
    Effect.map(Backend, ({ sync: _, ...backend }) =>
      Backend.of({
        ...backend,
        read: (request) =>
          Effect.tap(backend.read(request), ({ cells, ranges }) =>
            Effect.sync(() =>
              Object.assign(seen, { trips: seen.trips + 1, cells: seen.cells + cells.length + ranges.flat().length })
            )
          )
      })
    )
  ).pipe(Layer.provide(MemoryBackend.layer()))
  const costOf = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.suspend(() => {
      Object.assign(seen, { trips: 0, cells: 0 })
      return Effect.map(self, () => ({ ...seen }))
    })
  await Effect.gen(function* () {
    yield* Effect.all([amounts.set(-1, 1), plain.set(-2, 1), amounts.set(-3, 1)])
    expect((yield* costOf(amounts.setMany(keys(200).map((key) => [key, key])))).trips).toBe(1)
    yield* amounts.setMany(keys(1_500).map((key) => [key, key]))
    expect((yield* costOf(amounts.modify(1, (amount) => amount + 1))).trips).toBe(1)
    yield* amounts.totals.all.get(null)
    expect(yield* costOf(amounts.totals.all.get(null))).toEqual({ trips: 1, cells: 4 })
    expect((yield* costOf(amounts.removeMany(keys(100)))).trips).toBeLessThanOrEqual(3)
    expect((yield* costOf(plain.removeMany(keys(100, 100)))).trips).toBeLessThanOrEqual(3)
    yield* plain.setMany(keys(100).map((key) => [key, key]))
    expect((yield* costOf(amounts.totals.all.get(null))).trips).toBeLessThanOrEqual(6)
    expect((yield* costOf(plain.clear)).trips).toBeLessThanOrEqual(10)
    expect(yield* amounts.totals.all.get(null)).toEqual({ count: 0, sum: 0 })
  }).pipe(Effect.provide(Store.layer(counting)), Effect.runPromise)
})

it("a total that overflows does not stop the indexes of its map", () =>
  Effect.gen(function* () {
    yield* plain.setMany(keys(600).map((key) => [key, Number.MAX_SAFE_INTEGER - key]))
    const both = DMap.indexed("amounts", {
      ...options,
      totals: { all },
      indexes: { id: { key: Schema.Int, of: (_, key) => [key] } }
    })
    expect(yield* both.by.id.get(599)).toHaveLength(1)
    expect((yield* Effect.flip(both.totals.all.get(null))).reason._tag).toBe("InvalidInput")
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

it("a total is exact or refused after each step of an import that replaces the entries of its map", () =>
  Effect.gen(function* () {
    const { sync: _, ...backend } = MemoryBackend.make()
    const reader = yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))
    const seen: Array<readonly [number, number]> = []
    let refusals = 0
    const look = Tx.transact(Effect.all([amounts.totals.all.get(null), plain.keys()])).pipe(
      Effect.map(([{ count }, { length }]) => seen.push([count, length])),
      Effect.catchReason("StoreError", "Unavailable", () => Effect.succeed(refusals++)),
      Effect.provide(reader)
    )
    const observed = Backend.of({ ...backend, commit: (batch) => Effect.tap(backend.commit(batch), look) })
    yield* Effect.gen(function* () {
      yield* amounts.set(-1, 1)
      const text = yield* exportText([plain])
      yield* amounts.setMany(keys(1_200).map((key) => [key, 1]))
      yield* Effect.provide(importText([plain], text, true), Store.layer(Layer.succeed(Backend, observed)))
      expect(yield* amounts.totals.all.get(null)).toEqual({ count: 1, sum: 1 })
      expect(yield* DMap.storedIndexes(amounts)).toMatchObject([{ state: "ready", isTotal: true }])
    }).pipe(Effect.provide(reader))
    expect(refusals).toBeGreaterThan(1)
    expect(seen.filter(([count, length]) => count !== length)).toEqual([])
  }).pipe(Effect.scoped, Effect.runPromise))

it("a total can't have the name of an index, but can replace one", async () => {
  const indexes = { all: { key: Schema.Null, of: all.of } }
  expect(() => DMap.indexed("amounts", { ...options, indexes, totals: { all } })).toThrow("has the name of an index")
  await Effect.gen(function* () {
    const indexed = DMap.indexed("amounts", { ...options, indexes })
    yield* Effect.andThen(indexed.set(1, 5), amounts.set(2, 7))
    expect(yield* amounts.totals.all.get(null)).toEqual({ count: 2, sum: 12 })
    expect(yield* indexed.by.all.get(null)).toHaveLength(2)
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
})

it("a short-lived process that reads a total in a transaction catches up on writes made without the total", async () => {
  const backend = FarStore.remote(MemoryBackend.make(), { there: Effect.yieldNow, back: Effect.yieldNow })
  const inProcess = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.runPromise(Effect.provide(self, Store.layer(Layer.succeed(Backend, backend))))
  await inProcess(amounts.set(1, 1))
  const { length } = await inProcess(cellsOf("amounts"))
  await inProcess(plain.set(1, 2))
  expect(await inProcess(cellsOf("amounts"))).toHaveLength(length + 1)
  expect(await inProcess(Tx.transact(amounts.totals.all.get(null)))).toEqual({ count: 1, sum: 2 })
  expect(await inProcess(cellsOf("amounts"))).toHaveLength(length)
})

it("a total whose `sum` uses the key fails with Undecodable if only a newer release can read a key", () =>
  Effect.gen(function* () {
    const signed = { ...all, of: (_: number) => [null], sum: (n: number, key: string) => (key === "in" ? n : -n) }
    const old = DMap.indexed("flows", { key: Schema.Literals(["in", "out"]), value: Schema.Int, totals: { signed } })
    yield* old.set("in", 1)
    yield* DMap.make("flows", { key: Schema.Literals(["in", "out", "gift"]), value: Schema.Int }).set("gift", 5)
    expect((yield* Effect.flip(old.totals.signed.get(null))).reason._tag).toBe("Undecodable")
  }).pipe(Effect.provide([Store.layerMemory, Logger.layer([])]), Effect.runPromise))
