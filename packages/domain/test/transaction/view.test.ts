/** Live views of a collection. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as DRef from "../../src/collections/DRef.ts"
import { Store } from "../../src/transaction/Store.ts"
import * as Tx from "../../src/transaction/Tx.ts"
import * as View from "../../src/transaction/View.ts"
import { until } from "../../testing/until.ts"
import { setups, later, raw } from "./support.ts"

for (const setup of setups) {
  describe(`a live view, ${setup.name}`, () => {
    it("follows the store and reports each change", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a1", 1)
          const view = yield* View.make(raw.keys("a", "b"))
          expect(yield* View.current(view)).toEqual(["a1"])
          const seen: Array<ReadonlyArray<string>> = []
          const follow = Stream.runForEach(SubscriptionRef.changes(view.ref), ({ value }) =>
            Effect.sync(() => void seen.push(value))
          )
          yield* Effect.forkChild(follow)
          // Two changes at once would be one.
          yield* until(() => seen.length >= 1)
          yield* raw.set("elsewhere", 1)
          yield* raw.set("a2", 1)
          yield* until(() => seen.length >= 2)
          yield* raw.remove("a1")
          yield* until(() => seen.length >= 3)
          expect(seen).toEqual([["a1"], ["a1", "a2"], ["a2"]])
          expect(yield* view.get).toEqual(["a2"])
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))

    it("goes on after a value that its program cannot read", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          const [older, newer] = [Schema.Int.check(Schema.isLessThan(0)), Schema.Int].map((b) =>
            DRef.make("ref", { value: Schema.Struct({ a: Schema.Int, b: Schema.optional(b) }), initial: { a: 0 } })
          ) as [DRef.DRef<object>, DRef.DRef<object>]
          const view = yield* View.make(older.get)
          yield* newer.set({ a: 1, b: 1 })
          yield* Effect.repeat(Effect.andThen(Effect.yieldNow, Effect.isFailure(view.get)), { until: (fails) => fails })
          expect((yield* Effect.flip(view.get)).reason._tag).toBe("Undecodable")
          yield* newer.set({ a: 2 })
          const changed = Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => "a" in value && value.a === 2)
          yield* Stream.runHead(changed)
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))

    it("goes on after its read has thrown an exception", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a", 1)
          let hasThrown = false
          const first = Effect.map(raw.keys("a", "b"), ([key]) => {
            if (key !== undefined) return key
            hasThrown = true
            throw new Error("no key")
          })
          const view = yield* View.make(first)
          yield* raw.remove("a")
          yield* until(() => hasThrown)
          yield* raw.set("a2", 1)
          yield* Stream.runHead(Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => value === "a2"))
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))
  })
}

describe("a view in a transaction, answering later", () => {
  it("answers without a call to the store, and a decision based on an old view does not commit", async () => {
    const inner = later(MemoryBackend.make())
    let reads = 0
    let isDeaf = false
    const backend = Backend.of({
      ...inner,
      read: (request) => {
        reads++
        return inner.read(request)
      },
      changes: (request) => Stream.filter(inner.changes(request), () => !isDeaf)
    })
    const other = Store.layer(Layer.succeed(Backend, inner))
    await Effect.runPromise(
      Effect.gen(function* () {
        yield* raw.set("limit", 5)
        const view = yield* View.make(raw.get("limit"))
        // Now it waits for a change, and reads no more.
        const { stats } = (yield* Store).engine
        yield* until(() => stats.waits > 0)
        const decide = Tx.transact(
          Effect.gen(function* () {
            const limit = yield* view.get
            yield* raw.set("decided", limit)
            return { limit, attempts: (yield* Tx.attempt).number }
          })
        )
        reads = 0
        expect(yield* decide).toEqual({ limit: 5, attempts: 1 })
        expect(reads).toBe(0)
        // The view does not hear of this one.
        isDeaf = true
        yield* Effect.provide(raw.set("limit", 9), other)
        expect(yield* View.current(view)).toBe(5)
        expect(yield* decide).toEqual({ limit: 9, attempts: 2 })
      }).pipe(Effect.scoped, Effect.provide(Store.layer(Layer.succeed(Backend, backend))))
    )
  })
})
