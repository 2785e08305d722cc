/**
 * Tests for any implementation of Effect's `BackingPersistence`, which keeps results for `Persistence`. Each test uses
 * two processes, `a` and `b`, that share their data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * PersistenceSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Persistence from "effect/persistence/Persistence"
import { TestClock } from "effect/testing"
import { assert, describe } from "@effect/vitest"
import { lawsFor, type Options } from "./lawsFor.ts"

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<Persistence.BackingPersistence>): void => {
  describe(`${name} > BackingPersistence`, () => {
    const law = lawsFor(Persistence.BackingPersistence, options)

    law("values are returned as they were set, in every process and in the requested order", (a, b) =>
      Effect.gen(function* () {
        const [mine, yours] = [yield* a.make("users"), yield* b.make("users")]
        const value = { _tag: "Success", value: [1, null, { text: "grün \ud800" }] }
        yield* mine.set("one", value, undefined)
        yield* mine.setMany([
          ["two", { n: 1 }, undefined],
          ["three", [3], undefined],
          ["two", { n: 2 }, undefined]
        ])
        assert.deepStrictEqual(yield* yours.get("one"), value)
        const many = yield* yours.getMany(["three", "none", "two", "three"])
        assert.deepStrictEqual(many, [[3], undefined, { n: 2 }, [3]])
        yield* yours.remove("one")
        yield* yours.remove("none")
        assert.isUndefined(yield* mine.get("one"))
      })
    )

    law("stores are separate, whatever characters their names have", (a, b) =>
      Effect.gen(function* () {
        const names = ["a", "a:b", "a%3Ab", "A", ""]
        for (const name of names) yield* (yield* a.make(name)).set("b:c", { name }, undefined)
        yield* (yield* b.make("a")).clear
        for (const name of names) {
          assert.deepStrictEqual(yield* (yield* b.make(name)).get("b:c"), name === "a" ? undefined : { name })
        }
      })
    )

    law("keys can be long", (a, b) =>
      Effect.gen(function* () {
        const [mine, yours] = [yield* a.make("prompts"), yield* b.make("prompts")]
        const long = "why? ".repeat(2_000)
        yield* mine.set(long, { n: 1 }, undefined)
        yield* mine.set(`${long}!`, { n: 2 }, undefined)
        assert.deepStrictEqual(yield* yours.getMany([`${long}!`, long]), [{ n: 2 }, { n: 1 }])
        yield* yours.remove(long)
        assert.isUndefined(yield* mine.get(long))
      })
    )

    law("a value is there until its time has passed, and a new one has its own time", (a, b) =>
      Effect.gen(function* () {
        const [mine, yours] = [yield* a.make("users"), yield* b.make("users")]
        const hour = Duration.hours(1)
        yield* mine.set("short", { n: 1 }, hour)
        yield* mine.setMany([
          ["long", { n: 2 }, Duration.hours(2)],
          ["kept", { n: 3 }, hour]
        ])
        yield* yours.set("kept", { n: 4 }, undefined)
        const all = yours.getMany(["short", "long", "kept"])
        yield* TestClock.adjust(Duration.toMillis(hour) - 1)
        assert.deepStrictEqual(yield* all, [{ n: 1 }, { n: 2 }, { n: 4 }])
        yield* TestClock.adjust(1)
        assert.deepStrictEqual(yield* all, [undefined, { n: 2 }, { n: 4 }])
        yield* TestClock.adjust(hour)
        assert.deepStrictEqual(yield* all, [undefined, undefined, { n: 4 }])
      })
    )
  })
}
