/**
 * Tests an implementation of tree locks, in which a lock covers a path and everything below it. It includes the 18
 * tests of the Python library treelock and those of fifolock that apply. Further tests cover upgrades, deadlocks,
 * invalid input and interruption. The locks within one process and those in a store both run it:
 *
 * ```ts
 * LockSuite.suite("mine", { tree: () => Effect.succeed(MyLocks.make("test")) })
 * ```
 */
import { describe } from "vitest"
import { upgradeTests } from "./locks/upgradesAndDeadlocks.ts"
import * as Effect from "effect/Effect"
import * as StoreLock from "../../src/data/locks/StoreLock.ts"
import { withUnboundMethods } from "./internal/withUnboundMethods.ts"
import { badInputTests } from "./locks/badInput.ts"
import { lockInterruptionTests } from "./locks/interruption.ts"
import { makeHelpers, type Options } from "./locks/testHelpers.ts"
import { portedTests } from "./locks/portedTests.ts"
import { type DeadSessionOptions, deadSessionTests } from "./locks/deadSessions.ts"
import { maxWaitersTests } from "./locks/maxWaiters.ts"

export type { Options } from "./locks/testHelpers.ts"
export type { DeadSessionOptions } from "./locks/deadSessions.ts"
export { wakeUpsPerRelease } from "./locks/wakeUps.ts"

/** Registers the tests that need two processes on one store: removed sessions, and a limit for both together. */
export const deadSessionSuite = (name: string, options: DeadSessionOptions): void => {
  deadSessionTests(name, options)
  maxWaitersTests(name, options, (tree, maxWaiters) => {
    const made = StoreLock.make(tree, { maxWaiters })
    return {
      lock: made.write("/a"),
      requests: Effect.map(made.status, (all) => all.filter(({ path }) => path.length > 0).length)
    }
  })
}

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  describe(name, () => {
    const helpers = makeHelpers({
      make: () => Effect.map(options.tree(), withUnboundMethods),
      settle: options.settle,
      momentStep: options.momentStep
    })
    portedTests(helpers, options)
    upgradeTests(helpers)
    badInputTests(helpers, options)
    lockInterruptionTests(helpers)
  })
}
