/**
 * Measures how long the data of dead processes stays in the store, in a test that kills processes. An observer polls
 * the store, and counts its polls. So the result does not depend on the speed of the machine.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"

/** Counts the cells of a session and its cleanup actions. 0: nothing is left. */
export const countRemaining = (sid: string): Effect.Effect<number, StoreError, Store> =>
  Operation.make(Store, "chaos.left", (tx) => {
    const start = Cells.cleanupPrefix(sid)
    const cleanups = tx.range({ start, end: prefixEnd(start), limit: 100 }).length
    return cleanups + Number(tx.get(Cells.existsKey(sid)) !== undefined)
  })

/** The data of a dead session must be gone after this many polls, which take two leases. */
export const maxPolls = 8

/**
 * A process that observes others. It has a session, so it also removes dead ones. Every quarter of a lease by its own
 * clock, it polls the sessions that it was given. On a busy machine, its clock and its polls slow down together.
 */
export class CleanupObserver {
  /** The maximum number of polls in which a dead session was still there. Two leases are `maxPolls`. */
  mostPolls = 0
  /** Dead sessions whose data is gone. */
  removedSessions = 0
  private readonly pollsBySession = new Map<string, number>()

  get remainingSessions(): number {
    return this.pollsBySession.size
  }

  addDeadSession(sid: string): void {
    this.pollsBySession.set(sid, 0)
  }

  readonly run = (leaseMillis: number): Effect.Effect<never, StoreError, Store> =>
    Effect.gen({ self: this }, function* () {
      yield* Effect.tap(Sessions.current(Store), ({ pin }) => Effect.sync(pin))
      for (;;) {
        yield* Effect.sleep(Duration.millis(leaseMillis / 4))
        for (const [sid, polls] of this.pollsBySession) {
          if ((yield* countRemaining(sid)) === 0) {
            this.pollsBySession.delete(sid)
            this.removedSessions++
          } else {
            this.pollsBySession.set(sid, polls + 1)
            this.mostPolls = Math.max(this.mostPolls, polls + 1)
          }
        }
      }
    }).pipe(Effect.provideService(Sessions.Lease, Duration.millis(leaseMillis)))
}
