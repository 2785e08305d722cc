/**
 * Sends the leader's heartbeats. They prevent elections, report which entries are committed, and confirm for reads that
 * the leader still leads (Raft thesis, 6.4).
 */
import type { State } from "../State.ts"

/** Sends heartbeats to all peers, or to the voters only, which is enough to confirm a read. */
export const sendHeartbeats = (s: State, to: "all" | "voters"): void => {
  for (const peer of s.peers) {
    if (to === "voters" && !s.voterSets.some((set) => set.includes(peer))) continue
    const matchTerm = Math.max(0, s.log.termAt(peer.match))
    s.messages.push({
      _tag: "Heartbeat",
      from: s.id,
      to: peer.id,
      term: s.term,
      // Send only a commit index that the receiver can check against its own log.
      commit: matchTerm === 0 ? 0 : Math.min(s.commit, peer.match),
      match: peer.match,
      matchTerm,
      lastIndex: s.log.lastIndex,
      round: s.round,
      sentAt: s.now
    })
  }
}
