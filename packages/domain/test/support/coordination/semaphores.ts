/** Tests of semaphores. A fiber can take several permits at once, and gets them in the order of the requests. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { assert } from "vitest"
import type { Coordination } from "../../../src/data/coordination/CoordinationTypes.ts"
import type { Helpers } from "../locks/testHelpers.ts"

export const semaphoreTests = ({ awaitLock, requestLock, settle, test }: Helpers<Coordination>): void => {
  test("a request waits until all its permits are free, and smaller ones do not overtake it", ({ semaphore }) =>
    Effect.gen(function* () {
      const five = semaphore("a", { permits: 5 })
      const three = yield* requestLock(five.take(3))
      yield* awaitLock(three)
      assert.strictEqual(yield* five.available, 2)
      const four = yield* requestLock(five.take(4))
      const one = yield* requestLock(five.take(1))
      assert.deepStrictEqual([four.hasLock(), one.hasLock()], [false, false])
      yield* three.end
      yield* awaitLock(four)
      yield* awaitLock(one)
      assert.strictEqual(yield* five.available, 0)
      yield* four.end
      yield* one.end
      assert.strictEqual(yield* five.available, 5)
    }))

  test("a release admits all next requests that fit, each by its own permits, and none behind them", ({ semaphore }) =>
    Effect.gen(function* () {
      const [six, four] = [semaphore("a", { permits: 6 }), semaphore("a", { permits: 4 })]
      const all = yield* requestLock(six.take(6))
      yield* awaitLock(all)
      const fitting = yield* Effect.forEach([six.take(1), six.take(2), six.take(1)], (lock) => requestLock(lock))
      const behind = yield* Effect.forEach([four.take(1), six.take(1)], (lock) => requestLock(lock))
      yield* all.end
      for (const request of fitting) yield* awaitLock(request)
      assert.strictEqual(yield* six.available, 2)
      for (const request of [...fitting, ...behind]) yield* Effect.andThen(awaitLock(request), request.end)
    }))

  test("a long wait queue is served by the other permit while one holder keeps its own", ({ semaphore }) =>
    Effect.gen(function* () {
      const two = semaphore("a", { permits: 2 })
      const [staying, leaving] = [yield* requestLock(two.take()), yield* requestLock(two.take())]
      for (const holder of [staying, leaving]) yield* awaitLock(holder)
      let inside = 0
      const work = Effect.gen(function* () {
        assert.strictEqual(++inside, 1)
        yield* Effect.yieldNow
        inside--
      })
      const all = Effect.replicateEffect(two.take().withLock(work), 16, { concurrency: "unbounded" })
      const queue = yield* Effect.forkChild(all)
      yield* settle
      yield* leaving.end
      yield* Fiber.join(queue)
      yield* staying.end
    }))

  test("each grant of a permit has a higher token than the one before", ({ semaphore }) =>
    Effect.gen(function* () {
      const one = semaphore("a", { permits: 1 })
      let last = -1
      for (let i = 0; i < 5; i++) {
        yield* Effect.scoped(
          Effect.flatMap(one.take().scoped, ({ guard, token }) =>
            guard(
              Effect.sync(() => {
                assert.isAbove(token, last)
                last = token
              })
            )
          )
        )
      }
    }))

  test("withLockIfFree returns None instead of waiting, also behind a waiting request", ({ semaphore }) =>
    Effect.gen(function* () {
      const three = semaphore("a", { permits: 3 })
      const two = yield* requestLock(three.take(2))
      yield* awaitLock(two)
      assert.deepStrictEqual(yield* three.take(1).withLockIfFree(Effect.succeed(1)), Option.some(1))
      assert.deepStrictEqual(yield* three.take(2).withLockIfFree(Effect.succeed(1)), Option.none())
      const heavy = yield* requestLock(three.take(3))
      assert.deepStrictEqual(yield* three.take(1).withLockIfFree(Effect.succeed(1)), Option.none())
      yield* two.end
      yield* awaitLock(heavy)
      yield* heavy.end
    }))

  test("a request that times out leaves nothing behind", ({ semaphore }) =>
    Effect.gen(function* () {
      const one = semaphore("a", { permits: 1 })
      const holder = yield* requestLock(one.take())
      yield* awaitLock(holder)
      const error = yield* Effect.flip(one.take(1, { timeout: "30 millis" }).withLock(Effect.void))
      assert.match(error.message, /LockTimeout.*within 30 ms/)
      yield* holder.end
      assert.strictEqual(yield* one.take().withLock(Effect.succeed(7)), 7)
    }))

  test("invalid numbers of permits are rejected", ({ semaphore }) =>
    Effect.gen(function* () {
      assert.throws(() => semaphore("a", { permits: 0 }), RangeError)
      for (const lock of [
        semaphore("a", { permits: 2 }).take(3),
        semaphore("a", { permits: 2 }).take(0.5),
        semaphore("a", { permits: 2 }).take(0)
      ]) {
        for (const lockedEffect of [
          lock.withLock(Effect.void),
          lock.withLockIfFree(Effect.void),
          Effect.scoped(lock.scoped)
        ]) {
          const error = yield* Effect.flip(
            lockedEffect as Effect.Effect<void, { readonly _tag: string; readonly message: string }>
          )
          assert.match(error.message, /InvalidInput/)
        }
      }
    }))

  test("a semaphore may have other permits in another program: each request is granted by its own", ({ semaphore }) =>
    Effect.gen(function* () {
      const two = semaphore("a", { permits: 2 })
      const three = semaphore("a", { permits: 3 })
      const old = yield* requestLock(two.take(2))
      yield* awaitLock(old)
      const more = yield* requestLock(three.take())
      yield* awaitLock(more)
      assert.deepStrictEqual([yield* two.available, yield* three.available], [0, 0])
      const waiting = yield* requestLock(two.take())
      const behind = yield* requestLock(three.take())
      yield* more.end
      assert.deepStrictEqual([waiting.hasLock(), behind.hasLock()], [false, false])
      yield* old.end
      yield* awaitLock(waiting)
      yield* awaitLock(behind)
      yield* waiting.end
      yield* behind.end
      assert.deepStrictEqual([yield* two.available, yield* three.available], [2, 3])
    }))

  test("the permits grow and shrink while 60 fibers share them: each gets one, and never more are in use", ({
    semaphore
  }) =>
    Effect.gen(function* () {
      let inside = 0
      let mostInside = 0
      const work = Effect.gen(function* () {
        mostInside = Math.max(mostInside, ++inside)
        yield* Effect.yieldNow
        inside--
      })
      const takeOnce = (i: number) =>
        semaphore("a", { permits: 1 + (i % 4) })
          .take()
          .withLock(work)
      yield* Effect.forEach(Array.from({ length: 60 }), (_, i) => takeOnce(i), { concurrency: "unbounded" })
      assert.isAtMost(mostInside, 4)
      assert.strictEqual(yield* semaphore("a", { permits: 5 }).available, 5)
    }))

  test("64 fibers share three permits: never more are in use, and each fiber gets one", ({ semaphore }) =>
    Effect.gen(function* () {
      const three = semaphore("a", { permits: 3 })
      const order: Array<number> = []
      let inside = 0
      let mostInside = 0
      const fibers: Array<Fiber.Fiber<void, unknown>> = []
      const holder = yield* requestLock(three.take(3))
      yield* awaitLock(holder)
      for (let i = 0; i < 64; i++) {
        const work = Effect.gen(function* () {
          order.push(i)
          mostInside = Math.max(mostInside, ++inside)
          yield* Effect.yieldNow
          inside--
        })
        fibers.push(yield* Effect.forkChild(three.take().withLock(work), { startImmediately: true }))
        // Each request is a commit of its own, so the order of requests is known.
        if (i % 16 === 0) yield* settle
      }
      yield* holder.end
      for (const fiber of fibers) yield* Fiber.join(fiber)
      assert.isAtMost(mostInside, 3)
      assert.strictEqual(new Set(order).size, 64)
    }))
}
