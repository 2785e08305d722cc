/**
 * Wraps `withLock` and `withLockIfFree` of a lock in a store, so that the reports of this process show how often each
 * was called, failed or skipped, and how long it took.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"
import { countExit } from "../../../stm/operations/counted.ts"
import { isWaitTimeout } from "../../../stm/reports/faults.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { AnyLock } from "../LockTree.ts"

type Methods<Id> = Pick<AnyLock<Id>, "withLock" | "withLockIfFree">

/**
 * Adds metrics to a lock. `nameOf` returns the lock's name in reports, and is called after the work. If it returns
 * `undefined`, nothing is counted.
 */
export const countedLock = <Id>(
  store: StoreKey<Id>,
  nameOf: () => string | undefined,
  lock: Methods<Id>
): Methods<Id> => {
  const counted = <A, E, R, B, E2, R2>(
    underLock: (self: Effect.Effect<A, E, R>) => Effect.Effect<B, E2, R2>,
    self: Effect.Effect<A, E, R>
  ) =>
    Effect.withFiber(({ context }) => {
      const engine = Context.getOrUndefined(context, store)?.engine
      if (engine?.reporter === undefined) return underLock(self)
      const { clock, reporter } = engine
      const beganMillis = monotonicMillis(clock)
      let hasBegun = false
      const work = Effect.suspend(() => {
        hasBegun = true
        return self
      })
      return Effect.onExitPrimitive(underLock(work), (exit): undefined => {
        const name = nameOf()
        if (name === undefined) return
        // Finding the lock taken, or giving up the wait, is not an error. It is counted as a skip, because skips reveal
        // a stuck holder.
        const isSkipped = !hasBegun && (Exit.isSuccess(exit) || isWaitTimeout(Cause.squash(exit.cause)))
        const tally = reporter.tally(isSkipped ? "skip" : "lock", name)
        // If a server takes the lock for a client, the call ends as soon as the lock is granted. Its duration is not
        // that of the work, so it is not recorded.
        const isTimed = Context.get(context, ClientRequests.Current) === undefined
        const isCounted = countExit(tally, exit)
        if (isCounted && isTimed) tally.time(monotonicMillis(clock) - beganMillis)
      })
    })
  return {
    withLock: (self) => counted(lock.withLock, self),
    withLockIfFree: (self) => counted(lock.withLockIfFree, self)
  }
}
