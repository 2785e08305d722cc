/**
 * Interrupts an effect at every possible moment, one moment per run, to test that it always cleans up. The scheduler
 * pauses a fiber when its budget of operations is used up. So each run gets a budget that is one operation larger, and
 * is interrupted at that pause. While a fiber waits for a store, each run is interrupted one iteration of the event loop
 * later.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Scheduler from "effect/Scheduler"

/** Operations that run before the effect, so that budgets are about as large as Effect's own. */
const fillOperations = 1024
/** If this many runs in a row end before their interruption, there is no later moment. */
const maxCompletedRuns = 3

/** Distance between two moments that are tested, in operations and in iterations. More than 1 saves time on slow stores. */
export const MomentStep = Context.Reference<number>("@weft/domain/testing/MomentStep", { defaultValue: () => 1 })

class InterruptingScheduler extends Scheduler.MixedScheduler {
  target: Fiber.Fiber<unknown, unknown> | undefined
  interruptions = 0

  override shouldYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    if (!super.shouldYield(fiber)) return false
    if (fiber === this.target && this.interruptions++ === 0) queueMicrotask(() => fiber.interruptUnsafe())
    return true
  }
}

/** Forks a fiber that is interrupted at the moment of this run. */
export type ForkInterrupted = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<Fiber.Fiber<A, E>, never, R>

/**
 * Runs `run` once for each moment at which its fiber can be interrupted. Returns how many interruptions there were.
 * `run` starts one fiber, waits for its end, and checks what is left. `runNumber` differs in each run.
 */
export const atEveryMoment = <E, R>(
  run: (forkInterrupted: ForkInterrupted, runNumber: number) => Effect.Effect<void, E, R>
): Effect.Effect<number, E, R> =>
  Effect.gen(function* () {
    const step = yield* MomentStep
    let runNumber = 0
    let interruptions = 0
    let completedRuns = 0
    const countRun = (isInterrupted: boolean): void => {
      if (isInterrupted) interruptions++
      completedRuns = isInterrupted ? 0 : completedRuns + 1
    }
    while (completedRuns < maxCompletedRuns) {
      const scheduler = new InterruptingScheduler()
      const budget = 1 + runNumber++ * step
      yield* run((self) => forkInterruptedAfterOperations(self, scheduler, budget), runNumber)
      countRun(scheduler.interruptions > 0)
    }
    completedRuns = 0
    // A fiber may wait for thousands of iterations, so the steps grow.
    for (let iterations = 0; completedRuns < maxCompletedRuns; iterations += step + (iterations >> 3)) {
      const result = { isInterrupted: false }
      yield* run((self) => forkInterruptedAfterIterations(self, iterations, result), ++runNumber)
      countRun(result.isInterrupted)
    }
    return interruptions
  })

const forkInterruptedAfterIterations = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  iterations: number,
  result: { isInterrupted: boolean }
): Effect.Effect<Fiber.Fiber<A, E>, never, R> =>
  Effect.gen(function* () {
    const fiber = yield* Effect.forkChild(self, { startImmediately: true })
    const interrupt = Effect.sync(() => {
      result.isInterrupted = fiber.pollUnsafe() === undefined
      fiber.interruptUnsafe()
    })
    yield* Effect.forkChild(Effect.andThen(waitIterations(iterations), interrupt), { startImmediately: true })
    return fiber
  })

/** Waits for this many iterations of the event loop. */
export const waitIterations = (count: number): Effect.Effect<void> =>
  count <= 0 ? Effect.void : Effect.flatMap(Effect.yieldNow, () => waitIterations(count - 1))

const forkInterruptedAfterOperations = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  scheduler: InterruptingScheduler,
  operations: number
): Effect.Effect<Fiber.Fiber<A, E>, never, R> => {
  const useUpOperations = Effect.gen(function* () {
    const operationsBefore = yield* Effect.withFiber((fiber) => Effect.succeed(fiber.currentOpCount))
    for (let i = operationsBefore; i < fillOperations; i++) yield* Effect.void
  })
  const runWithBudget = Effect.withFiber((fiber) => {
    scheduler.target = fiber
    // The budget ends after this many more operations.
    const budget = fiber.currentOpCount + operations
    return Effect.provideService(self, Scheduler.MaxOpsBeforeYield, budget)
  })
  return Effect.forkChild(
    Effect.andThen(useUpOperations, runWithBudget).pipe(
      Effect.provideService(Scheduler.MaxOpsBeforeYield, Number.POSITIVE_INFINITY),
      Effect.provideService(Scheduler.Scheduler, scheduler)
    )
  )
}
