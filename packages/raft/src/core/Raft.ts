/**
 * The Raft protocol of one node, without I/O. It takes inputs, such as messages and ticks, and returns the work to do.
 * docs/internals/RAFT.md has the protocol as built.
 *
 * This class passes each input to the module that implements the rules for it. They all change one `State`.
 */
import { compactLog, isSnapshotDue, snapshotFailed, snapshotMade, requestSnapshot } from "./snapshots/Compaction.ts"
import { countOwnLog } from "./replication/Commit.ts"
import * as Persistence from "./replication/Persistence.ts"
import { campaign, hasRecentLeader, countOwnVote } from "./election/Election.ts"
import { sendAcknowledgement } from "./replication/Follower.ts"
import { invariant } from "./invariant.ts"
import { hasLease } from "./clients/Lease.ts"
import { entryBytes, TERM_UNKNOWN } from "./replication/Log.ts"
import { needsAllFounders } from "./membership/Founding.ts"
import { abstain, recordPresence, settledLineage, stampMessages } from "./membership/Identity.ts"
import { changeMembership, continueMembershipChange } from "./membership/Membership.ts"
import * as ReadIndex from "./clients/ReadIndex.ts"
import { receive } from "./Receive.ts"
import { rewriteCorrupted } from "./replication/Repair.ts"
import { replicateAll } from "./replication/Replication.ts"
import { commandKey, endAllRequests, forwardDropped, propose, replyToCommitted } from "./clients/Requests.ts"
import { restore } from "./Restore.ts"
import { installFailed, chunkStored, snapshotInstalled } from "./snapshots/SnapshotReceive.ts"
import { resendDropped, sendChunk, resendChunks } from "./snapshots/SnapshotSend.ts"
import { isActive, waitingRequests, type State } from "./State.ts"
import { tick } from "./Timers.ts"
import { transferAndStepDown, transferLeadership } from "./election/Transfer.ts"
import type {
  ConfigurationAt,
  Entry,
  Index,
  Input,
  Lineage,
  Message,
  NodeId,
  Output,
  RaftOptions,
  RaftView,
  Restored,
  Role,
  Term
} from "./Types.ts"

/**
 * Mutable, but deterministic: the same options, restored state and inputs give the same outputs. A broken invariant
 * throws `InvariantViolation`. The node must then stop, because its state cannot be trusted.
 */
export class Raft {
  private readonly state: State

  constructor(options: RaftOptions, restored: Restored) {
    this.state = restore(options, restored)
  }

  /** Processes one input. Appends and heartbeats are built in `ready`, so all proposals of a cycle share one append. */
  step(input: Input): void {
    const s = this.state
    this.handle(s, input)
    if (s.configurationPending) continueMembershipChange(s)
    recordPresence(s)
  }

  private handle(s: State, input: Input): void {
    switch (input._tag) {
      case "Receive":
        return receive(s, input.message)
      case "Propose":
        return propose(s, input)
      case "Persisted":
        Persistence.handlePersisted(s, input.write)
        countOwnVote(s)
        return countOwnLog(s)
      case "Clock":
        setClock(s, input.now)
        return input.suspended === undefined ? undefined : extendVoteRefusal(s, input.suspended)
      case "Tick":
        setClock(s, input.now)
        return s.failed ? undefined : tick(s)
      case "Read":
        return ReadIndex.startRead(s, input)
      default:
        return handleRare(s, input)
    }
  }

  /** Whether `ready` would return any work. */
  hasWork(): boolean {
    const s = this.state
    return (
      !s.messages.isEmpty ||
      s.ack !== undefined ||
      (s.isReplicationDue && s.role === "leader") ||
      (Persistence.hasPersistWork(s) && !s.failed) ||
      hasCommitted(s) ||
      !s.newForHardState.isEmpty ||
      !s.newForLog.isEmpty ||
      !s.replies.isEmpty ||
      !s.reads.isEmpty ||
      !s.events.isEmpty ||
      s.readsToForward.length > 0 ||
      (s.newReads.length > 0 && s.role === "leader" && s.commit >= s.termStart) ||
      !s.chunks.isEmpty ||
      s.install !== undefined ||
      !s.chunkReads.isEmpty ||
      isSnapshotDue(s) ||
      (s.confirmedReads.length > 0 && s.confirmedReads.some((one) => one.index <= s.applied))
    )
  }

  /** Ends the cycle and returns its work. `Output.ts` says in which order to do it. */
  ready(): Output {
    const s = this.state
    if (s.role === "leader") {
      ReadIndex.confirmNewReads(s)
      if (s.isReplicationDue) replicateAll(s)
    } else ReadIndex.confirmNewReads(s)
    const persist = s.failed ? undefined : Persistence.takePersistWork(s)
    Persistence.sendOrHoldMessages(s)
    sendAcknowledgement(s)
    const committed = takeCommittedEntries(s)
    ReadIndex.replyToAppliedReads(s)
    const snapshotWanted = requestSnapshot(s)
    const { install } = s
    s.install = undefined
    return {
      messages: stampMessages(s, s.messages.take()),
      persist,
      committed,
      replies: s.replies.take(),
      reads: s.reads.take(),
      chunks: s.chunks.take(),
      install,
      snapshotWanted,
      chunkReads: s.chunkReads.take(),
      events: s.events.take()
    }
  }

  get id(): NodeId {
    return this.state.id
  }
  get term(): Term {
    return this.state.term
  }
  get role(): Role {
    return this.state.role
  }
  get leader(): NodeId | undefined {
    return this.state.leader
  }
  get vote(): NodeId | undefined {
    return this.state.vote
  }
  /** Highest index known to be committed. */
  get commit(): Index {
    return this.state.commit
  }
  /** Highest index returned in `committed` or covered by a snapshot. Invariant: applied <= commit <= last. */
  get applied(): Index {
    return this.state.applied
  }
  get lastIndex(): Index {
    return this.state.log.lastIndex
  }
  /** Highest index up to which the log in memory is durable on this node. */
  get durableIndex(): Index {
    return this.state.durable
  }
  /** Lowest index still in memory (1 + the compacted prefix). */
  get firstIndex(): Index {
    return this.state.log.compactedTo + 1
  }
  /** See `HardState`. */
  get recoverTo(): Index {
    return this.state.recoverTo
  }
  get snapshotIndex(): Index {
    return this.state.snapshot?.index ?? 0
  }
  get configuration(): ConfigurationAt {
    return this.state.configurations.inForce
  }
  /**
   * The identity and the founders of this node's cluster. `undefined` until the identity is committed, and always
   * defined from then on.
   */
  get lineage(): Lineage | undefined {
    return settledLineage(this.state)
  }
  /** Whether this node can become the leader only with the votes of all first members. */
  get needsAllFounders(): boolean {
    return needsAllFounders(this.state)
  }
  /** Whether this node leads and has a valid lease at the core's current time. */
  get hasLease(): boolean {
    return hasLease(this.state)
  }

  /**
   * The time, in ticks, at which this node has last heard from a leader, or has started. The node grants no votes for
   * `electionTicks` after that (thesis 4.2.3).
   */
  get contactAt(): number {
    return this.state.contactAt
  }

  /** Returns the entries from `from` to `to`, both included. They must be in memory. Cost O(length). */
  entries(from: Index, to: Index): ReadonlyArray<Entry> {
    return this.state.log.range(from, to)
  }

  /** The entry, if it is in memory. Kind "corrupted" marks an entry that the disk has lost. */
  entry(index: Index): Entry | undefined {
    return this.state.log.get(index)
  }

  /** Term of the entry, if known. The last entry below `firstIndex` counts as well. */
  termOf(index: Index): Term | undefined {
    const term = this.state.log.termAt(index)
    return term === TERM_UNKNOWN ? undefined : term
  }

  /** Returns an immutable copy of the state for tests and logs. Cost O(peers). */
  snapshot(): RaftView {
    const s = this.state
    return {
      id: s.id,
      role: s.role,
      term: s.term,
      vote: s.vote,
      leader: s.leader,
      commit: s.commit,
      applied: s.applied,
      firstIndex: s.log.compactedTo + 1,
      lastIndex: s.log.lastIndex,
      lastTerm: s.log.lastTerm,
      durableIndex: s.durable,
      recoverTo: s.recoverTo,
      snapshot: s.snapshot,
      corrupted: s.holes.map(({ firstMissing: from, lastMissing: to }) => ({ from, to })),
      configuration: s.configurations.inForce,
      configurations: [...s.configurations.all],
      installing: s.installing?.meta.index ?? 0,
      diskHung: s.diskHung,
      failed: s.failed,
      peers: s.peers.map((peer) => ({
        id: peer.id,
        state: peer.state,
        match: peer.match,
        next: peer.next,
        inflightMessages: peer.inflightMessages,
        inflightBytes: peer.inflightBytes,
        active: isActive(s, peer)
      })),
      requestsWaiting: waitingRequests(s),
      logBytes: s.log.bytes
    }
  }
}

const handleRare = (s: State, input: Input): void => {
  switch (input._tag) {
    case "Transfer":
      return transferLeadership(s, input)
    case "ChangeMembership":
      return changeMembership(s, input)
    case "Campaign":
      // A node that has just heard from a leader has promised to vote for nobody for a while, and the leader's lease
      // depends on that (thesis 6.4.1). A campaign includes a vote for itself, so it is ignored then.
      return s.role === "leader" || (s.leaseTicks > 0 && hasRecentLeader(s)) ? undefined : campaign(s)
    case "Abstain":
      return abstain(s)
    case "SnapshotMade":
      return snapshotMade(s, input.index, input.bytes)
    case "SnapshotFailed":
      return snapshotFailed(s)
    case "ChunkStored":
      return chunkStored(s, input)
    case "SnapshotInstalled":
      return snapshotInstalled(s, input.index)
    case "InstallFailed":
      return installFailed(s, input.index)
    case "ChunkRead":
      return sendChunk(s, input)
    case "Compact":
      s.isCompactionRequested = true
      return compactLog(s)
    case "CorruptionFound":
      return rewriteCorrupted(s, input.from, input.to)
    case "DiskFailed":
      return diskFailed(s, input.reason)
    case "Unreachable":
      return unreachable(s, input.peer)
    case "Dropped":
      return dropped(s, input.message)
  }
}

const setClock = (s: State, now: number): void => {
  invariant(now >= s.now, "the clock never falls", () => `${s.now} -> ${now}`)
  s.now = now
}

/**
 * The clock has jumped: either the machine was suspended, or somebody has set the clock forward. Only in the first case
 * has that time passed for the leader, too. This node has promised the leader to vote for nobody for a while, and the
 * leader's lease depends on that. So the jump does not count, and the promise lasts that much longer.
 */
const extendVoteRefusal = (s: State, suspended: number): void => {
  const ticks = suspended - s.suspended
  if (ticks <= 0) return
  s.suspended = suspended
  s.contactAt = Math.min(s.now, s.contactAt + ticks)
  s.electionAt = Math.min(s.now + s.electionTimeout, s.electionAt + ticks)
}

/** After a failed write or sync the disk cannot be trusted. The node transfers leadership and falls silent. */
const diskFailed = (s: State, reason: string): void => {
  if (s.role === "leader") transferAndStepDown(s)
  ReadIndex.refuseUnconfirmedReads(s)
  endAllRequests(s)
  s.failed = true
  Persistence.dropHeldMessages(s)
  s.events.push({ _tag: "DiskFailed", reason })
}

/**
 * Messages to the peer may be lost. So the leader stops sending without waiting for replies, and first finds out again
 * up to where the logs agree.
 */
const unreachable = (s: State, id: NodeId): void => {
  const peer = s.progress.get(id)
  if (peer === undefined || peer === s.self) return
  if (peer.state === "replicate") peer.becomeProbe(peer.match + 1)
  else resendChunks(s, peer)
}

/**
 * The transport had no capacity for a message. Kinds that are not named here are sent again anyway, or their requests
 * time out.
 */
const dropped = (s: State, message: Message): void => {
  if (message._tag === "Append") unreachable(s, message.to)
  else if (message._tag === "Forward") forwardDropped(s, message)
  else if (message._tag === "ReadIndex") ReadIndex.refuseBatch(s, message.batch)
  else if (message._tag === "SnapshotChunk") resendDropped(s, message)
}

const hasCommitted = (s: State): boolean =>
  s.applied < s.commit &&
  !s.needsSnapshot &&
  s.installing === undefined &&
  s.log.get(s.applied + 1)?.kind !== "corrupted"

/** Returns committed entries, a limited number per cycle, and replies to the requests that waited for them. */
const takeCommittedEntries = (s: State): ReadonlyArray<Entry> => {
  if (!hasCommitted(s)) return noEntries
  const { log } = s
  const { maxApplyBytes, maxApplyEntries } = s.limits
  const from = s.applied + 1
  const most = Math.min(s.commit, s.applied + maxApplyEntries)
  let bytes = 0
  while (s.applied < most) {
    const entry = log.at(s.applied + 1)
    if (entry.kind === "corrupted") break
    const size = entryBytes(entry)
    if (bytes > 0 && bytes + size > maxApplyBytes) break
    bytes += size
    s.applied = entry.index
    if (s.requests.length > 0) replyToCommitted(s, entry.index, entry.term)
    if (s.openCommands.size > 0 && entry.session > 0) s.openCommands.delete(commandKey(entry))
  }
  s.bytesSinceSnapshot += bytes
  return log.range(from, s.applied)
}

const noEntries: ReadonlyArray<Entry> = []
