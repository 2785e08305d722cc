/**
 * Tests for any implementation of Effect's `KeyValueStore`. Each test uses two processes, `a` and `b`, that share their
 * data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * KeyValueStoreSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Effect from "effect/Effect"
import * as KeyValueStore from "effect/persistence/KeyValueStore"
import { assert, describe } from "@effect/vitest"
import { lawsFor, type Options } from "./lawsFor.ts"

const bytes = Uint8Array.of(0, 255, 128, 10)

/** Keys that begin with `a%` are the second and the third. */
const keys = ["", "a%", "a%b\u{10ffff}", "a", "ab", "aB", "A%", "a&", "a_b", "é", "\u{10ffff}", "\u{1f600}x", "../a\0"]

const sorted = (all: ReadonlyArray<string>): ReadonlyArray<string> => all.slice().sort()

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<KeyValueStore.KeyValueStore>): void => {
  describe(`${name} > KeyValueStore`, () => {
    const law = lawsFor(KeyValueStore.KeyValueStore, options)

    law("strings and bytes are returned as they were set, in every process", (a, b) =>
      Effect.gen(function* () {
        yield* a.set("text", "grün \u{1f600}\0")
        yield* a.set("bytes", bytes)
        assert.strictEqual(yield* b.get("text"), "grün \u{1f600}\0")
        assert.deepStrictEqual(yield* b.getUint8Array("bytes"), bytes)
      })
    )

    law("a string reads as its UTF-8 bytes, and bytes as base64, even if one looks like the other", (a, b) =>
      Effect.gen(function* () {
        yield* a.set("text", "AP+A")
        yield* a.set("bytes", new TextEncoder().encode("plain"))
        assert.deepStrictEqual(yield* b.getUint8Array("text"), new TextEncoder().encode("AP+A"))
        assert.strictEqual(yield* b.get("bytes"), "cGxhaW4=")
        yield* b.set("bytes", "now a text")
        assert.strictEqual(yield* a.get("bytes"), "now a text")
      })
    )

    law("an absent key has no value, and modifying it stores nothing", (a) =>
      Effect.gen(function* () {
        assert.isUndefined(yield* a.get("none"))
        assert.isUndefined(yield* a.getUint8Array("none"))
        assert.isUndefined(yield* a.modify("none", () => "x"))
        assert.isUndefined(yield* a.modifyUint8Array("none", () => bytes))
        yield* a.remove("none")
        assert.isFalse(yield* a.has("none"))
        assert.isTrue(yield* a.isEmpty)
      })
    )

    law("every key counts, whatever characters it has", (a, b) =>
      Effect.gen(function* () {
        yield* Effect.forEach(keys, (key) => a.set(key, `of ${key}`))
        assert.strictEqual(yield* b.size, keys.length)
        assert.deepStrictEqual(sorted(yield* b.keys), sorted(keys))
        for (const key of keys) assert.strictEqual(yield* b.get(key), `of ${key}`)
        yield* b.remove("")
        assert.isFalse(yield* a.has(""))
        assert.strictEqual(yield* a.size, keys.length - 1)
        yield* a.clear
        assert.deepStrictEqual([yield* b.size, yield* b.isEmpty], [0, true])
      })
    )

    law("clearPrefix removes exactly the keys that begin with the prefix", (a, b) =>
      Effect.gen(function* () {
        for (const prefix of ["a%", "a", "\u{10ffff}", "\u{1f600}", "zz", ""]) {
          yield* Effect.forEach(keys, (key) => a.set(key, key))
          yield* a.clearPrefix(prefix)
          const left = keys.filter((key) => !key.startsWith(prefix))
          assert.deepStrictEqual(sorted(yield* b.keys), sorted(left), `after ${JSON.stringify(prefix)}`)
        }
      })
    )

    law("no modification is lost, however many processes modify a key concurrently", (a, b) =>
      Effect.gen(function* () {
        yield* a.set("count", "0")
        yield* a.set("bits", Uint8Array.of(0))
        const add = (store: KeyValueStore.KeyValueStore) =>
          Effect.andThen(
            store.modify("count", (count) => String(Number(count) + 1)),
            store.modifyUint8Array("bits", (bits) => Uint8Array.of(bits[0]! + 1))
          )
        const many = Array.from({ length: 100 }, (_, i) => add(i % 2 === 0 ? a : b))
        yield* Effect.all(many, { concurrency: "unbounded" })
        assert.strictEqual(yield* a.get("count"), "100")
        assert.deepStrictEqual(yield* b.getUint8Array("bits"), Uint8Array.of(100))
        assert.strictEqual(yield* a.modify("count", (count) => `${count}!`), "100!")
      })
    )

    law("changing bytes that were set or returned does not change the store", (a) =>
      Effect.gen(function* () {
        const mine = Uint8Array.of(1, 2, 3)
        yield* a.set("bytes", mine)
        mine[0] = 9
        ;(yield* a.getUint8Array("bytes"))![1] = 9
        assert.deepStrictEqual(yield* a.getUint8Array("bytes"), Uint8Array.of(1, 2, 3))
      })
    )
  })
}
