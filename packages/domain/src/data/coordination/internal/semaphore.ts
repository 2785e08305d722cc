/** Implements `Coordination.semaphore`: a lock with one mode, in which a request is compatible if its weight fits. */
import * as Effect from "effect/Effect"
import type { Semaphore } from "../CoordinationTypes.ts"
import { permitModes } from "../../../core/locks/ModeRules.ts"
import * as lockErrors from "../../locks/internal/lockErrors.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import { StoreModeLock } from "./StoreModeLock.ts"
import { invalidInput } from "../../../backend/errors.ts"

export const makeSemaphore = <Id>(
  name: string,
  permits: number,
  options: { readonly store: StoreKey<Id>; readonly maxWaiters: number }
): Semaphore<Id> => {
  lockErrors.countOption("permits", name, permits)
  const lock = new StoreModeLock(name, "semaphore", permitModes(permits), { ...options, permits })
  return {
    name,
    permits,
    take: (weight = 1, options) => {
      const what = `The weight taken from the semaphore "${name}"`
      const invalidWeight = lockErrors.whyInvalidCount(what, weight, permits)
      return invalidWeight === ""
        ? lock.lock("permit", { ...options, weight })
        : lockErrors.alwaysFailing(invalidInput(invalidWeight))
    },
    // Processes with more permits may hold more than this one has.
    available: Effect.map(lock.heldPermits, (held) => Math.max(0, permits - held))
  }
}
