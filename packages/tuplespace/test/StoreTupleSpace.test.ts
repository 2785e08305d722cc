/** Runs the tuple space suite on the store in memory, with and without its synchronous methods. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Schedule, Schema, SchemaGetter } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { withShortResponses } from "@weft/domain/test/internal/ShortResponses"
import { until } from "@weft/domain/test/until"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"
import { provideStore, countRangeReads, countWakeUps } from "./support/provideStore.ts"
import * as TupleSpaceSuite from "./support/TupleSpaceSuite.ts"

const asyncVariant = () =>
  Layer.sync(Backend, () => {
    const { sync: _, ...rest } = MemoryBackend.make()
    return Backend.of(rest)
  })

for (const [name, backend] of [
  ["the store in memory", MemoryBackend.layer],
  ["an asynchronous store", asyncVariant]
] as const) {
  TupleSpaceSuite.suite(`a tuple space in ${name}`, {
    backend,
    seriesLength: 200,
    steps: 400,
    make: (definition) =>
      Effect.map(Layer.build(Store.layer(backend())), (context) => ({
        space: provideStore(StoreTupleSpace.make("jobs", definition), context),
        other: provideStore(StoreTupleSpace.make("other", definition), context),
        wakeUps: countWakeUps(context),
        rangeReads: countRangeReads(context)
      }))
  })
}

it.live("a take can wait for a value that JSON can't represent", () =>
  Effect.gen(function* () {
    const space = StoreTupleSpace.make("sums", { tuple: Schema.Tuple([Schema.Struct({ total: Schema.BigInt })]) })
    const taker = yield* Effect.forkChild(space.take([{ total: 1n }]))
    const context = yield* Effect.context<Store>()
    yield* until(
      Effect.provide(
        Effect.map(space.interests, ({ length }) => length === 1),
        context
      )
    )
    yield* space.out([{ total: 2n }])
    yield* space.out([{ total: 1n }])
    assert.deepStrictEqual(yield* Fiber.join(taker), [{ total: 1n }])
  }).pipe(Effect.provide(Store.layerMemory))
)

/** Stores 20 of the `large` texts in a commit, and returns 40 in a response. */
const smallStore = () =>
  Store.layer(Layer.sync(Backend, () => withShortResponses(MemoryBackend.make({ limits: { requestBytes: 20_000 } }))))
const large = "x".repeat(900)
const tuple = Schema.Tuple([Schema.Int, Schema.String])

it.live("large tuples are found and removed, even if the store truncates its responses", () =>
  Effect.gen(function* () {
    const space = StoreTupleSpace.make("large", { tuple })
    for (let i = 0; i < 100; i++) yield* space.out([i, large])
    assert.strictEqual(yield* space.count([any, any]), 100)
    assert.deepStrictEqual(yield* space.take([59, any]), [59, large])
    const expired = StoreTupleSpace.make("expired", { tuple, maxTuples: 60 })
    for (let i = 0; i < 60; i++) yield* expired.out([i, large], { timeToLive: 0 })
    yield* Effect.retry(expired.out([60, large]), Schedule.upTo(Schedule.spaced(10), { times: 500 }))
  }).pipe(Effect.provide(smallStore()))
)

it.live("maxTuples can be added, changed and removed, and counts the tuples of all processes", () =>
  Effect.gen(function* () {
    const spaceOf = (maxTuples?: number) => StoreTupleSpace.make("changed", { tuple, maxTuples })
    const fill = Effect.fnUntraced(function* (maxTuples: number) {
      const space = spaceOf(maxTuples)
      yield* Effect.ignore(Effect.forever(space.out([0, ""])))
      return yield* space.count([any, any])
    })
    for (let i = 0; i < 5; i++) yield* spaceOf().out([i, ""])
    assert.deepStrictEqual([yield* fill(8), yield* fill(100), yield* fill(3)], [8, 100, 100])
    for (let i = 0; i < 99; i++) yield* spaceOf([undefined, 100, 3][i % 3]).take([any, any])
    assert.strictEqual(yield* fill(3), 3)
    yield* spaceOf().out([0, ""])
    assert.strictEqual(yield* fill(6), 6)
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("tuples with an asynchronous codec are decoded concurrently, and collect moves each once", () =>
  Effect.gen(function* () {
    let running = 0
    let most = 0
    const asyncVariant = SchemaGetter.transformEffect((text: string) =>
      Effect.gen(function* () {
        most = Math.max(most, ++running)
        yield* Effect.yieldNow
        running--
        return text
      })
    )
    const text = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: asyncVariant, encode: asyncVariant }))
    const definition = { tuple: Schema.Tuple([Schema.Int, text]), maxTuples: 3 }
    const from = StoreTupleSpace.make("from", definition)
    const into = StoreTupleSpace.make("into", definition)
    for (let i = 0; i < 3; i++) yield* from.out([i, `${i}`])
    assert.strictEqual(most, 1)
    assert.strictEqual((yield* from.readAll([any, any])).length, 3)
    assert.isAbove(most, 1)
    assert.strictEqual(yield* from.collect([any, any], into), 3)
    assert.deepStrictEqual(
      (yield* into.takeAll([any, any])).map(([i]) => i),
      [0, 1, 2]
    )
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("60 waiting takers all get their large tuples, although these don't fit in one commit", () =>
  Effect.gen(function* () {
    const space = StoreTupleSpace.make("awaited", { tuple })
    const numbers = Array.from({ length: 60 }, (_, i) => i)
    const takers = yield* Effect.forkChild(
      Effect.forEach(numbers, () => space.take([any, any]), { concurrency: "unbounded" })
    )
    const context = yield* Effect.context<Store>()
    yield* until(
      Effect.provide(
        Effect.map(space.interests, ({ length }) => length === numbers.length),
        context
      )
    )
    yield* Effect.forEach(numbers, (i) => space.out([i, large]), { concurrency: "unbounded" })
    assert.lengthOf(yield* Fiber.join(takers), numbers.length)
  }).pipe(Effect.provide(smallStore()))
)
