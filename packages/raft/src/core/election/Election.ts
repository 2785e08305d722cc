/**
 * Elects a leader (Raft paper, 5.2 and 5.4.1). Before a node raises its term, it asks whether it could win (pre-vote,
 * thesis 9.6). A node that has recently heard from a leader refuses its vote (thesis 4.2.3). Without these two rules, a
 * returning or removed node would disturb a healthy leader, and leases would be unsafe.
 */
import { voterSetsOf } from "../membership/Configurations.ts"
import { foundingResult, needsAllFounders } from "../membership/Founding.ts"
import { sendOnceVoteDurable, sendOnceLogDurable } from "../replication/Persistence.ts"
import { voteResult } from "./Quorum.ts"
import { startTerm } from "../replication/Replication.ts"
import * as Role from "./Role.ts"
import type { State } from "../State.ts"
import type { Index, NodeId, PreVote, PreVoteReply, Term, TimeoutNow, Vote, VoteReply } from "../Types.ts"

/** All voters except this node, each once. */
const otherVoters = (s: State): ReadonlyArray<NodeId> => {
  const { outgoing, voters } = s.configurations.inForce.configuration
  return [...new Set([...voters, ...outgoing])].filter((id) => id !== s.id)
}

const electionResult = (s: State) =>
  needsAllFounders(s) ? foundingResult(s) : voteResult(voterSetsOf(s.configurations.inForce.configuration), s.votes)

/** Starts a campaign after an election timeout. Asks first whether this node could win. */
export const campaign = (s: State): void => {
  if (!Role.mayCampaign(s)) return Role.resetElectionTimer(s)
  Role.becomePreCandidate(s)
  if (electionResult(s) === "won") return requestVotes(s, false)
  for (const to of otherVoters(s)) {
    s.messages.push({
      _tag: "PreVote",
      from: s.id,
      to,
      term: s.term + 1,
      lastIndex: s.log.lastIndex,
      lastTerm: s.log.lastTerm
    })
  }
}

/**
 * Raises the term and asks for votes. The requests are sent, and the node's own vote counts, only when term, vote and
 * log are durable. Otherwise the node could vote twice after a crash.
 */
export const requestVotes = (s: State, transfer: boolean): void => {
  Role.becomeCandidate(s)
  for (const to of otherVoters(s)) {
    sendOnceLogDurable(s, {
      _tag: "Vote",
      from: s.id,
      to,
      term: s.term,
      lastIndex: s.log.lastIndex,
      lastTerm: s.log.lastTerm,
      transfer
    })
  }
}

/** Counts the candidate's own vote once it is durable. */
export const countOwnVote = (s: State): void => {
  if (s.role !== "candidate" || s.votes.has(s.id) || s.persistedWrite < s.ownVoteWrite) return
  s.votes.set(s.id, true)
  concludeElection(s)
}

const concludeElection = (s: State): void => {
  const result = electionResult(s)
  if (result === "won") {
    if (s.role === "preCandidate") return requestVotes(s, false)
    Role.becomeLeader(s)
    startTerm(s)
  } else if (result === "lost") Role.becomeFollower(s, s.term, undefined)
}

/** True if the candidate's log is at least as up to date as this one (5.4.1). */
const isUpToDate = (s: State, lastIndex: Index, lastTerm: Term): boolean =>
  lastTerm > s.log.lastTerm || (lastTerm === s.log.lastTerm && lastIndex >= s.log.lastIndex)

/** True if this node leads or has recently heard from a leader. It then elects no other for a while (4.2.3). */
export const hasRecentLeader = (s: State): boolean =>
  s.role === "leader" || s.now - s.contactAt < s.limits.electionTicks

export const receivePreVote = (s: State, message: PreVote): void => {
  const granted =
    message.term > s.term &&
    Role.canVote(s) &&
    !hasRecentLeader(s) &&
    isUpToDate(s, message.lastIndex, message.lastTerm)
  sendOnceVoteDurable(s, {
    _tag: "PreVoteReply",
    from: s.id,
    to: message.from,
    term: granted ? message.term : s.term,
    granted
  })
  // Two nodes that ask at the same time could both become candidates and split the votes, so one of them gives way.
  if (granted && s.role === "preCandidate" && message.from > s.id) Role.becomeFollower(s, s.term, undefined)
}

export const receivePreVoteReply = (s: State, message: PreVoteReply): void => {
  if (s.role !== "preCandidate") return
  // A grant names the term that this node would campaign in. One with another term belongs to an earlier pre-vote.
  if (message.granted && message.term !== s.term + 1) return
  if (!s.votes.has(message.from)) s.votes.set(message.from, message.granted)
  concludeElection(s)
}

/** Grants one vote per term, to the first candidate with an up-to-date log. `message.term` is this node's term now. */
export const receiveVote = (s: State, message: Vote): void => {
  const isVoteFree = s.vote === message.from || (s.vote === undefined && s.leader === undefined)
  const granted = isVoteFree && Role.canVote(s) && isUpToDate(s, message.lastIndex, message.lastTerm)
  if (granted) {
    if (s.vote === undefined) {
      s.vote = message.from
      s.isHardStateDirty = true
    }
    Role.resetElectionTimer(s)
  }
  sendOnceVoteDurable(s, { _tag: "VoteReply", from: s.id, to: message.from, term: s.term, granted })
}

export const receiveVoteReply = (s: State, message: VoteReply): void => {
  if (s.role !== "candidate") return
  if (!s.votes.has(message.from)) s.votes.set(message.from, message.granted)
  concludeElection(s)
}

/**
 * The leader transfers leadership: campaign immediately, without pre-vote. Voters then vote although they have just
 * heard from that leader (3.10).
 */
export const receiveTimeoutNow = (s: State, message: TimeoutNow): void => {
  if (message.term !== s.term || s.role === "leader" || !Role.mayCampaign(s)) return
  requestVotes(s, true)
}
