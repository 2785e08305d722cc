/**
 * Makes a node a follower, candidate or leader, and raises its term (Raft paper, figure 2, "all servers"). A higher
 * term makes the node a follower, the term never decreases, and the node casts one vote per term.
 */
import { voterSetsOf, isVoter } from "../membership/Configurations.ts"
import { dropHeldMessages } from "../replication/Persistence.ts"
import { invariant } from "../invariant.ts"
import { Progress } from "../replication/Progress.ts"
import { nextRandom } from "../Random.ts"
import { refuseUnconfirmedReads } from "../clients/ReadIndex.ts"
import { abandonChange, abandonStaleForwards, replyToTransfers } from "../clients/Requests.ts"
import type { State } from "../State.ts"
import type { NodeId, Role, Term } from "../Types.ts"

/** Chooses the next election timeout at random from [electionTicks, 2 electionTicks) (paper, 5.2). */
export const resetElectionTimer = (s: State): void => {
  s.electionTimeout = s.limits.electionTicks * (1 + nextRandom(s.random))
  s.electionAt = s.now + s.electionTimeout
}

/** True if this node may win elections: a voter with a complete log and a working disk. */
export const mayCampaign = (s: State): boolean =>
  isOrWasVoter(s) && canVote(s) && s.holes.length === 0 && !s.needsSnapshot

/**
 * True for a voter. Also true for a node that the newest configuration removes, until that configuration is known to be
 * committed. Such a node may have the only log that the remaining voters can follow, so it must be able to campaign
 * (thesis 4.2.2, figure 4.6). Its own vote does not count then.
 */
const isOrWasVoter = (s: State): boolean => {
  const { inForce } = s.configurations
  if (isVoter(inForce.configuration, s.id)) return true
  return inForce.index > s.commit && isVoter(s.configurations.at(inForce.index - 1).configuration, s.id)
}

/**
 * True if this node may vote: its disk works, it is not waiting for entries that it has lost, it is not installing a
 * snapshot, and it knows the term of its last entry.
 */
export const canVote = (s: State): boolean =>
  !s.failed && !s.diskHung && s.recoverTo === 0 && s.installing === undefined && s.log.lastTerm >= 0

/** Changes the role, and reports it. Refuses reads that wait for the old leader, because it may never reply to them. */
const changeRole = (s: State, role: Role): void => {
  refuseUnconfirmedReads(s)
  s.role = role
  s.events.push({ _tag: "RoleChanged", role, term: s.term, leader: s.leader })
}

const raiseTerm = (s: State, term: Term): void => {
  invariant(term > s.term, "the term only rises (5.1)", () => `${s.term} -> ${term}`)
  s.term = term
  s.vote = undefined
  s.isHardStateDirty = true
  s.leader = undefined
  s.matchedIndex = 0
  s.incomingSnapshot = undefined
  dropHeldMessages(s)
}

/**
 * Makes this node a follower in `term`, of `leader` if known. Hearing from a leader counts as the vote for this term.
 * So even a disk that is replaced by an older copy cannot help to elect a second leader in it.
 */
export const becomeFollower = (s: State, term: Term, leader: NodeId | undefined): void => {
  const wasLeader = s.role === "leader"
  const before = s.leader
  const hasChanged = s.role !== "follower" || term !== s.term || leader !== before
  if (term > s.term) raiseTerm(s, term)
  s.leader = leader
  if (leader !== undefined && s.vote === undefined) {
    s.vote = leader
    s.isHardStateDirty = true
  }
  s.votes.clear()
  if (hasChanged) changeRole(s, "follower")
  if (wasLeader) clearLeaderState(s)
  if (leader !== undefined) replyToTransfers(s, leader)
  if (leader !== undefined && hasChanged) abandonStaleForwards(s)
  if (hasChanged) resetElectionTimer(s)
}

/** Clears the state that only a leader has. Waiting requests remain, because a later leader may commit them. */
const clearLeaderState = (s: State): void => {
  abandonChange(s)
  if (s.transfer !== undefined) {
    const requestIds = [...(s.pendingTransfers?.requestIds ?? []), ...s.transfer.requestIds]
    s.pendingTransfers = { requestIds, until: s.transfer.until }
    s.transfer = undefined
  }
  s.progress.clear()
  s.peers = []
  s.voterSets = []
  s.self = undefined
  s.uncommittedBytes = 0
  s.openCommands.clear()
  s.isReplicationDue = false
  s.isLeaseVoid = false
  s.matchedIndex = 0
}

export const becomePreCandidate = (s: State): void => {
  s.leader = undefined
  s.votes.clear()
  s.votes.set(s.id, true)
  changeRole(s, "preCandidate")
  resetElectionTimer(s)
}

export const becomeCandidate = (s: State): void => {
  raiseTerm(s, s.term + 1)
  s.vote = s.id
  s.votes.clear()
  s.ownVoteWrite = s.lastWrite + 1
  changeRole(s, "candidate")
  resetElectionTimer(s)
}

/** Becomes leader, with no knowledge about the peers yet. `Replication.startTerm` appends the first entry. */
export const becomeLeader = (s: State): void => {
  invariant(s.role === "candidate", "only a candidate becomes leader", () => s.role)
  s.leader = s.id
  abandonStaleForwards(s)
  s.votes.clear()
  s.isLeaseVoid = false
  s.configurationPending = true
  s.round = 0
  s.uncommittedBytes = 0
  changeRole(s, "leader")
  rebuildProgress(s)
  s.heartbeatAt = s.now + s.limits.heartbeatTicks
}

/** Matches the leader's table of peers to the configuration in force. Removed peers stay until they know of it. */
export const rebuildProgress = (s: State): void => {
  const { configuration } = s.configurations.inForce
  const { learners, outgoing, voters } = configuration
  const members = new Set<NodeId>([...voters, ...outgoing, ...learners])
  for (const id of members) {
    const known = s.progress.get(id)
    if (known === undefined) s.progress.set(id, newProgress(s, id))
    else known.isLeaving = false
  }
  for (const [id, peer] of s.progress) {
    if (members.has(id) || id === s.id) continue
    peer.isLeaving = true
    peer.leavingUntil = Infinity
  }
  if (!s.progress.has(s.id)) s.progress.set(s.id, newProgress(s, s.id))
  s.self = s.progress.get(s.id)
  listPeers(s)
  s.voterSets = voterSetsOf(configuration).map((set) => set.map((id) => s.progress.get(id) as Progress))
}

/** Call after every change of `progress`. */
export const listPeers = (s: State): void => {
  s.peers = [...s.progress.values()].filter((peer) => peer !== s.self)
}

const newProgress = (s: State, id: NodeId): Progress => {
  const peer = new Progress(id, s.log.lastIndex + 1, s.now)
  if (id === s.id) {
    peer.match = Math.min(s.durable, s.log.lastIndex)
    peer.supports = s.supports
  }
  return peer
}
