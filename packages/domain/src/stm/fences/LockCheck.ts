/**
 * Keeps the body of a transaction from running under a lock that is lost. `LockFences.ts` lists the locks that a fiber
 * holds, and `runTransaction.ts` adds this participant if there are any.
 *
 * Each attempt first reads the cleanup actions of the locks, which exist as long as the locks are held. They are then
 * in its read set, so its commit also fails if a lock is lost meanwhile.
 */
import * as Effect from "effect/Effect"
import { concat } from "../../core/commits/Reads.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Participant, Work } from "../kernel/Participant.ts"
import { type Fence, firstLost, stopAfterLockLoss } from "./LockFences.ts"

/** Joins each transaction that runs under locks of its store. */
export class LockCheck implements Participant {
  private readonly fences: ReadonlyArray<Fence>

  constructor(fences: ReadonlyArray<Fence>) {
    this.fences = fences
  }

  /**
   * Reads the cleanup actions of the locks. A single round trip fetches them and the first reads of a lone operation.
   * If one is gone, the body does not run. The fiber is interrupted instead, and the lock's guard reports the loss.
   */
  beforeBody(attempt: Attempt): Work {
    const { fences } = this
    const bodyFirstReads = attempt.transaction.directOperation?.firstReads
    const check = Effect.suspend(() =>
      attempt.performAlone({
        firstReads:
          bodyFirstReads &&
          ((tx) => concat(bodyFirstReads(tx), { keys: fences.map(({ actionKey }) => actionKey), ranges: [] })),
        opening: undefined,
        run: (tx) => firstLost(tx, fences)
      })
    )
    return Effect.flatMap(check, (lost) => (lost === undefined ? Effect.void : stopAfterLockLoss(lost, "transaction")))
  }
}
