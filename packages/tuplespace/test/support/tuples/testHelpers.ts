/** Options and helpers for the tests of tuple spaces. Each test gets a new, empty space. */
import { it } from "@effect/vitest"
import { Clock, Effect, Option } from "effect"
import type { Layer, Scope } from "effect"
import type { Backend } from "@weft/domain/Backend"
import { MomentStep } from "@weft/domain/test/internal/Interruptions"
import { withUnboundMethods } from "@weft/domain/test/internal/withUnboundMethods"
import { until } from "@weft/domain/test/until"
import type { TupleSpace } from "../../../src/TupleSpace.ts"
import type { WorkerRuntime } from "../../../src/Workers.ts"
import { predicates, type SuiteSpace, tuple } from "./suiteSpace.ts"

/** The definition of the spaces to test. */
export interface SuiteDefinition {
  readonly tuple: typeof tuple
  readonly predicates: typeof predicates
  readonly maxWaiters?: number | undefined
  readonly maxTuples?: number | undefined
  readonly maxDeliveries?: number | undefined
  readonly redeliverAfter?: number | undefined
}

/** What a test gets: a new, empty space, and what it may need besides. */
export interface TestedSpace {
  readonly space: SuiteSpace
  /** Another space in the same store. */
  readonly other: SuiteSpace
  /** Where workers run. Default: in fibers. Its module must serve `suiteWorkers`. */
  readonly workerRuntime?: WorkerRuntime | undefined
  /** How often waiting operations were woken so far, if that can be counted. */
  readonly wakeUps?: Effect.Effect<number> | undefined
  /** How many ranges were read so far, if takers share their transactions. */
  readonly rangeReads?: Effect.Effect<number> | undefined
}

export interface Options {
  readonly make: (definition: SuiteDefinition) => Effect.Effect<TestedSpace, unknown, Scope.Scope>
  /** For spaces in a store: returns a new, empty store at each call. */
  readonly backend?: (() => Layer.Layer<Backend, unknown>) | undefined
  /** Number of waiting takes in the test of long series, and number of steps of a random program. */
  readonly seriesLength?: number | undefined
  readonly steps?: number | undefined
  /** Distance between two moments at which takes are interrupted. More than 1 saves time on slow spaces. */
  readonly momentStep?: number | undefined
}

export type Limits = Omit<SuiteDefinition, "tuple" | "predicates">
type Body<E> = (space: SuiteSpace, other: SuiteSpace, tested: TestedSpace) => Effect.Effect<void, E, Scope.Scope>

/** Registers one test over new spaces. */
export interface Helpers {
  readonly test: <E>(title: string, body: Body<E>, limits?: Limits) => void
}

export const makeHelpers = ({ make, momentStep = 1 }: Options): Helpers => ({
  test: (title, body, limits) =>
    it.live(title, () =>
      Effect.scoped(
        Effect.flatMap(make({ tuple, predicates, ...limits }), (tested) =>
          Effect.provideService(
            body(withUnboundMethods(tested.space), withUnboundMethods(tested.other), tested),
            MomentStep,
            momentStep
          )
        )
      )
    )
})

/** The tag of a store error's reason. */
export const reasonOf = (error: unknown): string | undefined =>
  typeof error === "object" && error !== null && "reason" in error
    ? (error.reason as { readonly _tag: string })._tag
    : undefined

/**
 * Runs an effect as if `millis` had passed. The monotonic time moves, too: if only the wall time changed, a store with
 * a clock of its own would treat that as clock skew, and ignore it.
 */
export const withClockAhead = <A, E, R>(self: Effect.Effect<A, E, R>, millis: number): Effect.Effect<A, E, R> =>
  Effect.flatMap(Clock.Clock, (clock) => {
    const monotonic = () => clock.monotonicTimeNanosUnsafe() + BigInt(millis) * 1_000_000n
    const shifted: Clock.Clock = Object.assign(Object.create(clock) as Clock.Clock, {
      monotonicTimeNanosUnsafe: monotonic,
      monotonicTimeNanos: Effect.sync(monotonic),
      currentTimeMillisUnsafe: () => clock.currentTimeMillisUnsafe() + millis,
      currentTimeMillis: Effect.map(clock.currentTimeMillis, (now) => now + millis)
    })
    return Effect.provideService(self, Clock.Clock, shifted)
  })

/** Waits until exactly `count` takes and reads are waiting in the space. */
export const waitUntilWaiting = (space: SuiteSpace, count: number) =>
  until(Effect.map(space.interests, ({ length }) => length === count))

/** Returns the tuples of a space's dead letters. */
export const deadTuples = <T extends ReadonlyArray<unknown>, R>(space: Pick<TupleSpace<T, {}, R>, "deadLetters">) =>
  Effect.map(space.deadLetters(), (letters) => letters.map(({ value }) => Option.getOrUndefined(value)))
