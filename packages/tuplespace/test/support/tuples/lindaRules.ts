/**
 * Tests that a tuple space follows the rules of Linda: which tuple a take gets, who waits, and in which order waiting
 * takes are served. Random programs are compared with a plain list.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Exit, Fiber, Option, Schema } from "effect"
import * as Prng from "@weft/domain/testing/Prng"
import { until } from "@weft/domain/test/until"
import * as TupleSpace from "../../../src/TupleSpace.ts"
import { waitUntilWaiting, type Helpers, type Options } from "./testHelpers.ts"

const { any, is, where } = TupleSpace

export const lindaRuleTests = ({ test }: Helpers, { seriesLength = 10_000, steps = 3_000 }: Options): void => {
  describe("stored tuples", () => {
    test("take removes the oldest match, and read leaves it", (space) =>
      Effect.gen(function* () {
        yield* space.out(["job", 1, "a"])
        yield* space.out(["job", 2, "b"])
        assert.deepStrictEqual(yield* space.read(["job", any, any]), ["job", 1, "a"])
        assert.deepStrictEqual(yield* space.take(["job", any, any]), ["job", 1, "a"])
        assert.deepStrictEqual(yield* space.take(["job", any, is(Schema.String)]), ["job", 2, "b"])
        assert.isTrue(Option.isNone(yield* space.takeIfPresent(["job", any, any])))
      }))

    test("templates match by literal, type and predicate, and only tuples of their length", (space) =>
      Effect.gen(function* () {
        for (const n of [1, 2, 3, 4]) yield* space.out(["done", n])
        yield* space.out(["lost", 7, { reason: "disk" }])
        assert.deepStrictEqual(yield* space.take(["done", where("isEven")]), ["done", 2])
        assert.deepStrictEqual(yield* space.take(["done", 3]), ["done", 3])
        assert.deepStrictEqual(Option.getOrUndefined(yield* space.readIfPresent(["lost", 7, { reason: "disk" }])), [
          "lost",
          7,
          { reason: "disk" }
        ])
        assert.isTrue(Option.isNone(yield* space.readIfPresent(["lost", 7, { reason: "net" }])))
        assert.strictEqual(yield* space.count(["done", any]), 2)
        assert.deepStrictEqual(yield* space.readAll([any, any, any]), [["lost", 7, { reason: "disk" }]])
      }))

    test("equal tuples are stored separately", (space) =>
      Effect.gen(function* () {
        yield* space.out(["done", 1])
        yield* space.out(["done", 1])
        assert.strictEqual((yield* space.takeAll(["done", 1])).length, 2)
        assert.strictEqual(yield* space.count(["done", any]), 0)
      }))

    test("the number 1 and the text '1' are different literals", (space) =>
      Effect.gen(function* () {
        yield* space.out([1, "x"])
        yield* space.out(["1", "x"])
        assert.deepStrictEqual(yield* space.take(["1", any]), ["1", "x"])
        assert.deepStrictEqual(yield* space.take([1, "x"]), [1, "x"])
        yield* space.out(["a:1", "b"])
        assert.isTrue(Option.isNone(yield* space.takeIfPresent(["a", "1:b"])))
      }))
  })

  describe("waiting", () => {
    test("one out serves every waiting reader and one taker", (space) =>
      Effect.gen(function* () {
        const readers: Array<Fiber.Fiber<unknown, unknown>> = [yield* Effect.forkChild(space.read(["done", any]))]
        yield* waitUntilWaiting(space, 1)
        readers.push(yield* Effect.forkChild(space.read([any, any])))
        yield* waitUntilWaiting(space, 2)
        const taker = yield* Effect.forkChild(space.take(["done", any]))
        yield* waitUntilWaiting(space, 3)
        const second = yield* Effect.forkChild(space.take(["done", any]))
        yield* waitUntilWaiting(space, 4)
        assert.deepStrictEqual(
          (yield* space.interests).map(({ takes, template }) => [takes, ...template]),
          [
            [false, "done", "any"],
            [false, "any", "any"],
            [true, "done", "any"],
            [true, "done", "any"]
          ]
        )
        yield* space.out(["done", 1])
        for (const reader of readers) assert.deepStrictEqual(yield* Fiber.join(reader), ["done", 1])
        assert.deepStrictEqual(yield* Fiber.join(taker), ["done", 1])
        assert.strictEqual((yield* space.interests).length, 1)
        assert.strictEqual(yield* space.count([any, any]), 0)
        yield* Fiber.interrupt(second)
        assert.deepStrictEqual(yield* space.interests, [])
      }))

    test("a program that reads a new tuple can take it", (space) =>
      Effect.gen(function* () {
        const program = yield* Effect.forkChild(Effect.andThen(space.read(["done", any]), space.take(["done", any])))
        yield* waitUntilWaiting(space, 1)
        yield* space.out(["done", 1])
        assert.deepStrictEqual(yield* Fiber.join(program), ["done", 1])
      }))

    test("takers are served in order of arrival, whatever their templates", (space) =>
      Effect.gen(function* () {
        const templates = [
          ["done", any],
          [any, any],
          ["done", where("isEven")],
          ["done", any]
        ] as const
        const takers: Array<Fiber.Fiber<unknown, unknown>> = []
        for (const template of templates) {
          takers.push(yield* Effect.forkChild(space.take(template)))
          yield* waitUntilWaiting(space, takers.length)
        }
        for (const n of [1, 2, 3, 4]) yield* space.out(["done", n])
        const taken = yield* Effect.forEach(takers, (taker) => Fiber.join(taker))
        assert.deepStrictEqual(taken, [
          ["done", 1],
          ["done", 2],
          ["done", 4],
          ["done", 3]
        ])
      }))

    test("if a taker is cancelled during the delivery, the tuple is neither lost nor duplicated", (space) =>
      Effect.gen(function* () {
        for (let n = 0; n < Math.min(100, seriesLength); n++) {
          const taker = yield* Effect.forkChild(Effect.exit(space.take(["done", n])))
          yield* waitUntilWaiting(space, 1)
          const race = yield* Effect.forkChild(Fiber.interrupt(taker))
          yield* space.out(["done", n])
          yield* Fiber.join(race)
          const exit = yield* Effect.exit(Fiber.join(taker))
          const taken = Exit.isSuccess(exit) && Exit.isSuccess(exit.value) ? 1 : 0
          assert.strictEqual(taken + (yield* space.count(["done", n])), 1)
        }
      }))

    test("64 takers wait, and each out wakes one", (space, _, { wakeUps }) =>
      Effect.gen(function* () {
        let served = 0
        for (let i = 0; i < 64; i++) yield* Effect.forkChild(Effect.map(space.take(["done", any]), () => void served++))
        yield* waitUntilWaiting(space, 64)
        const before = wakeUps === undefined ? 0 : yield* wakeUps
        for (let n = 1; n <= 64; n++) {
          yield* space.out(["done", n])
          yield* until(() => served >= n)
          assert.strictEqual(served, n)
        }
        if (wakeUps !== undefined) {
          const wakes = (yield* wakeUps) - before
          assert.isTrue(wakes <= 64, `${wakes} wake-ups`)
        }
        assert.strictEqual(yield* space.count(["done", any]), 0)
      }))

    test("256 takers of equal templates are served in order, and share their reads", (space, _, { rangeReads }) =>
      Effect.gen(function* () {
        // The first take builds an index.
        yield* space.out(["done", 0])
        yield* space.take(["done", any])
        const tuples = Array.from({ length: 256 }, (_, n) => ["done", n] as const)
        for (const tuple of tuples) yield* space.out(tuple)
        const before = rangeReads === undefined ? 0 : yield* rangeReads
        const takers = tuples.map(() => space.take(["done", any]))
        assert.deepStrictEqual(yield* Effect.all(takers, { concurrency: "unbounded" }), tuples)
        if (rangeReads !== undefined) assert.isBelow((yield* rangeReads) - before, 128)
      }))

    test("a long series of takes and outs does not overflow the stack", (space) =>
      Effect.gen(function* () {
        for (let i = 0; i < seriesLength; i++) {
          yield* Effect.forkChild(
            Effect.flatMap(space.take(["sum", is(Schema.Int)]), ([, n]) => space.out(["sum", n + 1]))
          )
        }
        yield* waitUntilWaiting(space, seriesLength)
        yield* space.out(["sum", 0])
        yield* waitUntilWaiting(space, 0)
        assert.deepStrictEqual(yield* space.take(["sum", any]), ["sum", seriesLength])
      }))
  })

  describe("compared with Linda's sequential rule", () => {
    for (const seed of [1, 2, 3]) {
      test(`random programs (seed ${seed})`, (space) =>
        Effect.gen(function* () {
          const random = Prng.make(seed)
          const model: Array<readonly ["done" | "sum", number]> = []
          for (let step = 0; step < steps; step++) {
            const kind = random.below(2) === 0 ? ("done" as const) : ("sum" as const)
            const n = random.below(4)
            if (random.below(2) === 0) {
              yield* space.out([kind, n])
              model.push([kind, n])
              continue
            }
            const templates = [
              [kind, any],
              [any, n],
              [kind, n],
              [any, where("isEven")]
            ] as const
            const templateIndex = random.below(4)
            const doesMatch = ([k, m]: readonly [string, number]): boolean =>
              templateIndex === 0
                ? k === kind
                : templateIndex === 1
                  ? m === n
                  : templateIndex === 2
                    ? k === kind && m === n
                    : m % 2 === 0
            const index = model.findIndex(doesMatch)
            const taken = yield* space.takeIfPresent(templates[templateIndex]!)
            assert.deepStrictEqual(Option.getOrUndefined(taken), index === -1 ? undefined : model.splice(index, 1)[0])
          }
          assert.deepStrictEqual(yield* space.readAll([any, any]), model)
        }))
    }
  })
}
