/**
 * Compares a collection with a plain JavaScript model of it: random operations run on both, and must give the same
 * results. A subject is a collection with its model and these operations.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { isDeepStrictEqual } from "node:util"
import { TestClock } from "effect/testing"
import type { Store } from "../../../../src/stm/store/Store.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { withUnboundMethods } from "../../internal/withUnboundMethods.ts"
import * as Prng from "../../../../testing/Prng.ts"

/** One operation, for the collection and for the model. */
export interface Step<M> {
  readonly text: string
  readonly effect: Effect.Effect<unknown, unknown, Store>
  /** Changes the model and returns the expected result. `now` is the wall clock. */
  readonly model: (model: M, now: number) => unknown
}

/** The collection under test, and its model. `M` must be cloneable by `structuredClone`. */
export interface Subject<C, M> {
  readonly name: string
  readonly make: () => C
  readonly model: () => M
  /** Draws a random step that never waits. `now` and `model` are those before the step. */
  readonly step: (collection: C, model: M, prng: Prng.Prng, now: number) => Step<M>
  /** Draws a step that can't join a transaction. */
  readonly stepOutsideTransaction?: ((collection: C, model: M, prng: Prng.Prng, now: number) => Step<M>) | undefined
  /** Reads everything visible in one transaction, and returns what it should be. */
  readonly readEverything: (collection: C) => Step<M>
}

/** A value in which `isDeepStrictEqual` finds no other differences than a reader would. */
export const toComparable = (value: unknown): unknown => {
  if (Option.isOption(value)) return Option.isSome(value) ? { some: toComparable(value.value) } : "none"
  return Array.isArray(value) ? value.map(toComparable) : value
}

class Abort {
  readonly _tag = "Abort"
}

/** When all programs begin, by the test clock. */
export const startMillis = 1_700_000_000_000

/**
 * Runs `steps` random steps, alone and in transactions of up to five, and compares each result. `through` replaces the
 * collection by a handle that cannot join transactions, such as a remote one. Then all steps run alone.
 */
export const check = <C extends object, M>(
  subject: Subject<C, M>,
  seed: number,
  steps: number,
  through?: (collection: C) => C
): Effect.Effect<void, unknown, Store> =>
  Effect.gen(function* () {
    const prng = Prng.make(seed)
    const collection = subject.make()
    const handle = withUnboundMethods(through === undefined ? collection : through(collection))
    let model = subject.model()
    let now = startMillis
    yield* TestClock.setTime(startMillis)
    let stepsDone = 0
    const compare = (step: Step<M>, actual: unknown, expected: unknown): void => {
      if (isDeepStrictEqual(toComparable(actual), toComparable(expected))) return
      throw new Error(
        `${subject.name}, step ${stepsDone}: ${step.text}\n  gave     ${JSON.stringify(toComparable(actual))}\n  expected ${JSON.stringify(toComparable(expected))}\n` +
          `  replay: WEFT_SEED=${seed} npx vitest run <this file> -t ${JSON.stringify(subject.name)}`
      )
    }
    const runStep = (currentModel: M, draw = subject.step) =>
      Effect.suspend(() => {
        const step = draw(handle, currentModel, prng, now)
        return Effect.map(step.effect, (actual) => compare(step, actual, step.model(currentModel, now)))
      })
    while (stepsDone < steps) {
      if (prng.chance(0.1)) {
        const millis = prng.between(1, 40)
        yield* TestClock.adjust(millis)
        now += millis
      }
      if (through !== undefined || prng.chance(0.5)) {
        yield* runStep(
          model,
          subject.stepOutsideTransaction !== undefined && prng.chance(0.5)
            ? subject.stepOutsideTransaction
            : subject.step
        )
        stepsDone++
      } else {
        const count = prng.between(1, 5)
        const isAborted = prng.chance(0.25)
        // The body may run again, because the store removes expired items in the background. So each run has its own
        // copy.
        let copy = model
        const body = Effect.gen(function* () {
          copy = structuredClone(model)
          for (let i = 0; i < count; i++) yield* runStep(copy)
          if (isAborted) return yield* Effect.fail(new Abort())
        })
        const result = yield* Effect.result(Tx.transact(body))
        stepsDone += count
        if (result._tag === "Success") model = copy
        else if (!(result.failure instanceof Abort)) return yield* Effect.fail(result.failure)
      }
      const everything = subject.readEverything(collection)
      if (prng.chance(0.2))
        compare(everything, yield* Tx.transact(everything.effect), everything.model(structuredClone(model), now))
    }
  })
