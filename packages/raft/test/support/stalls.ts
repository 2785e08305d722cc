/**
 * Hides pauses of the test process from Raft nodes. A busy machine may stall a test for seconds at any moment, and
 * nodes that noticed it would elect another leader.
 */
import { Effect } from "effect"
import { NodeClockSources } from "../../src/driver/Clock.ts"

/** Far less than an election timeout. A node that runs reads its clock in each tick, so it loses no time otherwise. */
const maxStallMillis = 40

/** The nodes that `start` starts share a clock that skips most of each stall. So only the test changes their leader. */
export const ignoringStalls = <A, E, R>(start: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.suspend(() => {
    let last = performance.now()
    let millis = 0
    const monotonic = () => {
      const now = performance.now()
      millis += Math.min(now - last, maxStallMillis)
      last = now
      return millis
    }
    // If the wall clock kept running, a node would mistake a stall for a suspended machine, and count it after all.
    return Effect.provideService(start, NodeClockSources, { monotonic, wall: () => 0 })
  })
