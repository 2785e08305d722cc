/**
 * Tests of the limits of a tuple space. An operation above a limit gets an error with the limit's name, and does not
 * affect others.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Exit, Fiber, Option } from "effect"
import { until } from "@weft/domain/test/until"
import * as TupleSpace from "../../../src/TupleSpace.ts"
import type { SuiteSpace } from "./suiteSpace.ts"
import { deadTuples, waitUntilWaiting, type Helpers, withClockAhead } from "./testHelpers.ts"

const { any } = TupleSpace

/** Returns the name of the limit that refused an effect, or "none". */
const limitOf = <A>(self: Effect.Effect<A, unknown>): Effect.Effect<string> =>
  Effect.map(Effect.exit(self), (exit) => {
    if (Exit.isSuccess(exit)) return "none"
    const error = Option.getOrUndefined(Exit.findErrorOption(exit)) as { reason?: { limit?: string } } | undefined
    return error?.reason?.limit ?? String(error)
  })

export const limitTests = ({ test }: Helpers): void => {
  describe("limits", () => {
    test(
      "a take above maxWaiters is refused, earlier ones are served, and a cancelled one makes room",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        const takers: Array<Fiber.Fiber<unknown, unknown>> = []
        for (let n = 0; n < 3; n++) {
          takers.push(yield* Effect.forkChild(space.take(["done", any])))
          yield* waitUntilWaiting(space, n + 1)
        }
        assert.strictEqual(yield* limitOf(space.take(["done", any])), "maxWaiters")
        assert.strictEqual(yield* limitOf(space.read(["done", any])), "maxWaiters")
        assert.strictEqual((yield* space.interests).length, 3)
        yield* Fiber.interrupt(takers.pop()!)
        yield* waitUntilWaiting(space, 2)
        takers.push(yield* Effect.forkChild(space.take(["done", any])))
        yield* waitUntilWaiting(space, 3)
        for (const n of [1, 2, 3]) yield* space.out(["done", n])
        for (const [i, taker] of takers.entries()) assert.deepStrictEqual(yield* Fiber.join(taker), ["done", i + 1])
      }),
      { maxWaiters: 3 }
    )

    test(
      "a full space refuses tuples, even if a taker waits for one, and a take makes room",
      Effect.fnUntraced(function* (space: SuiteSpace, other: SuiteSpace) {
        yield* space.out(["done", 1])
        yield* space.out(["done", 2])
        const taker = yield* Effect.forkChild(space.take(["sum", any]))
        yield* waitUntilWaiting(space, 1)
        assert.strictEqual(yield* limitOf(space.out(["done", 3])), "maxTuples")
        assert.strictEqual(yield* limitOf(space.out(["sum", 3])), "maxTuples")
        assert.strictEqual((yield* space.interests).length, 1)
        assert.deepStrictEqual(yield* space.readAll(["done", any]), [
          ["done", 1],
          ["done", 2]
        ])
        yield* space.take(["done", any])
        yield* space.out(["sum", 3])
        assert.deepStrictEqual(yield* Fiber.join(taker), ["sum", 3])
        yield* space.out(["done", 4])
        assert.strictEqual(yield* limitOf(space.out(["done", 5])), "maxTuples")
        assert.strictEqual(yield* space.collect(["done", 4], space), 1)
        // If the target is full, nothing is moved.
        yield* other.out(["done", 6])
        assert.strictEqual(yield* limitOf(other.collect(["done", any], space)), "maxTuples")
        assert.strictEqual(yield* other.count(["done", any]), 1)
        assert.strictEqual((yield* space.takeAll(["done", any])).length, 2)
        assert.strictEqual(yield* other.collect(["done", any], space), 1)
        yield* space.out(["done", 7])
        assert.strictEqual(yield* limitOf(space.out(["done", 8])), "maxTuples")
      }),
      { maxTuples: 2 }
    )

    test(
      "leased tuples and dead letters count towards maxTuples",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        const isFull = Effect.map(limitOf(space.out(["done", 0])), (limit) => limit === "maxTuples")
        yield* space.out(["done", 1])
        yield* Effect.scoped(
          Effect.gen(function* () {
            const lease = yield* space.takeLeased(["done", any])
            assert.isTrue(yield* isFull)
            yield* lease.done
            yield* space.out(["done", 2])
            yield* lease.done.pipe(Effect.exit)
            assert.isTrue(yield* isFull)
          })
        )
        yield* Effect.scoped(space.takeLeased(["done", any]))
        assert.strictEqual(yield* space.count(["done", any]), 0)
        assert.isTrue(yield* isFull)
        assert.deepStrictEqual(yield* deadTuples(space), [["done", 2]])
        yield* space.removeDeadLetters()
        assert.isFalse(yield* isFull)
        assert.deepStrictEqual(yield* space.takeAll(["done", any]), [["done", 0]])
      }),
      { maxTuples: 1, maxDeliveries: 1 }
    )

    test(
      "expired tuples make room without a take",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        yield* space.out(["done", 1], { timeToLive: "1 milli" })
        yield* space.out(["done", 2], { timeToLive: "1 hour" })
        const isAccepted = Effect.map(limitOf(space.out(["done", 3])), (limit) => limit === "none")
        yield* until(isAccepted)
        assert.deepStrictEqual(yield* space.readAll(["done", any]), [
          ["done", 2],
          ["done", 3]
        ])
        assert.strictEqual(yield* limitOf(space.out(["done", 4])), "maxTuples")
        yield* withClockAhead(Effect.asVoid(space.takeIfPresent(["done", 2])), 3_600_001)
        yield* space.out(["done", 5])
      }),
      { maxTuples: 2 }
    )

    test(
      "of many simultaneous outs, exactly as many succeed as there is room for",
      Effect.fnUntraced(function* (space: SuiteSpace) {
        for (let round = 0; round < 3; round++) {
          const limits = yield* Effect.all(
            Array.from({ length: 40 }, (_, n) => limitOf(space.out(["done", n]))),
            { concurrency: "unbounded" }
          )
          assert.strictEqual(limits.filter((limit) => limit === "none").length, 20)
          assert.strictEqual(limits.filter((limit) => limit === "maxTuples").length, 20)
          assert.strictEqual((yield* space.takeAll(["done", any])).length, 20)
        }
      }),
      { maxTuples: 20 }
    )
  })
}
