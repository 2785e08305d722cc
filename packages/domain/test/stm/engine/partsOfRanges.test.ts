/** A transaction reads a part of a range that it has fetched without another round trip. */
import { Array, Effect, Layer, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { DMap, Store, Tx } from "../../../src/index.ts"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../support/FarStore.ts"
import { Prng } from "../../../testing/Prng.ts"

const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
const keys = Array.range(0, 199)

const onFarStore = <A>(transaction: Effect.Effect<A, unknown, any>) => {
  const store = MemoryBackend.make()
  let reads = 0
  const far = FarStore.uncached(store, { there: Effect.sync(() => void reads++) })
  const on = (backend: Backend["Service"]) => Effect.provide(Store.layer(Layer.succeed(Backend, backend)))
  return Effect.gen(function* () {
    yield* on(store)(map.setMany(keys.map((key) => [key, key])))
    const counted = Effect.andThen(map.size, () => {
      reads = 0
      return Effect.map(Tx.transact(transaction), (result) => ({ result, reads }))
    })
    return yield* on(far)(counted as Effect.Effect<{ result: A; reads: number }, unknown, Store>)
  }).pipe(Effect.runPromise)
}

it("100 takes share the round trip of a read of their keys", async () => {
  const takes = Effect.replicateEffect(map.takeFirst(), 100)
  const { reads, result } = await onFarStore(Effect.andThen(map.keys({ limit: 101 }), takes))
  expect(result.map((found) => Option.getOrThrow(found)[0])).toEqual(keys.slice(0, 100))
  expect(reads).toBeLessThan(5)
})

it.each([1, 2, 3, 4])("ranges within and beyond earlier ones have the right keys, with seed %i", async (seed) => {
  const prng = new Prng(seed)
  const ranges = Array.makeBy(150, () => {
    const from = prng.between(0, 205)
    return { from, until: prng.pick([300, 300, from + 12]), limit: prng.pick([1, 2, 5, 40]), reverse: prng.chance(0.3) }
  })
  const expected = ranges.map(({ from, limit, reverse, until }) => {
    const within = keys.filter((key) => from <= key && key < until)
    return (reverse ? within.toReversed() : within).slice(0, limit)
  })
  expect((await onFarStore(Effect.forEach(ranges, (range) => map.keys(range)))).result).toEqual(expected)
})
