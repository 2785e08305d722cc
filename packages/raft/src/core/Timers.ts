/**
 * Does everything that time triggers in a Raft node: elections, heartbeats, the quorum check, timeouts, and the
 * detection of hung disks.
 */
import { compactLog } from "./snapshots/Compaction.ts"
import { campaign } from "./election/Election.ts"
import { forgetRemovedPeers } from "./membership/Membership.ts"
import { reachedByQuorum } from "./election/Quorum.ts"
import { expireReads } from "./clients/ReadIndex.ts"
import { requestMissingEntries } from "./replication/Repair.ts"
import { sendHeartbeats } from "./replication/Heartbeats.ts"
import { expireForwards } from "./clients/Requests.ts"
import { becomeFollower, mayCampaign } from "./election/Role.ts"
import { resendLateChunks } from "./snapshots/SnapshotSend.ts"
import { isActive, type State } from "./State.ts"
import { expireTransfers, transferAndStepDown, continueTransfer } from "./election/Transfer.ts"

export const tick = (s: State): void => {
  watchDisk(s)
  if (s.role === "leader") leaderTick(s)
  else if (s.now >= s.electionAt) electionTimeout(s)
  expireForwards(s)
  expireReads(s)
  expireTransfers(s)
  requestMissingEntries(s)
  compactLog(s)
}

const electionTimeout = (s: State): void => {
  if (mayCampaign(s)) return campaign(s)
  // This node cannot campaign, but its leader has been silent for too long to forward requests to it.
  becomeFollower(s, s.term, undefined)
  s.electionAt = s.now + s.electionTimeout
}

const leaderTick = (s: State): void => {
  if (!checkQuorum(s)) return
  if (s.now < s.heartbeatAt) return
  s.heartbeatAt = s.now + s.limits.heartbeatTicks
  if (s.transfer !== undefined) s.transfer.sent = false
  continueTransfer(s)
  sendHeartbeats(s, "all")
  resendLateChunks(s)
  forgetRemovedPeers(s)
  s.isReplicationDue = true
}

/**
 * Steps down if this leader has not heard from a majority for an election timeout (thesis 6.2). Returns false if it has
 * stepped down.
 */
const checkQuorum = (s: State): boolean => {
  if (reachedByQuorum(s.voterSets, (peer) => (isActive(s, peer) ? 1 : 0)) === 1) return true
  s.events.push({ _tag: "QuorumLost", term: s.term })
  becomeFollower(s, s.term, undefined)
  return false
}

/** Detects a hung disk by the time without progress, because an operation that never returns raises no error. */
const watchDisk = (s: State): void => {
  const oldest = s.writes.first
  const ticks = oldest === undefined ? 0 : s.now - Math.max(oldest.at, s.persistedAt)
  const hung = ticks > s.limits.diskHangTicks
  if (hung === s.diskHung) return
  s.diskHung = hung
  s.events.push({ _tag: "DiskHung", hung, ticks })
  if (hung && s.role === "leader") transferAndStepDown(s)
  else if (hung && s.role !== "follower") becomeFollower(s, s.term, undefined)
}
