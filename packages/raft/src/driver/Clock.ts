/**
 * Measures time for a running Raft node. Time during which the machine was suspended counts, too: otherwise a leader
 * would wake up and still believe that no other node can lead.
 */
import * as Context from "effect/Context"
import type { ClockPort } from "./Ports.ts"

/** Two clocks in milliseconds: one that never goes back, and the time of day. */
export interface ClockSources {
  readonly monotonic: () => number
  readonly wall: () => number
}

const systemSources: ClockSources = { monotonic: () => performance.now(), wall: () => Date.now() }

/** The clocks of the nodes that start in this context. Only tests replace them. */
export const NodeClockSources = Context.Reference<ClockSources>("@weft/raft/NodeClockSources", {
  defaultValue: () => systemSources
})

/** Smaller jumps of the wall clock are ignored, because the two clocks are not read at the same moment. */
const jitterMillis = 5

/**
 * Counts ticks of `tickMillis`, also while the machine is suspended. On Linux the monotonic clock stops then, so a
 * leader would wake up with a lease that the others no longer respect. The wall clock shows how long it slept.
 *
 * If the wall clock is set forward, this clock jumps, too. A leader's lease then ends early, which is safe. A follower
 * must not vote early, so the core leaves `suspendedTicks` out of the time since it last heard from its leader. If the
 * wall clock is set back, nothing happens. A virtual machine whose clocks all stop does not notice its pause: use no
 * leases there.
 */
export const systemClock = (
  tickMillis: number,
  { monotonic, wall }: ClockSources = systemSources
): Required<ClockPort> => {
  let suspendedMillis = 0
  let lastDifference = wall() - monotonic()
  return {
    ticks: () => {
      const now = monotonic()
      const difference = wall() - now
      if (difference > lastDifference + jitterMillis) suspendedMillis += difference - lastDifference
      lastDifference = difference
      return (now + suspendedMillis) / tickMillis
    },
    suspendedTicks: () => suspendedMillis / tickMillis
  }
}
