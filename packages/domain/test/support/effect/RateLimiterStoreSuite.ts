/**
 * Tests for any implementation of Effect's `RateLimiterStore`, which keeps the state of a `RateLimiter`. Each test uses
 * two processes, `a` and `b`, that share their data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * RateLimiterStoreSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { RateLimiterStore } from "effect/persistence/RateLimiter"
import { TestClock } from "effect/testing"
import { assert, describe } from "@effect/vitest"
import { lawsFor, type Options } from "./lawsFor.ts"

type Store = RateLimiterStore["Service"]

const second = Duration.seconds(1)

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<RateLimiterStore>): void => {
  describe(`${name} > RateLimiterStore`, () => {
    const law = lawsFor(RateLimiterStore, options)
    windowLaws(law)
    bucketLaws(law)
    learningLaws(law)
  })
}

type Law = ReturnType<typeof lawsFor<RateLimiterStore, Store>>

const windowLaws = (law: Law): void => {
  const take = (store: Store, tokens: number, limit?: number, key = "api") =>
    store.fixedWindow({ key, tokens, limit, refillRate: second })

  law("a limited window lasts for its whole length, and takes no more than its limit", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 2, 5), [2, 5_000])
      yield* TestClock.adjust(1_500)
      assert.deepStrictEqual(yield* take(b, 2, 5), [4, 3_500])
      assert.deepStrictEqual(yield* take(b, 2, 5), [6, 3_500])
      assert.deepStrictEqual(yield* take(a, 1, 5), [5, 3_500])
      for (const key of ["other", "k".repeat(10_000)]) assert.deepStrictEqual(yield* take(a, 1, 5, key), [1, 5_000])
      yield* TestClock.adjust(3_500)
      assert.deepStrictEqual(yield* take(b, 1, 5), [1, 5_000])
    })
  )

  law("a refused request opens no window, and neither does one for no tokens", (a) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 6, 5), [6, 0])
      assert.deepStrictEqual(yield* take(a, 0, 5), [0, 0])
      yield* TestClock.adjust(1_000)
      assert.deepStrictEqual(yield* take(a, 5, 5), [5, 5_000])
    })
  )

  law("without a limit each token extends the window", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 3), [3, 3_000])
      yield* TestClock.adjust(500)
      assert.deepStrictEqual(yield* take(b, 2), [5, 4_500])
      yield* TestClock.adjust(4_500)
      assert.deepStrictEqual(yield* take(a, 1), [1, 1_000])
    })
  )

  law("requests with and without a limit share the window of their key", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 5, 100), [5, 100_000])
      assert.deepStrictEqual(yield* take(b, 200), [205, 300_000])
      assert.deepStrictEqual(yield* take(a, 1, 100), [206, 300_000])
    })
  )

  law("concurrent requests of all processes together stay within the limit", (a, b) =>
    Effect.gen(function* () {
      const all = Array.from({ length: 100 }, (_, i) => take(i % 2 === 0 ? a : b, 1, 30))
      const counts = yield* Effect.all(all, { concurrency: "unbounded" })
      const admitted = counts.map(([count]) => count).filter((count) => count <= 30)
      assert.deepStrictEqual(
        admitted.sort((x, y) => x - y),
        Array.from({ length: 30 }, (_, i) => i + 1)
      )
      // Refused requests have taken nothing, so a higher limit leaves room.
      assert.deepStrictEqual(yield* take(a, 2, 32), [32, 30_000])
    })
  )
}

const bucketLaws = (law: Law): void => {
  const take = (store: Store, tokens: number, allowOverflow = false) =>
    store.tokenBucket({ key: "api", tokens, limit: 4, refillRate: second, allowOverflow })

  law("a bucket gets one token back for each interval, up to its limit", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 3), [1, 0])
      yield* TestClock.adjust(1_400)
      assert.deepStrictEqual(yield* take(b, 1), [1, 400])
      assert.deepStrictEqual(yield* take(b, 2), [-1, 400])
      yield* TestClock.adjust(600)
      assert.deepStrictEqual(yield* take(a, 0), [2, 0])
      yield* TestClock.adjust(60_500)
      assert.deepStrictEqual(yield* take(a, 1), [3, 0])
    })
  )

  law("with overflow a bucket remembers what it owes", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a, 6, true), [-2, 0])
      assert.deepStrictEqual(yield* take(b, 0.5, true), [-2.5, 0])
      yield* TestClock.adjust(3_000)
      assert.deepStrictEqual(yield* take(b, 0), [0.5, 0])
    })
  )
}

const learningLaws = (law: Law): void => {
  const take = (store: Store) =>
    Effect.map(
      store.adaptiveConsume({ key: "api", tokens: 1, fallbackLimit: 10, fallbackWindow: Duration.minutes(1) }),
      ({ delay, epoch, phase }) => [phase, epoch, Math.round(Duration.toSeconds(delay))]
    )
  const refused = (store: Store, epoch: number, seconds: number, status = 429) =>
    store.adaptiveFeedback({ key: "api", epoch, tokens: 1, status, retryAfter: Duration.seconds(seconds) })

  law("after a 429 all processes wait, then learn the limit of the server", (a, b) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* take(a), ["inactive", 0, 0])
      yield* refused(a, 0, 20, 503)
      assert.deepStrictEqual(yield* take(b), ["inactive", 0, 0])
      yield* refused(a, 0, 20)
      assert.deepStrictEqual(yield* take(b), ["cooldown", 0, 20])
      // A late response does not shorten the wait.
      yield* refused(b, 0, 5)
      yield* TestClock.adjust("20 seconds")
      for (const store of [a, b, a, b]) assert.deepStrictEqual(yield* take(store), ["learning", 1, 0])
      yield* TestClock.adjust("4 seconds")
      // The fourth request was refused, so three are allowed within 4 + 6 seconds.
      yield* refused(b, 1, 6)
      assert.deepStrictEqual(yield* take(a), ["learned", 2, 6])
      yield* TestClock.adjust("10 seconds")
      for (const store of [b, a]) assert.strictEqual((yield* take(store))[0], "learned")
      // Another 429 starts again. Feedback of an old epoch is ignored.
      yield* refused(a, 1, 30)
      assert.strictEqual((yield* take(b))[0], "learned")
      yield* refused(a, 2, 30)
      assert.deepStrictEqual(yield* take(b), ["cooldown", 2, 30])
    })
  )

  law("a learned limit expires", (a) =>
    Effect.gen(function* () {
      yield* refused(a, 0, 20)
      yield* TestClock.adjust("80 seconds")
      assert.deepStrictEqual(yield* take(a), ["inactive", 0, 0])
    })
  )
}
