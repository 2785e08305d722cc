/** Keeps the body of a transaction from running under a lock that is lost (`LockFences.ts`). */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { concat } from "../engine/reads/Fetched.ts"
import type { Attempt } from "./Attempt.ts"
import { type Fence, firstLost } from "./LockFences.ts"
import type { FirstReads } from "./OperationSpec.ts"

/**
 * Reads the records of locks, and then runs a body. A single round trip fetches them and the body's first reads. If a
 * record is gone, the body does not run. The fiber is interrupted instead, and the lock's guard reports the loss.
 */
export const afterLockCheck = <A, E, R>(
  attempt: Attempt,
  fences: ReadonlyArray<Fence>,
  body: () => Effect.Effect<A, E, R>,
  ofBody?: FirstReads
): Effect.Effect<A, E | StoreError, R> => {
  const check = attempt.performAlone({
    firstReads: ofBody && ((tx) => concat(ofBody(tx), { keys: fences.map(({ recordKey }) => recordKey), ranges: [] })),
    opening: undefined,
    run: (tx) => firstLost(tx, fences)
  })
  return Effect.flatMap(check, (lost) => {
    if (lost === undefined) return body()
    if (lost.isReleased())
      return Effect.die(
        new Error(
          "A transaction ran under a lock that was already released. Wait for fibers forked under a lock before it is released."
        )
      )
    lost.markLost()
    // `markLost` makes the guard interrupt the lock's holder. But that interruption reaches neither a finalizer nor a
    // detached fiber, and this fiber may be either. So the fiber interrupts itself.
    return Effect.interrupt
  })
}
