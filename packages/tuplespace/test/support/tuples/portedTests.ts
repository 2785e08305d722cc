/**
 * The 22 tests of the Python library lindypy, translated for any tuple space. The last ones start workers, which use
 * the space themselves.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Exit, Fiber, Option, Schema } from "effect"
import { until } from "@weft/domain/test/until"
import * as TupleSpace from "../../../src/TupleSpace.ts"
import * as Worker from "../../../src/Worker.ts"
import * as Workers from "../../../src/Workers.ts"
import { WorkerSpace } from "./suiteSpace.ts"
import { waitUntilWaiting, type Helpers, type TestedSpace } from "./testHelpers.ts"
import * as Suite from "./workers.ts"

const { any, is, where } = TupleSpace

export const makeSupervisor = ({ space, workerRuntime }: TestedSpace, maxWorkers?: number) => {
  const options = { workers: Suite.suiteWorkers, failed: Worker.toTuple, maxWorkers }
  return workerRuntime === undefined
    ? Effect.provideService(Workers.make(space, options), WorkerSpace, space)
    : Workers.makeIn(workerRuntime, space, options)
}

export const portedTests = ({ test }: Helpers): void => {
  describe("lindypy's tests of the space", () => {
    test("a read finds an added tuple, and no tuple that was not added", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.readIfPresent(["four", 1, 2, 3, 4])), [
          "four",
          1,
          2,
          3,
          4
        ])
        assert.isTrue(Option.isNone(yield* space.readIfPresent(["four", 2, 3, 4, 5])))
      }))

    test("a take removes its tuple", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.takeIfPresent(["four", 1, 2, 3, 4])), [
          "four",
          1,
          2,
          3,
          4
        ])
        assert.isTrue(Option.isNone(yield* space.takeIfPresent(["four", 1, 2, 3, 4])))
        assert.deepStrictEqual(yield* space.readAll(["four", any, any, any, any]), [])
      }))

    test("a template of wildcards matches only tuples of its length", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.readIfPresent(["four", any, any, any, any])), [
          "four",
          1,
          2,
          3,
          4
        ])
        assert.isTrue(Option.isNone(yield* space.readIfPresent([any, any, any])))
      }))

    test("templates that mix values and wildcards select among three tuples", (space) =>
      Effect.gen(function* () {
        for (const four of [
          ["four", 1, 2, 3, 4],
          ["four", 1, 3, 3, 5],
          ["four", 2, 2, 3, 4]
        ] as const)
          yield* space.out(four)
        assert.deepStrictEqual(yield* space.readAll(["four", 1, any, any, any]), [
          ["four", 1, 2, 3, 4],
          ["four", 1, 3, 3, 5]
        ])
        assert.deepStrictEqual(yield* space.readAll(["four", any, 2, any, 4]), [
          ["four", 1, 2, 3, 4],
          ["four", 2, 2, 3, 4]
        ])
        assert.deepStrictEqual(yield* space.readAll(["four", any, any, 3, 5]), [["four", 1, 3, 3, 5]])
        assert.strictEqual(yield* space.count(["four", any, any, 3, any]), 3)
      }))

    test("templates with predicates select even and odd numbers", (space) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1])
        yield* space.out(["done", 2])
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.readIfPresent(["done", where("isEven")])), [
          "done",
          2
        ])
        yield* space.take(["done", where("isEven")])
        assert.isTrue(Option.isNone(yield* space.readIfPresent(["done", where("isEven")])))
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.readIfPresent(["done", any])), ["done", 1])
      }))

    test("a timeout ends a wait, also inside another timeout", (space) =>
      Effect.gen(function* () {
        const inner = Effect.timeoutOption(space.take(["done", 1]), "10 millis")
        const outer = yield* Effect.timeoutOption(inner, "1 hour")
        assert.deepStrictEqual(outer, Option.some(Option.none()))
        yield* until(Effect.map(space.interests, ({ length }) => length === 0))
      }))

    test("interests lists an exact and an open template", (space) =>
      Effect.gen(function* () {
        const exact = yield* Effect.forkChild(space.take(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 1)
        const open = yield* Effect.forkChild(space.take(["four", any, any, any, any]))
        yield* waitUntilWaiting(space, 2)
        assert.deepStrictEqual(
          (yield* space.interests).map(({ takes, template }) => [takes, ...template]),
          [
            [true, "four", 1, 2, 3, 4],
            [true, "four", "any", "any", "any", "any"]
          ]
        )
        for (const fiber of [exact, open]) yield* Fiber.interrupt(fiber)
      }))
  })

  describe("lindypy's tests of the manager", () => {
    test("`out` stores its tuple", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.readAll(["four", any, any, any, any]), [["four", 1, 2, 3, 4]])
      }))

    test("reads with three different templates find their tuple", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        for (const template of [
          ["four", 1, 2, 3, 4],
          ["four", 1, any, 3, any],
          ["four", any, any, any, is(Schema.Int)]
        ] as const)
          assert.deepStrictEqual(yield* space.read(template), ["four", 1, 2, 3, 4])
        assert.strictEqual(yield* space.count(["four", 1, 2, 3, 4]), 1)
      }))

    test("a take returns a stored tuple", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", 1, 2, 3, 4]), ["four", 1, 2, 3, 4])
        assert.strictEqual(yield* space.count(["four", any, any, any, any]), 0)
      }))

    test("a waiting take gets a tuple that is added later", (space) =>
      Effect.gen(function* () {
        const taker = yield* Effect.forkChild(space.take(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 1)
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* Fiber.join(taker), ["four", 1, 2, 3, 4])
        assert.strictEqual(yield* space.count(["four", any, any, any, any]), 0)
      }))
  })
}

export const workerTests = ({ test }: Helpers): void => {
  describe("lindypy's tests with workers", () => {
    test("out and take", (space) =>
      Effect.gen(function* () {
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", any, 2, any, 4]), ["four", 1, 2, 3, 4])
      }))

    test("a worker adds a tuple, which is then read and taken", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        yield* workers.start(Suite.addsTuple, ["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.read(["four", 1, 2, 3, any]), ["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", 1, 2, 3, 4]), ["four", 1, 2, 3, 4])
        assert.strictEqual(yield* space.count(["four", any, any, any, any]), 0)
      }))

    test("a worker reads a tuple and answers, and both tuples are there", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        yield* workers.start(Suite.readsAndReplies, undefined)
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", 5, 6, 7, 8]), ["four", 5, 6, 7, 8])
        assert.deepStrictEqual(yield* space.take(["four", 1, 2, 3, 4]), ["four", 1, 2, 3, 4])
      }))

    test("a worker takes and answers", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        const { ended } = yield* workers.start(Suite.takesAndReplies, undefined)
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", 7, 8, 9, 10]), ["four", 7, 8, 9, 10])
        assert.isTrue(yield* ended)
        assert.strictEqual(yield* space.count(["four", any, any, any, any]), 0)
      }))

    test("a template of types matches a tuple", (space) =>
      Effect.gen(function* () {
        yield* space.out([1, "x"])
        yield* space.out(["x", 1])
        assert.deepStrictEqual(yield* space.take([is(Schema.String), is(Schema.Int)]), ["x", 1])
        assert.deepStrictEqual(yield* space.take([is(Schema.Int), is(Schema.String)]), [1, "x"])
      }))

    test("one out serves a waiting read and a waiting take", (space) =>
      Effect.gen(function* () {
        const reader = yield* Effect.forkChild(space.read(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 1)
        const taker = yield* Effect.forkChild(space.take(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 2)
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* Fiber.join(reader), ["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* Fiber.join(taker), ["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.interests, [])
      }))

    test("shutdown while workers wait leaves no worker and no waiting take", (space, _, made) =>
      Effect.gen(function* () {
        const started = yield* Effect.scoped(
          Effect.gen(function* () {
            const workers = yield* makeSupervisor(made)
            const all = [
              yield* workers.start(Suite.takesAndReplies, undefined),
              yield* workers.start(Suite.takesAndReplies, undefined),
              yield* workers.start(Suite.readsAndReplies, undefined)
            ]
            yield* until(Effect.map(space.interests, (all) => all.filter(({ takes }) => takes).length === 2))
            return all
          })
        )
        for (const { ended } of started) assert.isFalse(yield* ended)
        yield* until(Effect.map(space.interests, ({ length }) => length === 0))
        assert.strictEqual(yield* space.count(["failed", any, any, any]), 0)
      }))

    test("after an aborted take, a take with another template does not get the first take's tuple", (space) =>
      Effect.gen(function* () {
        const first = yield* Effect.forkChild(space.take(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 1)
        yield* Effect.all([Fiber.interrupt(first), space.out(["four", 1, 2, 3, 4])], { concurrency: 2 })
        yield* space.out(["four", 5, 6, 7, 8])
        assert.deepStrictEqual(yield* space.take(["four", 5, any, any, any]), ["four", 5, 6, 7, 8])
      }))

    test("an aborted take does not swallow the tuple", (space) =>
      Effect.gen(function* () {
        const first = yield* Effect.forkChild(space.take(["four", 1, 2, 3, 4]))
        yield* waitUntilWaiting(space, 1)
        yield* Effect.all([Fiber.interrupt(first), space.out(["four", 1, 2, 3, 4])], { concurrency: 2 })
        const exit = yield* Effect.exit(Fiber.join(first))
        if (Exit.isFailure(exit)) assert.deepStrictEqual(yield* space.take(["four", 1, 2, 3, 4]), ["four", 1, 2, 3, 4])
      }))

    test("an aborted take of a worker does not swallow the tuple", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        yield* workers.start(Suite.givesUp, undefined)
        yield* space.take(["done", 0])
        yield* space.out(["four", 1, 2, 3, 4])
        assert.deepStrictEqual(yield* space.take(["four", 1, 2, 3, 4]), ["four", 1, 2, 3, 4])
      }))

    test("a worker fails with ValueError(55), and a tuple has its error and name", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        const { ended } = yield* workers.start(Suite.fails, 55)
        const [, , worker, error] = yield* space.take(["failed", "ValueError", any, any])
        assert.deepStrictEqual([worker, error.value, error instanceof Error], ["fails", 55, true])
        assert.isFalse(yield* ended)
      }))
  })

  describe("lindypy's example", () => {
    test("workers add numbers to a sum and start each other", (space, _, made) =>
      Effect.gen(function* () {
        const workers = yield* makeSupervisor(made)
        yield* space.out(["sum", 0])
        yield* workers.start(Suite.addsToSum, 4)
        yield* space.take(["done", 0])
        assert.deepStrictEqual(yield* space.take(["sum", any]), ["sum", 10])
        assert.isTrue(Option.isNone(yield* Effect.timeoutOption(space.take(["sum", any]), "10 millis")))
      }))
  })
}
