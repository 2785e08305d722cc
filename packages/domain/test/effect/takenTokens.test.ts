/** A call of a rate limiter takes its tokens once, however often Weft runs the transaction around it. */
import { Deferred, Duration, Effect, Fiber, Layer, Schema, type Scope } from "effect"
import { RateLimiter } from "effect/persistence"
import { describe, expect, it } from "vitest"
import * as WeftRateLimiter from "../../src/effect/WeftRateLimiter.ts"
import { DRef, Store, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore } from "../stm/verify/support/farStore.ts"

const seats = DRef.make("seats", { value: Schema.Int, initial: 0 })
const limit = 20
const limiter = Layer.provideMerge(RateLimiter.layer, WeftRateLimiter.layerStore())

const run = <E>(test: Effect.Effect<void, E, Store | Layer.Success<typeof limiter> | Scope.Scope>) =>
  Effect.flatMap(farStore()(), ({ store }) =>
    test.pipe(Effect.provide(limiter), Effect.provideService(Store, store))
  ).pipe(Effect.scoped, (self) => new Sim().run(self))

/** Makes the first `count` attempts of a transaction conflict. */
const conflicting = (count: number) => {
  let runs = 0
  return Effect.gen(function* () {
    const taken = yield* seats.get
    if (runs++ < count) yield* Tx.outside(seats.set(taken + 100))
    yield* seats.set(taken + 1)
    return runs
  })
}

describe.each(["fixed-window", "token-bucket"] as const)("%s", (algorithm) => {
  const consume = (key = "a", tokens = 1) =>
    RateLimiter.RateLimiter.use((each) => each.consume({ key, limit, window: "1 day", algorithm, tokens }))
  const used = (key = "a") => Effect.map(consume(key, 0), ({ remaining }) => limit - remaining)

  it("admits exactly `limit` transactions although they conflict and retry", () =>
    Effect.gen(function* () {
      let runs = 0
      const book = Effect.gen(function* () {
        runs++
        const taken = yield* seats.get
        yield* consume()
        yield* seats.set(taken + 1)
      })
      yield* Effect.replicateEffect(Tx.transact(book), limit, { concurrency: limit })
      expect(runs).toBeGreaterThan(limit)
      expect((yield* Effect.flip(Tx.transact(book))).reason._tag).toBe("RateLimitExceeded")
    }).pipe(run))

  it("counts a call in the body once, and a call in Tx.outside in each attempt", () =>
    Effect.gen(function* () {
      const calls = Effect.all([Tx.transact(consume()), consume(), consume("b"), Tx.outside(consume("c"))])
      expect(yield* Tx.transact(Effect.andThen(calls, conflicting(2)))).toBe(3)
      expect([yield* used(), yield* used("b"), yield* used("c")]).toEqual([2, 1, 3])
    }).pipe(run))

  it("does not reuse an earlier attempt's tokens for another key or amount", () =>
    Effect.gen(function* () {
      const requests = [consume("a"), consume("b"), consume("a", 5)]
      yield* Tx.transact(Effect.suspend(() => requests.shift()!).pipe(Effect.andThen(conflicting(2))))
      expect([yield* used(), yield* used("b")]).toEqual([6, 1])
    }).pipe(run))

  it("counts a call once if its nested transaction reruns after a conflict", () =>
    Effect.gen(function* () {
      let runs = 0
      const book = Effect.gen(function* () {
        runs++
        const taken = yield* seats.get
        yield* Tx.transact(consume())
        yield* seats.set(taken + 1)
      })
      yield* Tx.transact(Effect.replicateEffect(Tx.transact(book), 3, { concurrency: 3 }))
      expect(runs).toBeGreaterThan(3)
      expect([yield* seats.get, yield* used()]).toEqual([3, 3])
    }).pipe(run))

  it("reuses a token whose request was in flight when the attempt ended", () =>
    Effect.gen(function* () {
      yield* consume()
      const waiter = yield* Effect.forkChild(
        Tx.transact(
          Effect.flatMap(seats.get, (taken) =>
            Effect.all([consume(), Effect.andThen(Effect.sleep(1.5), Tx.check(taken > 0))], { concurrency: 2 })
          )
        )
      )
      yield* Effect.andThen(Effect.sleep(100), seats.set(1))
      yield* Fiber.join(waiter)
      expect(yield* used()).toBe(2)
    }).pipe(run))

  it("asks the limiter again in the next attempt after a rejection", () =>
    Effect.gen(function* () {
      yield* consume("a", limit)
      const body = Effect.tap(Effect.isSuccess(consume()), () =>
        Effect.flatMap(seats.get, (taken) => Tx.check(taken > 0))
      )
      const waiter = yield* Effect.forkChild(Tx.transact(body))
      yield* Effect.andThen(Effect.sleep("25 hours"), seats.set(1))
      expect([yield* Fiber.join(waiter), yield* used()]).toEqual([true, 1])
    }).pipe(run))

  it("counts each call of a fiber that has outlived its transaction", () =>
    Effect.gen(function* () {
      const ended = yield* Deferred.make<void>()
      const later = Effect.andThen(Deferred.await(ended), Effect.replicateEffect(consume(), 3))
      const fiber = yield* Tx.transact(Effect.andThen(consume(), Effect.forkDetach(later)))
      yield* Effect.andThen(Deferred.succeed(ended, undefined), Fiber.join(fiber))
      expect(yield* used()).toBe(4)
    }).pipe(run))
})

it("adaptiveConsume with a learned limit counts a call once although its transaction retries", () =>
  Effect.gen(function* () {
    const { adaptiveConsume, adaptiveFeedback } = yield* RateLimiter.RateLimiterStore
    const request = { key: "a", tokens: 1, fallbackLimit: limit, fallbackWindow: Duration.minutes(1) }
    const refuse = (epoch: number) =>
      Effect.andThen(
        adaptiveFeedback({ ...request, epoch, status: 429, retryAfter: Duration.seconds(1) }),
        Effect.sleep(1_000)
      )
    yield* refuse(0)
    yield* refuse((yield* Effect.replicateEffect(adaptiveConsume(request), 2))[1]!.epoch)
    const { delay, phase } = yield* Tx.transact(Effect.tap(adaptiveConsume(request), conflicting(2)))
    expect([phase, Duration.toMillis(delay)]).toEqual(["learned", 0])
  }).pipe(run))
