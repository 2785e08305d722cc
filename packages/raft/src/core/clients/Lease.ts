/**
 * Decides whether a leader has a lease, which lets it serve reads without asking the others (Raft thesis, 6.4.1). If a
 * majority has responded to it recently, no other leader exists, because those voters refuse their votes for
 * `electionTicks` after they heard from it.
 *
 * The lease is measured on the leader's clock, from the moment it SENT the messages that were acknowledged. It is
 * shortened by the bound on clock drift (`leaseDriftBound`), and by one tick because clocks may be read in whole ticks.
 * There is no lease while a leadership transfer may be in progress in this term.
 */
import type { Progress } from "../replication/Progress.ts"
import { reachedByQuorum } from "../election/Quorum.ts"
import type { State } from "../State.ts"

export const hasLease = (s: State): boolean => {
  if (s.role !== "leader" || s.leaseTicks <= 0 || s.isLeaseVoid || s.commit < s.termStart) return false
  const ackedSentAt = reachedByQuorum(s.voterSets, (peer: Progress) => (peer === s.self ? s.now : peer.ackedSentAt))
  return s.now < ackedSentAt + s.leaseTicks
}
