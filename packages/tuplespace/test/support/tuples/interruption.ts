/**
 * Tests that a take that is interrupted at any moment loses no tuple: either the caller has received it, or the space
 * still has it.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Fiber, Option } from "effect"
import { atEveryMoment, waitIterations, type ForkInterrupted } from "@weft/domain/test/internal/Interruptions"
import { until } from "@weft/domain/test/until"
import * as TupleSpace from "../../../src/TupleSpace.ts"
import type { SuiteSpace } from "./suiteSpace.ts"
import { type Helpers } from "./testHelpers.ts"

const { any } = TupleSpace

/** Waits until no take waits any more. Returns how many tuples are left. */
const countRemaining = (space: SuiteSpace) =>
  Effect.gen(function* () {
    yield* until(Effect.map(space.interests, ({ length }) => length === 0))
    return (yield* space.takeAll(["done", any])).length
  })

export const interruptionTests = ({ test }: Helpers): void => {
  /** Runs one take for each moment at which it can be interrupted. There is one tuple. */
  const testEveryMoment = (
    title: string,
    isTupleStored: boolean,
    take: (space: SuiteSpace, onReceived: () => void) => Effect.Effect<unknown, unknown>
  ) =>
    test(title, (space) =>
      Effect.gen(function* () {
        const interruptAndCount = (forkInterrupted: ForkInterrupted, runNumber: number) =>
          Effect.gen(function* () {
            let received = 0
            if (isTupleStored) yield* space.out(["done", runNumber])
            const fiber = yield* forkInterrupted(take(space, () => void received++))
            if (!isTupleStored) {
              const hasEnded = Effect.sync(() => fiber.pollUnsafe() !== undefined)
              yield* until(
                Effect.flatMap(hasEnded, (isTrue) =>
                  isTrue ? hasEnded : Effect.map(space.interests, (all) => all.length === 1)
                )
              )
              yield* space.out(["done", runNumber])
            }
            yield* Fiber.await(fiber)
            assert.strictEqual(
              received + (yield* countRemaining(space)),
              1,
              `interrupted ${runNumber} operations on, ${received} were received`
            )
          })
        assert.isAbove(yield* atEveryMoment(interruptAndCount), 2)
      })
    )

  test("takers of equal templates, interrupted at any moment: each tuple is received once or stays", (space) =>
    Effect.gen(function* () {
      const count = 200
      for (let i = 0; i < count; i++) yield* space.out(["done", i])
      const received: Array<unknown> = []
      const worker = (first: number) =>
        Effect.gen(function* () {
          for (let i = 0; i < 12; i++) {
            const taker = yield* Effect.forkChild(
              Effect.map(space.take(["done", any]), ([, number]) => void received.push(number)),
              { startImmediately: true }
            )
            yield* waitIterations((first + 7 * i) % 24)
            yield* Fiber.interrupt(taker)
          }
        })
      yield* Effect.all(
        Array.from({ length: 16 }, (_, i) => worker(i)),
        { concurrency: "unbounded", discard: true }
      )
      for (const [, number] of yield* space.takeAll(["done", any])) received.push(number)
      const all = received.toSorted((a, b) => Number(a) - Number(b))
      assert.deepStrictEqual(
        all,
        Array.from({ length: count }, (_, i) => i)
      )
    }))

  describe("a taker that is interrupted at any moment", () => {
    testEveryMoment("take finds a tuple", true, (space, got) => Effect.map(space.take(["done", any]), got))
    testEveryMoment("take waits for a tuple", false, (space, got) => Effect.map(space.take(["done", any]), got))
    testEveryMoment("takeIfPresent", true, (space, got) =>
      Effect.map(space.takeIfPresent(["done", any]), (found) => (Option.isSome(found) ? got() : undefined))
    )
    testEveryMoment("takeAll", true, (space, got) =>
      Effect.map(space.takeAll(["done", any]), (all) => all.forEach(() => got()))
    )
    testEveryMoment("takeLeased finds a tuple", true, (space, got) =>
      Effect.scoped(
        Effect.flatMap(space.takeLeased(["done", any]), ({ done }) => Effect.uninterruptible(Effect.map(done, got)))
      )
    )
    testEveryMoment("process finds a tuple", true, (space, got) =>
      space.process(["done", any], (_, { done }) => Effect.uninterruptible(Effect.map(done, got)))
    )
    testEveryMoment("takeLeased waits for a tuple", false, (space, got) =>
      Effect.scoped(
        Effect.flatMap(space.takeLeased(["done", any]), ({ done }) => Effect.uninterruptible(Effect.map(done, got)))
      )
    )
  })
}
