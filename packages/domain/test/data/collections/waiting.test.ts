/** Operations that wait: they wake after a change or at a time, alone and inside transactions. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"

const queue = DQueue.make("queue", { value: Schema.String })
const other = DQueue.make("other", { value: Schema.String })
const bounded = DQueue.make("bounded", { value: Schema.Number, capacity: 2 })

const holds = DMap.make("holds", { key: Schema.Number, value: Schema.Number })

const settle = Effect.repeat(Effect.yieldNow, { times: 30 })
const start = <A, E, R>(effect: Effect.Effect<A, E, R>) =>
  Effect.tap(Effect.forkChild(effect, { startImmediately: true }), settle)

for (const wrap of [false, true]) {
  const run = <A, E>(effect: Effect.Effect<A, E, Store | Scope.Scope>): Promise<A> =>
    Effect.runPromise(
      effect.pipe(
        Effect.scoped,
        Effect.provide(
          Layer.mergeAll(
            Store.layer(wrap ? withoutSyncMethods(MemoryBackend.layer()) : MemoryBackend.layer()),
            TestClock.layer()
          )
        )
      )
    )

  describe(`waiting, ${wrap ? "without" : "with"} the synchronous methods`, () => {
    it("other fibers run while many expired items are removed", () =>
      run(
        Effect.gen(function* () {
          const { engine } = yield* Store
          const entries = Array.from({ length: 20_000 }, (_, i) => [i, i] as const)
          yield* holds.setMany(entries, { timeToLive: 1_000 })
          const versions = new Set<number>()
          yield* TestClock.adjust(1_000)
          for (let i = 0; i < 10_000 && versions.size < 8; i++) {
            versions.add(engine.lastVersion)
            yield* Effect.yieldNow
          }
          expect(versions.size).toBe(8)
        })
      ))

    for (const inside of [false, true]) {
      const take = inside ? Tx.transact(Effect.tap(queue.take, (item) => other.offer(item))) : queue.take

      it(`a take ${inside ? "in a transaction " : ""}wakes when an item is offered`, () =>
        run(
          Effect.gen(function* () {
            const fiber = yield* start(take)
            expect(fiber.pollUnsafe()).toBeUndefined()
            yield* queue.offer("x")
            expect(yield* Fiber.join(fiber)).toBe("x")
          })
        ))

      it(`a take ${inside ? "in a transaction " : ""}wakes when a delayed item is due, not before`, () =>
        run(
          Effect.gen(function* () {
            yield* queue.offer("late", { delay: 1000 })
            const fiber = yield* start(take)
            yield* TestClock.adjust(999)
            yield* settle
            expect(fiber.pollUnsafe()).toBeUndefined()
            yield* TestClock.adjust(1)
            expect(yield* Fiber.join(fiber)).toBe("late")
          })
        ))

      it(`a take ${inside ? "in a transaction " : ""}wakes for a delayed item that is offered while it waits for a later one`, () =>
        run(
          Effect.gen(function* () {
            yield* queue.offer("late", { delay: 1000 })
            const fiber = yield* start(take)
            yield* queue.offer("sooner", { delay: 100 })
            yield* settle
            yield* TestClock.adjust(100)
            expect(yield* Fiber.join(fiber)).toBe("sooner")
          })
        ))
    }

    it("a take of several items waits until enough are due", () =>
      run(
        Effect.gen(function* () {
          yield* queue.offer("due", { delay: 100 })
          yield* TestClock.adjust(100)
          let runs = 0
          const two = yield* start(
            Tx.transact(
              Effect.andThen(
                Effect.sync(() => runs++),
                queue.takeN(2)
              )
            )
          )
          yield* settle
          expect(runs).toBe(1)
          yield* queue.offer("more")
          expect(yield* Fiber.join(two)).toEqual(["due", "more"])
        })
      ))

    it("as in Effect, a take waits for no more items than the capacity", () =>
      run(
        Effect.gen(function* () {
          const pair = DQueue.make("pair", { value: Schema.String, capacity: 2 })
          for (const take of [pair.takeN(3), pair.takeBetween(3, 5)]) {
            yield* pair.offer("a")
            const taker = yield* start(take)
            yield* pair.offer("b")
            expect(yield* Fiber.join(taker)).toEqual(["a", "b"])
          }
        })
      ))

    it("as in Effect, a capacity and the maximum of a take may be Infinity", () =>
      run(
        Effect.gen(function* () {
          const unbounded = DQueue.make("unbounded", { value: Schema.String, capacity: Infinity })
          yield* unbounded.offerAll(["a", "b"])
          expect(yield* unbounded.takeBetween(1, Infinity)).toEqual(["a", "b"])
        })
      ))

    it("takeN waits for all items and takes none before, and takeBetween waits for the minimum", () =>
      run(
        Effect.gen(function* () {
          const three = yield* start(queue.takeN(3))
          yield* queue.offerAll(["a", "b"])
          yield* settle
          expect(three.pollUnsafe()).toBeUndefined()
          expect(yield* queue.size).toBe(2)
          expect(yield* queue.takeBetween(1, 5)).toEqual(["a", "b"])
          yield* queue.offerAll(["c", "d", "e", "f"])
          expect(yield* Fiber.join(three)).toEqual(["c", "d", "e"])
        })
      ))

    it("offers to a full queue wait until all their items fit", () =>
      run(
        Effect.gen(function* () {
          yield* bounded.offer(1)
          const two = yield* start(bounded.offerAll([2, 3]))
          expect(two.pollUnsafe()).toBeUndefined()
          expect(yield* bounded.values()).toEqual([1])
          expect(yield* bounded.take).toBe(1)
          expect(yield* Fiber.join(two)).toEqual([])
          expect(yield* bounded.values()).toEqual([2, 3])
          const error = yield* Effect.flip(bounded.offerAll([1, 2, 3]))
          expect(error.reason._tag).toBe("InvalidInput")
          expect(error.message).toContain("do not fit into queue")
        })
      ))

    it("Tx.orElse of two takes waits for either queue, and prefers the first", () =>
      run(
        Effect.gen(function* () {
          const either = Tx.transact(
            Tx.orElse(
              Effect.map(queue.take, (item) => `queue ${item}`),
              () => Effect.map(other.take, (item) => `other ${item}`)
            )
          )
          const fiber = yield* start(either)
          yield* other.offer("x")
          expect(yield* Fiber.join(fiber)).toBe("other x")
          yield* other.offer("y")
          yield* queue.offer("z")
          expect(yield* either).toBe("queue z")
        })
      ))

    it("a stream returns items as they arrive, and an interrupted take takes nothing", () =>
      run(
        Effect.gen(function* () {
          const fiber = yield* start(Stream.runCollect(Stream.take(queue.stream, 3)))
          yield* queue.offerAll(["a", "b"])
          yield* settle
          yield* queue.offer("c")
          expect(yield* Fiber.join(fiber)).toEqual(["a", "b", "c"])
          const taker = yield* start(queue.take)
          yield* Fiber.interrupt(taker)
          yield* queue.offer("d")
          yield* settle
          expect(yield* queue.size).toBe(1)
        })
      ))
  })
}
