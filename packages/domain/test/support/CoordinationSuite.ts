/**
 * Tests the coordination tools on a store: locks with modes that the user defines, semaphores, latches,
 * barriers and elections. It includes the 16 tests of the Python library fifolock.
 */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { describe } from "vitest"
import * as StoreCoordination from "../../src/data/coordination/Coordination.ts"
import type { Coordination } from "../../src/data/coordination/CoordinationTypes.ts"
import { portedTests } from "./coordination/portedTests.ts"
import { synchronizerTests } from "./coordination/synchronizers.ts"
import { deadSessionTests } from "./coordination/deadSessions.ts"
import { modeTests } from "./coordination/modes.ts"
import { coordinationInterruptionTests } from "./locks/interruption.ts"
import { withUnboundMethods } from "./internal/withUnboundMethods.ts"
import { makeHelpers } from "./locks/testHelpers.ts"
import type { DeadSessionOptions } from "./locks/deadSessions.ts"
import { maxWaitersTests } from "./locks/maxWaiters.ts"

export interface Options {
  /** Returns a new instance at each call, in which no name is used yet. */
  readonly coordination: () => Effect.Effect<Coordination, unknown, Scope.Scope>
  /** Waits until every request that can be granted has been granted. For stores that respond asynchronously. */
  readonly settle?: Effect.Effect<void> | undefined
  /** Distance between two moments at which a caller is interrupted. Default 1: at every one. */
  readonly momentStep?: number | undefined
}

/** Registers the tests that need two processes on one store: removed sessions, and a limit for both together. */
export const deadSessionSuite = (name: string, options: DeadSessionOptions): void => {
  deadSessionTests(name, options)
  maxWaitersTests("a lock with modes", options, (lock, maxWaiters) => {
    const modes = StoreCoordination.make({ maxWaiters }).modes(lock, { only: (holds) => holds.total === 0 })
    return { lock: modes.lock("only"), requests: Effect.map(modes.status, (all) => all.length) }
  })
}

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  describe(name, () => {
    const helpers = makeHelpers({
      make: () => Effect.map(options.coordination(), withUnboundMethods),
      settle: options.settle,
      momentStep: options.momentStep
    })
    portedTests(helpers)
    modeTests(helpers)
    synchronizerTests(helpers)
    coordinationInterruptionTests(helpers)
  })
}
