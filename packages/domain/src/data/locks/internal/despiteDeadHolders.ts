/**
 * Keeps `withLockIfFree` from skipping its work because a dead process still has the lock.
 *
 * Usually a long-running process notices the death, and releases that lock. If all processes are short-lived, as those
 * of a cron job are, none would, and each would skip its work. So if a holder has sent no heartbeat for a lease, the
 * request waits until that holder's death is certain, and then tries once more.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import { outsideLocks } from "../../../stm/run/eventually.ts"
import { OfClient } from "../../sessions/sessionContext.ts"
import { watchOf } from "../../sessions/SessionWatch.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { LockError } from "../LockTree.ts"
import type { AcquireOptions } from "./requestUnderSession.ts"

/**
 * Runs `request`, and runs it once more if a holder turns out to be dead. `holders` returns the ids of the sessions
 * that have blocked `request`. Call this in an uninterruptible region.
 */
export const despiteDeadHolders = <A, E, Id>(
  store: StoreKey<Id>,
  { deadline, restore }: AcquireOptions,
  request: Effect.Effect<{ readonly held: A | undefined }, E, Id>,
  holders: () => ReadonlyArray<string>
): Effect.Effect<A | undefined, E | LockError | StoreError, Id> =>
  Effect.flatMap(request, ({ held }) => {
    if (held !== undefined) return Effect.succeed(held)
    return Effect.gen(function* () {
      // A request for a client need not wait. Its server is long-running, and so ends dead sessions by itself.
      if ((yield* OfClient) !== undefined) return undefined
      const { engine } = yield* store
      const maxMillis = deadline?.leftMillis ?? Number.POSITIVE_INFINITY
      const wait: Effect.Effect<boolean, StoreError, Id> = watchOf(engine, store).waitForSuspects(holders(), maxMillis)
      return (yield* restore(outsideLocks(deadline?.limitCalls(wait, engine.grace) ?? wait)))
        ? (yield* request).held
        : undefined
    })
  })
