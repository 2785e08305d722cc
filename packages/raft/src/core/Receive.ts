/**
 * Receives messages from other nodes. Compares their term with that of this node (Raft paper, figure 2, "all servers"),
 * then passes each message to the function that handles it.
 *
 * Requests between members (forwarded commands, reads, repair) are exempt from the term rule. Their contents are valid
 * in any term, and the node that sends them must not disturb a leader.
 */
import { sendOnceVoteDurable } from "./replication/Persistence.ts"
import * as Election from "./election/Election.ts"
import { noteLeaderContact, receiveAppend, receiveCommit, receiveHeartbeat } from "./replication/Follower.ts"
import { receiveReadIndex, receiveReadIndexReply } from "./clients/ReadIndex.ts"
import { receiveEntriesFound, receiveEntriesWanted } from "./replication/Repair.ts"
import { receiveAppendReply, receiveHeartbeatReply } from "./replication/Replication.ts"
import { receiveForward, receiveForwardReply } from "./clients/Requests.ts"
import { becomeFollower } from "./election/Role.ts"
import { invariant } from "./invariant.ts"
import { admit } from "./membership/Identity.ts"
import { receiveSnapshotChunk } from "./snapshots/SnapshotReceive.ts"
import { receiveSnapshotReply } from "./snapshots/SnapshotSend.ts"
import type { State } from "./State.ts"
import type {
  Append,
  AppendReply,
  Commit,
  Heartbeat,
  HeartbeatReply,
  Message,
  PreVoteReply,
  SnapshotChunk,
  SnapshotReply,
  Term,
  TimeoutNow,
  Vote,
  VoteReply
} from "./Types.ts"

export const receive = (s: State, message: Message): void => {
  if (s.failed || message.cluster !== s.cluster || !admit(s, message)) return
  // The two most frequent messages have their own functions, so that V8 can optimize their property access.
  if (message._tag === "Append") return handleAppend(s, message)
  if (message._tag === "AppendReply") return handleAppendReply(s, message)
  if (message.to === s.id && message.from !== s.id) handleOther(s, message)
}

const handleAppend = (s: State, message: Append): void => {
  if (message.to === s.id && message.from !== s.id) handleFromLeader(s, message)
}

const handleAppendReply = (s: State, message: AppendReply): void => {
  if (message.to !== s.id || message.from === s.id) return
  if (adoptTerm(s, message.term) && s.role === "leader") receiveAppendReply(s, message)
}

const handleOther = (s: State, message: Exclude<Message, Append | AppendReply>): void => {
  switch (message._tag) {
    case "Heartbeat":
    case "Commit":
    case "SnapshotChunk":
      return handleFromLeader(s, message)
    case "HeartbeatReply":
    case "SnapshotReply":
      return handleFromFollower(s, message)
    case "PreVote":
      return Election.receivePreVote(s, message)
    case "Forward":
      return receiveForward(s, message)
    case "ForwardReply":
      return receiveForwardReply(s, message)
    case "ReadIndex":
      return receiveReadIndex(s, message)
    case "ReadIndexReply":
      return receiveReadIndexReply(s, message)
    case "EntriesWanted":
      return receiveEntriesWanted(s, message)
    case "EntriesFound":
      return receiveEntriesFound(s, message)
    default:
      return handleElection(s, message)
  }
}

/** Adopts a higher term. Returns false if the message is from an earlier one. */
const adoptTerm = (s: State, term: Term): boolean => {
  if (term > s.term) becomeFollower(s, term, undefined)
  return term === s.term
}

const handleFromFollower = (s: State, message: HeartbeatReply | SnapshotReply): void => {
  if (!adoptTerm(s, message.term) || s.role !== "leader") return
  if (message._tag === "HeartbeatReply") receiveHeartbeatReply(s, message)
  else receiveSnapshotReply(s, message)
}

const handleElection = (s: State, message: PreVoteReply | Vote | VoteReply | TimeoutNow): void => {
  // A granted pre-vote carries the term in which this node would campaign. The node must not adopt that term yet.
  if (message._tag === "PreVoteReply" && message.granted) return Election.receivePreVoteReply(s, message)
  if (message._tag === "Vote") {
    // While it hears from a leader, a node ignores vote requests and does not even adopt their term (thesis 4.2.3). It
    // also ignores them if it has reached their term already, through a response to its own messages, and has not voted
    // in it. A node with a hung disk ignores them, too, because it could not store its vote.
    const isOpen = message.term > s.term || (message.term === s.term && s.vote === undefined)
    if (isOpen && ((Election.hasRecentLeader(s) && !message.transfer) || s.diskHung)) return
    if (message.term < s.term) {
      return sendOnceVoteDurable(s, { _tag: "VoteReply", from: s.id, to: message.from, term: s.term, granted: false })
    }
  }
  if (!adoptTerm(s, message.term) && message._tag !== "PreVoteReply") return
  switch (message._tag) {
    case "PreVoteReply":
      return Election.receivePreVoteReply(s, message)
    case "Vote":
      return Election.receiveVote(s, message)
    case "VoteReply":
      return Election.receiveVoteReply(s, message)
    case "TimeoutNow":
      return Election.receiveTimeoutNow(s, message)
  }
}

const handleFromLeader = (s: State, message: Append | Heartbeat | Commit | SnapshotChunk): void => {
  if (message.term < s.term) return informStaleLeader(s, message)
  invariant(
    s.role !== "leader" || message.term > s.term,
    "one leader a term (figure 3, election safety)",
    () => `${s.id} and ${message.from} in term ${s.term}`
  )
  if (message.term > s.term || s.role !== "follower" || s.leader !== message.from) {
    becomeFollower(s, message.term, message.from)
  }
  noteLeaderContact(s)
  if (message._tag === "Append") receiveAppend(s, message)
  else if (message._tag === "Heartbeat") receiveHeartbeat(s, message)
  else if (message._tag === "Commit") receiveCommit(s, message)
  else receiveSnapshotChunk(s, message)
}

/**
 * Tells a deposed leader the new term, by a heartbeat reply that confirms no round and no lease. Without this, a node
 * with a higher term could be left out forever: it ignores the leader's messages, and the others refuse its pre-votes.
 */
const informStaleLeader = (s: State, message: Append | Heartbeat | Commit | SnapshotChunk): void => {
  sendOnceVoteDurable(s, {
    _tag: "HeartbeatReply",
    from: s.id,
    to: message.from,
    term: s.term,
    round: 0,
    sentAt: -1,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}
