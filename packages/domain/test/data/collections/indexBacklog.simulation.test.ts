/**
 * The indexes of a `DMap` stay correct, and within the store's limits, under a large backlog: a program without the
 * index has written very many entries, or each entry has many index keys.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import { Backend, type ReadReply, type ReadRequest } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { LimitExceeded, type StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import { withShortResponses } from "../../support/internal/ShortResponses.ts"

const options = { key: Schema.Int, value: Schema.Struct({ n: Schema.Int }) }
const plain = DMap.make("numbers", options)
const newer = DMap.make("numbers", {
  key: Schema.Int,
  value: Schema.Struct({ text: Schema.String }),
  migrations: [Migrations.migration(options.value, ({ n }) => ({ text: `${n}` }))]
})
const numbers = DMap.indexed("numbers", {
  ...options,
  indexes: { same: { key: Schema.Int, of: ({ n }) => [n], unique: true } }
})

/** Writes 7,000 entries without the index: more than one transaction can index. */
const fill = (from: number) =>
  Effect.forEach([0, 1, 2, 3, 4, 5, 6], (part) => {
    const first = from + part * 1_000
    return plain.setMany(Array.from({ length: 1_000 }, (_, i) => [first + i, { n: first + i }] as const))
  })

for (const wrap of [false, true]) {
  const memory = MemoryBackend.layer({ limits: { requestWrites: 11_000 } })
  it(`an index catches up on a backlog in several commits, ${wrap ? "without" : "with"} the synchronous methods`, () =>
    Effect.gen(function* () {
      yield* numbers.set(-1, { n: -1 })
      // The program with the index can't decode these entries, and their keys sort first.
      const unreadable = Array.from({ length: 600 }, (_, i) => i - 1_000)
      yield* newer.setMany(unreadable.map((key) => [key, { text: "" }] as const))
      yield* fill(0)
      const results = yield* numbers.by.same.results({ from: 6_999 })
      expect(results.map(([key]) => key)).toEqual([6_999, ...unreadable])
      yield* plain.removeMany(unreadable)
      expect(yield* numbers.by.same.entries({ equals: 6_999 })).toEqual([[6_999, { n: 6_999 }]])
      yield* fill(10_000)
      expect((yield* Effect.flip(numbers.set(-2, { n: 16_999 }))).reason._tag).toBe("NotUnique")
      yield* fill(20_000)
      const both = Effect.all([numbers.get(-1), numbers.by.same.entries({ from: 26_999 })])
      expect((yield* Tx.transact(both))[1]).toEqual([[26_999, { n: 26_999 }]])
    }).pipe(Effect.provide(Store.layer(wrap ? withoutSyncMethods(memory) : memory)), Effect.runPromise))
}

/** A store over a network that calls `onRead` with what it reads. */
const observed = (onRead: (request: ReadRequest, reply: ReadReply) => Effect.Effect<void, StoreError>) =>
  Layer.effect(
    Backend,
    Effect.map(Backend, ({ sync: _, ...backend }) =>
      Backend.of({
        ...backend,
        read: (request) => Effect.tap(backend.read(request), (reply) => onRead(request, reply))
      })
    )
  ).pipe(Layer.provide(MemoryBackend.layer()))

it("an index shows thousands of unindexed writes of its own transaction", () =>
  Effect.gen(function* () {
    yield* numbers.set(-1, { n: -1 })
    const changeAndRead = Effect.andThen(fill(0), numbers.by.same.entries({ equals: 6_999 }))
    expect(yield* Tx.transact(changeAndRead)).toEqual([[6_999, { n: 6_999 }]])
    expect(yield* numbers.size).toBe(7_001)
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer({ limits: { requestWrites: 30_000 } }))), Effect.runPromise))

it("an index reads the entries of another program in batches", async () => {
  let most = 0
  const counting = observed(({ keys }) => Effect.sync(() => void (most = Math.max(most, keys.length))))
  await Effect.gen(function* () {
    yield* numbers.set(-1, { n: -1 })
    yield* fill(0)
    most = 0
    expect(yield* numbers.by.same.entries({ equals: 6_999 })).toEqual([[6_999, { n: 6_999 }]])
    expect(most).toBeLessThan(1_000)
  }).pipe(Effect.provide(Store.layer(counting)), Effect.runPromise)
})

it("`setMany` checks its unique keys in a few round trips", async () => {
  let reads = 0
  await Effect.gen(function* () {
    yield* numbers.set(-1, { n: -1 })
    reads = 0
    yield* numbers.setMany(Array.from({ length: 200 }, (_, i) => [i, { n: i }] as const))
    expect(reads).toBeLessThan(6)
  }).pipe(Effect.provide(Store.layer(observed(() => Effect.sync(() => void reads++)))), Effect.runPromise)
})

it("an index is built from entries that are together too large for one message", async () => {
  const tooLarge = storeError(
    new LimitExceeded({ message: "too large", limit: "maxFrameBytes", max: 100, actual: 101 })
  )
  const small = observed((_, { cells, ranges }) =>
    cells.length + ranges.flat().length > 100 ? Effect.fail(tooLarge) : Effect.void
  )
  await Effect.gen(function* () {
    for (let i = 0; i < 300; i += 50) yield* plain.setMany(Array.from({ length: 50 }, (_, j) => [i + j, { n: i + j }]))
    expect(yield* numbers.by.same.entries({ equals: 299 })).toEqual([[299, { n: 299 }]])
  }).pipe(Effect.provide(Store.layer(small)), Effect.runPromise)
})

it("an index catches up on another program's entries that together exceed one message", () =>
  Effect.gen(function* () {
    const options = { key: Schema.Int, value: Schema.String }
    const texts = DMap.indexed("texts", {
      ...options,
      indexes: { start: { key: Schema.String, of: (text) => [text.slice(0, 3)], unique: true } }
    })
    yield* texts.set(0, "first")
    const others = DMap.make("texts", options)
    for (let i = 100; i < 200; i++) yield* others.set(i, `${i}${"x".repeat(1_000)}`)
    expect((yield* texts.by.start.entries({ equals: "199" })).map(([key]) => key)).toEqual([199])
    yield* others.set(200, `200${"x".repeat(1_000)}`)
    expect((yield* Effect.flip(texts.set(1, "200"))).reason._tag).toBe("NotUnique")
  }).pipe(
    Effect.provide(
      Store.layer(
        Layer.sync(Backend, () => withShortResponses(MemoryBackend.make({ limits: { requestBytes: 20_000 } })))
      )
    ),
    Effect.runPromise
  ))

it("an index with many keys per entry is built, read and cleared within the limits of a commit", () =>
  Effect.gen(function* () {
    const entries = (count: number) => Array.from({ length: count }, (_, i) => [i, { n: i }] as const)
    const keys = { key: Schema.Int, of: ({ n }: { readonly n: number }) => entries(12).map(([i]) => 100 * n + i) }
    const words = DMap.indexed("numbers", { ...options, indexes: { keys } })
    const fill = (count: number, timeToLive?: number) =>
      Effect.forEach(Array.from({ length: count / 100 }), (_, part) =>
        words.setMany(entries(count).slice(100 * part, 100 * part + 100), { timeToLive })
      )
    yield* plain.setMany(entries(600))
    expect(yield* words.by.keys.get(59_911)).toEqual([[599, { n: 599 }]])
    yield* plain.setMany(entries(600))
    expect(yield* words.by.keys.get(59_911)).toEqual([[599, { n: 599 }]])
    yield* words.clear
    yield* fill(1_200)
    yield* words.clear
    expect(yield* words.size).toBe(0)
    yield* fill(600, 0)
    const items = encode(["numbers", true])
    const left = Operation.make(Store, "left", (tx) => tx.range({ start: items, end: prefixEnd(items) }).length)
    while ((yield* left) > 0) yield* Effect.sleep(10)
  }).pipe(
    Effect.provide(Store.layer(MemoryBackend.layer({ limits: { requestWrites: 6_000, deleteRangeKeys: 6_000 } }))),
    Effect.runPromise
  ))
