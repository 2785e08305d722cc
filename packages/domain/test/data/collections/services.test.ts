/** Collections must work the same if their value Schema needs a service, or encodes asynchronously. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { StoreError } from "../../../src/backend/StoreError.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"

/** Shifts each character of a string, and counts its calls. */
class Cipher extends Context.Service<Cipher, { readonly shift: number; calls: number }>()("test/Cipher") {}

const shifted = (by: (cipher: { readonly shift: number }) => number) =>
  SchemaGetter.transformEffect((s: string) =>
    Effect.gen(function* () {
      const cipher = yield* Cipher
      cipher.calls++
      yield* Effect.yieldNow
      return [...s].map((c) => String.fromCharCode(c.charCodeAt(0) + by(cipher))).join("")
    })
  )
const Secret = Schema.String.pipe(
  Schema.decodeTo(Schema.String.check(Schema.isMaxLength(8)), {
    decode: shifted((c) => -c.shift),
    encode: shifted((c) => c.shift)
  })
)

const Shouted = Schema.String.pipe(
  Schema.decodeTo(Schema.String, {
    decode: SchemaGetter.transform((s: string) => s.slice(0, -1)),
    encode: SchemaGetter.transform((s: string) => `${s}!`)
  })
)

const secrets = DMap.make("secrets", { key: Schema.String, value: Secret })
const queue = DQueue.make("queue", { value: Secret })
const ref = DRef.make("ref", { value: Secret, initial: "none" })
const struct = DDoc.make("struct", { value: Schema.Struct({ a: Secret, n: Schema.Number }), initial: { a: "", n: 0 } })

for (const wrap of [false, true]) {
  const run = <A, E>(effect: Effect.Effect<A, E, Store | Cipher>): Promise<A> =>
    Effect.runPromise(
      effect.pipe(
        Effect.provideService(Cipher, { shift: 1, calls: 0 }),
        Effect.provide(Store.layer(wrap ? withoutSyncMethods(MemoryBackend.layer()) : MemoryBackend.layer()))
      )
    )

  describe(`values whose codec needs a service, ${wrap ? "without" : "with"} the synchronous methods`, () => {
    it("round-trip through the operations of DMap, DQueue, DRef and DDoc", () =>
      run(
        Effect.gen(function* () {
          expect(yield* secrets.getAndSet("a", "one")).toEqual(Option.none())
          expect(yield* secrets.getAndSet("a", "two")).toEqual(Option.some("one"))
          yield* secrets.setMany([
            ["b", "three"],
            ["c", "four"]
          ])
          expect(yield* secrets.entries()).toEqual([
            ["a", "two"],
            ["b", "three"],
            ["c", "four"]
          ])
          let calls = 0
          expect(yield* secrets.modify("a", (s) => `${s}${++calls}`)).toEqual(Option.some("two"))
          expect(yield* secrets.get("a")).toEqual(Option.some("two1"))
          expect(calls).toBe(1)
          expect(yield* secrets.getOrSet("d", () => "five")).toBe("five")
          expect(yield* secrets.size).toBe(4)
          yield* queue.offerAll(["x", "y", "z"])
          expect(yield* queue.takeN(2)).toEqual(["x", "y"])
          expect(yield* queue.process((value) => Effect.succeed(value))).toBe("z")
          yield* ref.update((s) => `${s}!`)
          expect(yield* ref.get).toBe("none!")
          yield* struct.set({ a: "s", n: 2 })
          expect(yield* struct.get).toEqual({ a: "s", n: 2 })
        })
      ))

    it("are encoded once per operation, even if the operation is rerun", () =>
      run(
        Effect.gen(function* () {
          const cipher = yield* Cipher
          yield* secrets.set("a", "x")
          // One call encodes. The other decodes, to see that the stored form passes the check of the length.
          expect(cipher.calls).toBe(2)
          yield* Effect.provideService(secrets.get("a"), Cipher, { shift: 0, calls: 0 }).pipe(
            Effect.map((value) => expect(value).toEqual(Option.some("y")))
          )
        })
      ))

    it("commit with their transaction, and are not written if it fails", () =>
      run(
        Effect.gen(function* () {
          const body = Effect.gen(function* () {
            yield* secrets.set("a", "1")
            yield* secrets.modifyAt(
              "a",
              Option.map((s) => `${s}2`)
            )
            expect(yield* secrets.get("a")).toEqual(Option.some("12"))
          })
          yield* Effect.ignore(Tx.transact(Effect.andThen(body, Effect.fail("no"))))
          expect(yield* secrets.has("a")).toBe(false)
          yield* Tx.transact(body)
          expect(yield* secrets.get("a")).toEqual(Option.some("12"))
        })
      ))

    it("are not confused between fields, nor between old and new values", () =>
      run(
        Effect.gen(function* () {
          // Another handle has its own codecs, like another process.
          const fields = { a: Secret, b: Schema.String, c: Shouted }
          const recordOf = () => DDoc.make("fields", { value: Schema.Struct(fields), initial: { a: "", b: "", c: "" } })
          const record = { a: "w", b: "x", c: "w" }
          yield* recordOf().set(record)
          expect(yield* recordOf().get).toEqual(record)
          const listOf = () => DList.make("list", { value: Secret })
          yield* listOf().append("old")
          expect(yield* listOf().set(0, "new")).toEqual(Option.some("old"))
        })
      ))

    it("fail with InvalidInput if they are invalid", () =>
      run(
        Effect.gen(function* () {
          const error = yield* Effect.flip(secrets.set("a", "much too long"))
          expect(error).toBeInstanceOf(StoreError)
          expect(error.reason._tag).toBe("InvalidInput")
          expect(yield* secrets.isEmpty).toBe(true)
        })
      ))
  })
}

it("a write of many values encodes them concurrently", () => {
  let running = 0
  let most = 0
  const convert = SchemaGetter.transformEffect((text: string) =>
    Effect.gen(function* () {
      most = Math.max(most, ++running)
      yield* Effect.yieldNow
      running--
      return text
    })
  )
  const value = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: convert, encode: convert }))
  const texts = Array.from({ length: 8 }, (_, i) => `${i}`)
  const parts = Object.fromEntries(texts.map((text) => [text, text]))
  const doc = DDoc.make("together doc", { value: Schema.Record(Schema.String, value), initial: {} })
  return Effect.gen(function* () {
    for (const write of [
      DMap.make("together map", { key: Schema.String, value }).setMany(Object.entries(parts)),
      DQueue.make("together queue", { value }).offerAll(texts),
      DTopic.make("together topic", { value }).publishAll(texts),
      DList.make("together list", { value }).appendAll(texts),
      doc.set(parts)
    ]) {
      most = 0
      yield* write
      expect(most).toBe(8)
    }
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
})

it("the caller's function runs again if another process changes the value during a fetch", () => {
  const shouts = DMap.make("shouts", { key: Schema.String, value: Shouted })
  const program = Effect.gen(function* () {
    const backend = yield* Backend
    const set = shouts.set("a", "other").pipe(Effect.provide(Store.layer(Layer.succeed(Backend, backend))))
    let mustChange = false
    const change = Effect.suspend(() => {
      if (!mustChange) return Effect.void
      mustChange = false
      // As another process, outside of the transaction that fetches.
      return Effect.promise(() => Effect.runPromise(set))
    })
    const changing = Backend.of({
      ...backend,
      read: (request) =>
        Effect.andThen(
          change,
          Effect.map(backend.read(request), (reply) => ({ ...reply, changed: "unknown" as const }))
        )
    })
    return yield* Effect.gen(function* () {
      yield* shouts.set("a", "own")
      yield* shouts.modify("a", (value) => {
        mustChange = value === "own"
        return `${value} changed`
      })
      return yield* shouts.get("a")
    }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, changing))))
  })
  return Effect.runPromise(Effect.provide(program, withoutSyncMethods(MemoryBackend.layer()))).then((value) =>
    expect(value).toEqual(Option.some("other changed"))
  )
})
