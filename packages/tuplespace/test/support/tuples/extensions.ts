/**
 * Tests of features that Linda, the original tuple space, does not have: leases, time to live, notifications, and moves
 * between spaces. Also tests of invalid input.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Exit, Fiber, Latch, Option, Schema, Stream } from "effect"
import { until } from "@weft/domain/test/until"
import * as TupleSpace from "../../../src/TupleSpace.ts"
import type { SuiteSpace } from "./suiteSpace.ts"
import { deadTuples, waitUntilWaiting, type Helpers, withClockAhead, reasonOf } from "./testHelpers.ts"
import * as Changes from "@weft/domain/Changes"

const { any, where } = TupleSpace

export const extensionTests = ({ test }: Helpers): void => {
  describe("leases, time to live, notifications", () => {
    test(
      "a leased tuple returns to its old position, and is a dead letter after too many deliveries",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        yield* space.out(["job", 1, "poison"])
        yield* space.out(["job", 2, "good"])
        for (let i = 0; i < 3; i++) {
          const failed = yield* Effect.exit(
            Effect.scoped(
              Effect.flatMap(space.takeLeased(["job", any, any]), ({ deliveries, tuple }) => {
                assert.deepStrictEqual([tuple[1], deliveries], [1, i + 1])
                return Effect.fail("boom")
              })
            )
          )
          assert.isTrue(Exit.isFailure(failed))
        }
        assert.deepStrictEqual(yield* deadTuples(space), [["job", 1, "poison"]])
        yield* Effect.scoped(Effect.flatMap(space.takeLeased(["job", any, any]), (lease) => lease.done))
        assert.strictEqual(yield* space.count([any, any, any]), 0)
      }),
      { maxDeliveries: 3, redeliverAfter: 0 }
    )

    test(
      "a tuple in backoff is invisible, but counts towards maxTuples",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        yield* space.out(["done", 1])
        yield* Effect.scoped(space.takeLeased(["done", any]))
        yield* space.out(["done", 2])
        assert.strictEqual(reasonOf(yield* Effect.flip(space.out(["done", 3]))), "LimitExceeded")
        assert.deepStrictEqual(yield* space.takeAll(["done", any]), [["done", 2]])
      }),
      { maxTuples: 2, redeliverAfter: 3_600_000 }
    )

    test(
      "after its backoff, a tuple wakes waiting calls, and has its old position",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        const failOnce = Effect.scoped(space.takeLeased(["done", 1]))
        yield* Effect.andThen(space.out(["done", 1]), space.out(["done", 2]))
        yield* Effect.replicateEffect(failOnce, 2)
        yield* space.read(["done", 1])
        assert.deepStrictEqual(yield* space.take(["done", any]), ["done", 1])
      }),
      { redeliverAfter: 50 }
    )

    test(
      "process removes a tuple after a success, and counts a handler that fails or interrupts itself",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        yield* space.out(["done", 1])
        assert.strictEqual(yield* Effect.flip(space.process(["done", any], ([, n]) => Effect.fail(n))), 1)
        assert.isTrue(Exit.hasInterrupts(yield* Effect.exit(space.process(["done", any], () => Effect.interrupt))))
        assert.strictEqual(yield* space.process(["done", any], (_, { deliveries }) => Effect.succeed(deliveries)), 3)
        assert.strictEqual(yield* space.count(["done", any]), 0)
      }),
      { maxDeliveries: 3, redeliverAfter: 0 }
    )

    test("process lets its handler finish within its grace period", (space) =>
      Effect.gen(function* () {
        const [started, gate] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
        yield* space.out(["done", 1])
        const handler = () => Effect.andThen(started.open, gate.await)
        const worker = yield* Effect.forkChild(space.process(["done", any], handler, { grace: "1 hour" }))
        yield* started.await
        worker.interruptUnsafe()
        yield* Effect.andThen(gate.open, Fiber.await(worker))
        assert.strictEqual(yield* space.count(["done", any]), 0)
      }))

    test(
      "a lease's `done` fails the second time, and after the lease's scope has closed",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        yield* space.out(["done", 1])
        const stale = yield* Effect.scoped(space.takeLeased(["done", any]))
        const errors = yield* space.process(["done", any], (_, { done }) =>
          Effect.all([Effect.flip(stale.done), Effect.andThen(done, Effect.flip(done))])
        )
        assert.deepStrictEqual(
          errors.map(({ reason }) => reason._tag),
          ["InvalidInput", "InvalidInput"]
        )
      }),
      { maxDeliveries: 3, redeliverAfter: 0 }
    )

    test(
      "dead letters are listed with their errors, and are retried at their positions or removed",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        const jobs = ["job", any, any] as const
        for (const n of [1, 2, 3, 4, 5]) yield* space.out(["job", n, "x"])
        for (const n of [3, 1, 4, 2])
          yield* Effect.exit(Effect.scoped(Effect.andThen(space.takeLeased(["job", n, any]), Effect.fail(`no ${n}`))))
        const letters = yield* space.deadLetters()
        assert.deepStrictEqual(
          letters.map(({ deliveries, value }) => [Option.getOrThrow(value)[1], deliveries]),
          [1, 2, 3, 4].map((n) => [n, 1])
        )
        assert.deepStrictEqual(
          letters.map(({ failure }) => failure),
          ["no 1", "no 2", "no 3", "no 4"]
        )
        const [one, two, three] = letters.map(({ stamp }) => stamp)
        assert.deepStrictEqual(yield* space.deadLetters({ after: one, limit: 2 }), letters.slice(1, 3))
        const refused = [
          space.deadLetters({ limit: 0 }),
          space.retryDeadLetters(0),
          space.removeDeadLetters(undefined as never)
        ]
        for (const call of refused)
          assert.strictEqual(reasonOf(yield* Effect.flip<unknown, unknown, never>(call)), "InvalidInput")
        // This template gets its index only after the tuples have died.
        assert.strictEqual(yield* space.count(["job", any, "x"]), 1)
        assert.strictEqual(yield* space.retryDeadLetters([three!, three!]), 1)
        assert.strictEqual(yield* space.count(["job", any, "x"]), 2)
        assert.strictEqual(yield* space.removeDeadLetters(1), 1)
        assert.strictEqual(yield* space.removeDeadLetters([one!, three!]), 0)
        const taker = yield* Effect.forkScoped(space.take(["job", 2, any]))
        yield* waitUntilWaiting(space, 1)
        assert.strictEqual(yield* space.retryDeadLetters([two!]), 1)
        assert.deepStrictEqual(yield* Fiber.join(taker), ["job", 2, "x"])
        assert.deepStrictEqual(yield* deadTuples(space), [["job", 4, "x"]])
        // The retried tuple is older than the fifth, and its deliveries count from the start.
        yield* Effect.scoped(space.takeLeased(jobs))
        assert.deepInclude((yield* space.deadLetters())[0], { stamp: three!, deliveries: 1 })
      }),
      { maxDeliveries: 1 }
    )

    test("a tuple is gone after its time to live", (space) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1], { timeToLive: "1 hour" })
        yield* space.out(["done", 2])
        assert.strictEqual(yield* space.count(["done", any]), 2)
        yield* withClockAhead(
          Effect.gen(function* () {
            assert.deepStrictEqual(yield* space.take(["done", any]), ["done", 2])
            assert.strictEqual(yield* space.count(["done", any]), 0)
          }),
          3_600_001
        )
      }))

    test("a tuple that expires immediately reaches no waiting taker", (space) =>
      Effect.gen(function* () {
        const waiting = yield* Effect.forkChild(
          Effect.all([space.read(["done", any]), space.take(["done", any])], { concurrency: 2 })
        )
        yield* waitUntilWaiting(space, 2)
        yield* space.out(["done", 1], { timeToLive: 0 })
        yield* space.out(["done", 2])
        assert.deepStrictEqual(yield* Fiber.join(waiting), [
          ["done", 2],
          ["done", 2]
        ])
      }))

    test("notify reports every match after its start, also a tuple that is taken immediately", (space) =>
      Effect.gen(function* () {
        const notices: Array<unknown> = []
        const listen = Stream.runForEach(space.notify(["done", any]), (notice) =>
          Effect.sync(() => notices.push(notice._tag === "Out" && notice.tuple[1]))
        )
        yield* Effect.forkChild(listen)
        // The stream has started once it reports a tuple.
        yield* until(Effect.map(space.out(["done", 0]), () => notices.length > 0))
        yield* space.takeAll(["done", any])
        yield* Effect.forkChild(space.take(["done", any]))
        yield* waitUntilWaiting(space, 1)
        for (const n of [1, 2, 3]) {
          yield* space.out(["sum", n])
          yield* space.out(["done", n])
        }
        yield* until(() => notices.at(-1) === 3)
        assert.deepStrictEqual(
          notices.filter((number) => number !== 0),
          [1, 2, 3]
        )
      }))

    test("after `listen` returns, notify reports exactly the tuples that are added later", (space) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1])
        const notices = yield* Changes.listen(space.notify(["done", any]))
        for (const n of [2, 3]) yield* space.out(["done", n])
        assert.deepStrictEqual(yield* Stream.runCollect(Stream.take(notices, 1)), [{ _tag: "Out", tuple: ["done", 2] }])
      }).pipe(Effect.scoped))

    test("`listen` on a merge of streams waits for notify, even if another stream starts faster", (space) =>
      Effect.gen(function* () {
        const notices = yield* Changes.listen(Stream.merge(Stream.make("other"), space.notify(["done", any])))
        yield* space.out(["done", 1])
        const expected: unknown = ["other", { _tag: "Out", tuple: ["done", 1] }]
        assert.deepStrictEqual(yield* Stream.runCollect(Stream.take(notices, 2)), expected)
      }).pipe(Effect.scoped))

    test("notify reports tuples in order, even a tuple that is added in response to the previous one", (space) =>
      Effect.gen(function* () {
        const notices: Array<unknown> = []
        const listen = Stream.runForEach(space.notify([any, any]), (notice) =>
          Effect.sync(() => notices.push(notice._tag === "Out" && notice.tuple[0]))
        )
        yield* Effect.forkChild(listen)
        yield* until(Effect.map(space.out(["done", 0]), () => notices.length > 0))
        yield* Effect.forkChild(Effect.andThen(space.take(["sum", any]), space.out(["answer", 1])))
        yield* waitUntilWaiting(space, 1)
        yield* space.out(["sum", 1])
        yield* until(() => notices.includes("sum") && notices.includes("answer"))
        assert.deepStrictEqual(notices.slice(-2), ["sum", "answer"])
      }))

    test("collect moves tuples, copyCollect copies them", (space, other) =>
      Effect.gen(function* () {
        for (const n of [1, 2, 3]) yield* space.out(["done", n])
        assert.strictEqual(yield* space.copyCollect(["done", any], other), 3)
        assert.strictEqual(yield* space.collect(["done", where("isEven")], other), 1)
        assert.strictEqual(yield* space.count(["done", any]), 2)
        assert.strictEqual(yield* other.count(["done", any]), 4)
      }))

    test("tuples that were moved to another space still expire", (space, other) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1], { timeToLive: "1 hour" })
        assert.strictEqual(yield* space.collect(["done", any], other), 1)
        assert.strictEqual(yield* other.count(["done", any]), 1)
        assert.strictEqual(yield* withClockAhead(other.count(["done", any]), 3_600_001), 0)
      }))

    test("collect is atomic, even for a taker that it wakes and that continues immediately", (space, other) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1])
        yield* space.out(["done", 2])
        const taker = yield* Effect.forkChild(
          Effect.andThen(other.take(["done", any]), space.takeIfPresent(["done", 2]))
        )
        yield* waitUntilWaiting(other, 1)
        assert.strictEqual(yield* space.collect(["done", any], other), 2)
        assert.isTrue(Option.isNone(yield* Fiber.join(taker)))
        assert.deepStrictEqual(yield* other.readAll(["done", any]), [["done", 2]])
      }))
  })

  describe("invalid input affects only its caller", () => {
    test("a throwing or unknown predicate, or a tuple of another shape, fails its own call", (space) =>
      Effect.gen(function* () {
        const good = yield* Effect.forkChild(space.take(["done", any]))
        yield* waitUntilWaiting(space, 1)
        const waiting = yield* Effect.forkChild(Effect.flip(space.take(["done", where("throws")])))
        yield* waitUntilWaiting(space, 2)
        yield* space.out(["done", 1])
        assert.deepStrictEqual(yield* Fiber.join(good), ["done", 1])
        yield* space.out(["done", 2])
        assert.strictEqual(reasonOf(yield* Fiber.join(waiting)), "InvalidInput")
        assert.strictEqual(reasonOf(yield* Effect.flip(space.take(["done", where("throws")]))), "InvalidInput")
        // An untyped caller could pass these. The types reject them.
        const untyped = space as unknown as {
          take: (t: unknown) => Effect.Effect<unknown, unknown>
          out: (t: unknown) => Effect.Effect<void, unknown>
        }
        assert.include(String(yield* Effect.flip(untyped.take(["done", where("isOdd")]))), `no predicate "isOdd"`)
        for (const bare of [(n: number) => n > 0, Schema.Int]) {
          assert.match(String(yield* Effect.flip(untyped.take(["done", bare]))), /InvalidInput.*(where|is)\(/)
        }
        assert.strictEqual(
          reasonOf(yield* Effect.flip(untyped.out(["job", "x"]).pipe(Effect.andThen(untyped.out(["job", 1.5, 2]))))),
          "InvalidInput"
        )
        assert.deepStrictEqual(yield* space.takeAll(["done", any]), [["done", 2]])
      }))
  })
}
