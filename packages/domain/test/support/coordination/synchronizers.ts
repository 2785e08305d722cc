/**
 * Tests of latches, barriers and elections. A latch opens when it was counted down, a barrier lets its parties continue
 * together, and an election has one leader at a time.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { assert, describe } from "vitest"
import type { Coordination, Term } from "../../../src/data/coordination/CoordinationTypes.ts"
import type { Helpers } from "../locks/testHelpers.ts"

export const synchronizerTests = (helpers: Helpers<Coordination>): void => {
  describe("latch", () => latchTests(helpers))
  describe("barrier", () => barrierTests(helpers))
  describe("election", () => electionTests(helpers))
}

const isDone = (fiber: Fiber.Fiber<unknown, unknown>): boolean => fiber.pollUnsafe() !== undefined

const latchTests = ({ settle, test }: Helpers<Coordination>): void => {
  test("opens at zero, for fibers that wait and for later ones", ({ latch }) =>
    Effect.gen(function* () {
      const ready = latch("a", { count: 3 })
      const waitingFibers = [yield* Effect.forkChild(ready.await), yield* Effect.forkChild(ready.await)]
      yield* ready.countDown()
      yield* ready.countDown()
      yield* settle
      assert.strictEqual(yield* ready.count, 1)
      assert.deepStrictEqual(waitingFibers.map(isDone), [false, false])
      yield* latch("a", { count: 3 }).countDown(5)
      for (const fiber of waitingFibers) yield* Fiber.join(fiber)
      yield* ready.await
      assert.strictEqual(yield* ready.count, 0)
      yield* ready.reset
      assert.strictEqual(yield* ready.count, 3)
    }))

  test("64 simultaneous countdowns are all counted", ({ latch }) =>
    Effect.gen(function* () {
      const ready = latch("a", { count: 64 })
      const waitingFiber = yield* Effect.forkChild(ready.await)
      yield* Effect.forEach(Array.from({ length: 63 }), () => ready.countDown(), { concurrency: "unbounded" })
      yield* settle
      assert.isFalse(isDone(waitingFiber))
      yield* ready.countDown()
      yield* Fiber.join(waitingFiber)
    }))

  test("counting below zero has no effect, however far", ({ latch }) =>
    Effect.gen(function* () {
      const ready = latch("a", { count: 2 })
      for (let i = 0; i < 3; i++) yield* ready.countDown(Number.MAX_SAFE_INTEGER)
      yield* ready.await
      assert.strictEqual(yield* ready.count, 0)
    }))

  test("a latch of zero is open, and invalid counts are rejected", ({ latch }) =>
    Effect.gen(function* () {
      yield* latch("a", { count: 0 }).await
      for (const count of [-1, 0.5]) assert.throws(() => latch("b", { count }), RangeError)
      assert.match((yield* Effect.flip(latch("b", { count: 1 }).countDown(-1))).message, /InvalidInput/)
    }))
}

const barrierTests = ({ settle, test }: Helpers<Coordination>): void => {
  const waitForArrivals = (barrier: { readonly waiting: Effect.Effect<number, unknown> }, count: number) =>
    Effect.gen(function* () {
      for (let i = 0; i < 2000 && (yield* barrier.waiting) < count; i++) yield* Effect.andThen(settle, Effect.sleep(1))
      assert.strictEqual(yield* barrier.waiting, count)
    })

  test("releases its parties together, in every generation", ({ barrier }) =>
    Effect.gen(function* () {
      const three = barrier("a", { parties: 3 })
      for (let generation = 0; generation < 4; generation++) {
        const first = yield* Effect.forkChild(three.await)
        yield* waitForArrivals(three, 1)
        const second = yield* Effect.forkChild(three.await)
        yield* waitForArrivals(three, 2)
        assert.deepStrictEqual([isDone(first), isDone(second)], [false, false])
        assert.deepStrictEqual(yield* three.await, { generation, index: 2 })
        assert.deepStrictEqual(yield* Fiber.join(first), { generation, index: 0 })
        assert.deepStrictEqual(yield* Fiber.join(second), { generation, index: 1 })
        assert.strictEqual(yield* three.waiting, 0)
      }
    }))

  test("an interrupted party does not count as arrived", ({ barrier }) =>
    Effect.gen(function* () {
      const two = barrier("a", { parties: 2 })
      const interruptedParty = yield* Effect.forkChild(two.await)
      yield* waitForArrivals(two, 1)
      yield* Fiber.interrupt(interruptedParty)
      yield* waitForArrivals(two, 0)
      const waitingParty = yield* Effect.forkChild(two.await)
      yield* waitForArrivals(two, 1)
      assert.isFalse(isDone(waitingParty))
      assert.strictEqual((yield* two.await).index, 1)
      assert.strictEqual((yield* Fiber.join(waitingParty)).index, 0)
    }))

  test("8 fibers pass 10 rounds, and none is ever a round ahead", ({ barrier }) =>
    Effect.gen(function* () {
      const eight = barrier("a", { parties: 8 })
      const rounds = new Array<number>(8).fill(0)
      const run = (party: number) =>
        Effect.gen(function* () {
          for (let round = 0; round < 10; round++) {
            rounds[party] = round
            const { generation } = yield* eight.await
            assert.strictEqual(generation, round)
            assert.isAtMost(Math.max(...rounds) - Math.min(...rounds), 1)
          }
        })
      yield* Effect.forEach(rounds, (_, party) => run(party), { concurrency: "unbounded" })
    }))

  test("a caller with another number of parties is rejected while somebody waits", ({ barrier }) =>
    Effect.gen(function* () {
      const three = barrier("a", { parties: 3 })
      const waitingParty = yield* Effect.forkChild(three.await)
      yield* waitForArrivals(three, 1)
      assert.match((yield* Effect.flip(barrier("a", { parties: 2 }).await)).message, /in use with 3 parties, not 2/)
      assert.isFalse(isDone(waitingParty))
      yield* Fiber.interrupt(waitingParty)
      yield* waitForArrivals(three, 0)
      assert.strictEqual((yield* barrier("a", { parties: 1 }).await).index, 0)
    }))

  test("one party passes immediately, and invalid numbers are rejected", ({ barrier }) =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* barrier("a", { parties: 1 }).await, { generation: 0, index: 0 })
      for (const parties of [0, 1.5, 1001]) {
        assert.throws(() => barrier("b", { parties }), RangeError)
      }
    }))
}

const electionTests = ({ settle, test }: Helpers<Coordination>): void => {
  /** Forks a candidate that leads until `end` runs. */
  const forkCandidate = ({ election }: Coordination, owner: string) =>
    Effect.gen(function* () {
      const gate = yield* Deferred.make<void>()
      const elected = yield* Deferred.make<Term>()
      const fiber = yield* Effect.forkChild(
        election("a").lead((term) => Effect.andThen(Deferred.succeed(elected, term), Deferred.await(gate)), { owner })
      )
      yield* settle
      const end = Effect.andThen(Deferred.succeed(gate, undefined), Fiber.join(fiber))
      return { fiber, elected: Deferred.await(elected), isElected: () => Deferred.isDoneUnsafe(elected), end }
    })

  test("one candidate leads at a time, in order of arrival, with rising terms and tokens", (coordination) =>
    Effect.gen(function* () {
      const { leader } = coordination.election("a")
      assert.deepStrictEqual(yield* leader, Option.none())
      const ada = yield* forkCandidate(coordination, "ada")
      const first = yield* ada.elected
      const bob = yield* forkCandidate(coordination, "bob")
      const eve = yield* forkCandidate(coordination, "eve")
      assert.deepStrictEqual(yield* leader, Option.some(first))
      assert.strictEqual(first.leader, "ada")
      assert.deepStrictEqual([bob.isElected(), eve.isElected()], [false, false])
      yield* ada.end
      const second = yield* bob.elected
      assert.isFalse(eve.isElected())
      assert.deepStrictEqual([second.leader, second.number], ["bob", first.number + 1])
      assert.isAbove(second.token, first.token)
      yield* Fiber.interrupt(bob.fiber)
      assert.strictEqual((yield* eve.elected).number, first.number + 2)
      yield* eve.end
      assert.deepStrictEqual(yield* leader, Option.none())
    }))

  test("what the leader adds to its caller's scope lives as long as that scope", ({ election }) =>
    Effect.gen(function* () {
      let isReleased = false
      const release = Effect.sync(() => void (isReleased = true))
      yield* Effect.scoped(
        Effect.gen(function* () {
          yield* election("a").lead(() => Effect.addFinalizer(() => release))
          assert.isFalse(isReleased)
        })
      )
      assert.isTrue(isReleased)
    }))

  test("`terms` emits the current leader, then each change", (coordination) =>
    Effect.gen(function* () {
      const terms: Array<string> = []
      const waitForTerms = (length: number) =>
        Effect.gen(function* () {
          for (let i = 0; i < 2000 && terms.length < length; i++) yield* Effect.andThen(settle, Effect.sleep(1))
          return terms.at(-1)
        })
      yield* Effect.forkChild(
        Stream.runForEach(coordination.election("a").terms, (term) =>
          Effect.sync(() =>
            terms.push(Option.match(term, { onNone: () => "nobody", onSome: (t) => `${t.number} ${t.leader}` }))
          )
        )
      )
      assert.strictEqual(yield* waitForTerms(1), "nobody")
      const ada = yield* forkCandidate(coordination, "ada")
      const { number } = yield* ada.elected
      assert.strictEqual(yield* waitForTerms(2), `${number} ada`)
      yield* ada.end
      assert.strictEqual(yield* waitForTerms(3), "nobody")
      const bob = yield* forkCandidate(coordination, "bob")
      assert.strictEqual(yield* waitForTerms(4), `${number + 1} bob`)
      yield* bob.end
    }))
}
