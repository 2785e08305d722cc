/**
 * Tests that an interrupted operation changes its collection completely or not at all. Random operations on all
 * collections are interrupted at any moment. Then the collection must equal the model before the operation, or the one
 * after it.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { isDeepStrictEqual } from "node:util"
import { TestClock } from "effect/testing"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { atEveryMoment, type ForkInterrupted, waitIterations } from "../internal/Interruptions.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"
import { toComparable, startMillis, type Subject } from "./subjects/Subject.ts"
import { subjects } from "./subjects/subjects.ts"

const lawOf = <C extends { readonly name: string }, M>(subject: Subject<C, M>): Law => ({
  name: `interrupted at any moment: ${subject.name} changes as a whole or not at all`,
  run: Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    yield* TestClock.setTime(startMillis)
    const collection = subject.make()
    const everything = subject.readEverything(collection)
    let model = subject.model()
    const runInterrupted = (fork: ForkInterrupted) =>
      Effect.gen(function* () {
        const drawStep =
          subject.stepOutsideTransaction !== undefined && random.chance(0.5)
            ? subject.stepOutsideTransaction
            : subject.step
        const step = drawStep(collection, model, random, startMillis)
        const after = structuredClone(model)
        yield* Fiber.await(yield* fork(step.effect))
        const found = toComparable(yield* Tx.transact(everything.effect))
        const isEqualTo = (expected: M) =>
          isDeepStrictEqual(found, toComparable(everything.model(structuredClone(expected), startMillis)))
        // Reads the result of the model, which may depend on what the step has done.
        step.model(after, startMillis)
        if (isEqualTo(after)) model = after
        else if (!isEqualTo(model)) {
          throw new Error(
            `${subject.name}: an interrupted ${step.text} left ${JSON.stringify(found)}. Replay: WEFT_SEED=${random.seed}`
          )
        }
      })
    const forkInterruptedAfterIterations: ForkInterrupted = (self) =>
      Effect.gen(function* () {
        const fiber = yield* Effect.forkChild(self, { startImmediately: true })
        yield* waitIterations(random.below(12))
        yield* Fiber.interrupt(fiber)
        return fiber
      })
    for (let i = 0; i < (isFullScale ? 1_000 : 25); i++) yield* runInterrupted(forkInterruptedAfterIterations)
    // If an operation is one step of its fiber, only the scheduler can interrupt it.
    const { engine } = yield* Store
    if (engine.sync !== undefined || isFullScale) yield* atEveryMoment(runInterrupted)
  })
})

/** Laws that run on the test clock. */
export const atomicityLaws: ReadonlyArray<Law> = subjects.map(lawOf)
