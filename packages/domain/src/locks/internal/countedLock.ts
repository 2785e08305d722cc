/**
 * Wraps `withLock` and `withLockIfFree` of a lock in a store, so that the reports of this process show how often each
 * was called, failed or skipped, and how long it took.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { countExit } from "../../observe/counted.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import type { StoreKey } from "../../transaction/engine/StoreKey.ts"
import type { AnyLock } from "../LockTree.ts"

type Methods<Id> = Pick<AnyLock<Id>, "withLock" | "withLockIfFree">

/** `nameOf` is called after the work. If it returns `undefined`, nothing is counted. */
export const countedLock = <Id>(
  store: StoreKey<Id>,
  nameOf: () => string | undefined,
  lock: Methods<Id>
): Methods<Id> => {
  const counted = <A, E, R>(call: Effect.Effect<A, E, R>, isSkipped?: (result: NoInfer<A>) => boolean) =>
    Effect.withFiber(({ context }) => {
      const engine = Context.getOrUndefined(context, store)?.engine
      if (engine?.reporter === undefined) return call
      const { clock, reporter } = engine
      const beganMillis = monotonicMillis(clock)
      return Effect.onExitPrimitive(call, (exit): undefined => {
        const name = nameOf()
        if (name === undefined) return
        const tally = reporter.tally(Exit.isSuccess(exit) && isSkipped?.(exit.value) ? "skip" : "lock", name)
        // For a client, the call ends with the grant. Its time says nothing of the work.
        const isTimed = Context.get(context, ClientRequests.Current) === undefined
        if (countExit(tally, exit) && isTimed) tally.time(monotonicMillis(clock) - beganMillis)
      })
    })
  return {
    withLock: (self) => counted(lock.withLock(self)),
    withLockIfFree: (self) => counted(lock.withLockIfFree(self), Option.isNone)
  }
}
