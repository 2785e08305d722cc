/**
 * A bound of a range may be a prefix of a tuple key. These tests check which such bounds are valid. The exported suite
 * tests what they select.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { DMap, DSet, Store } from "../../../src/index.ts"

it.effect("a bound must be a non-empty prefix of the key, with parts of the right types", () =>
  Effect.gen(function* () {
    const events = DMap.make("events", { key: Schema.Tuple([Schema.Date, Schema.String]), value: Schema.Int })
    yield* events.setMany([1, 2].map((n) => [[new Date(n), "a"], n]))
    expect(yield* events.values({ through: [new Date(1)] })).toEqual([1])
    const refused = [
      // @ts-expect-error It would select everything.
      events.removeRange({ from: [] }),
      // @ts-expect-error The first part is a date.
      events.count({ from: ["a"] }),
      // @ts-expect-error `prefix` selects equal first parts.
      events.count({ equals: [new Date(1)] })
    ]
    for (const call of refused) expect((yield* Effect.flip(call)).reason._tag).toBe("InvalidInput")
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("in keys of different lengths, a bound that is a whole key stands only for that key", () =>
  Effect.gen(function* () {
    const { Int } = Schema
    const paths = DSet.make("paths", { value: Schema.Union([Schema.Tuple([Int, Int]), Schema.Tuple([Int, Int, Int])]) })
    yield* paths.addMany([
      [1, 1],
      [1, 1, 1]
    ])
    expect(yield* paths.values({ through: [1, 1] })).toEqual([[1, 1]])
    expect(yield* paths.values({ through: [1] })).toHaveLength(2)
  }).pipe(Effect.provide(Store.layerMemory))
)
