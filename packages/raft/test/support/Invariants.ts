/**
 * Checks that the nodes of a Raft cluster keep the guarantees of Raft, while they work. For clusters that run in one
 * process: simulations and tests. They call the methods of `RaftInvariants` when something happens at a node.
 *
 * Only what a node has newly committed, appended or sent is checked, so a check costs about as much as the work itself.
 * Each rule cites its source: "paper" is Ongaro & Ousterhout 2014 (figure 3), "thesis" is Ongaro 2014. A broken rule
 * throws `InvariantViolated` with the rule's text.
 */
import type { Configuration, Index, Install, Message, NodeId, Output, RaftEvent, Term } from "../../src/core/Types.ts"
import { AcknowledgedEntries } from "./invariants/AcknowledgedEntries.ts"
import { ConfigurationRules } from "./invariants/ConfigurationRules.ts"
import { type Committed, LogInvariants } from "./invariants/LogInvariants.ts"
import { type ObservedNode, quorum } from "./invariants/ObservedNode.ts"
import { LeasePromises } from "./invariants/LeasePromises.ts"
import { type PendingRead, ReadRounds } from "./invariants/ReadRounds.ts"
import { invariant } from "./sim/invariant.ts"

export type { ObservedNode } from "./invariants/ObservedNode.ts"

interface LastSeen {
  term: Term
  vote: NodeId | undefined
  commit: Index
  applied: Index
  durable: Index
  durableTerm: Term | undefined
  /** A snapshot of this index is replacing the log, so the disk may be ahead of the core. */
  installing: Index
  /** Last index of the log when the install began. */
  installingLast: Index
  isLeader: boolean
  configuration: Configuration
}

export class RaftInvariants extends LogInvariants {
  private readonly leaders = new Map<Term, NodeId>()
  private readonly votes = new Map<string, NodeId>()
  private readonly seen = new Map<NodeId, LastSeen>()
  private readonly nodes = new Map<NodeId, ObservedNode>()
  private readonly acknowledged = new AcknowledgedEntries(this.nodes)
  private readonly promises = new LeasePromises(this.nodes)
  private readonly rounds = new ReadRounds()
  private readonly configured = new ConfigurationRules()
  private highestLeaderTerm: Term = 0
  /** Highest commit index of any node. Entries up to it may not have been applied anywhere yet. */
  private highestCommit: Index = 0

  /** A node has started. Its memory is empty, but its earlier promises still bind it. */
  started(node: ObservedNode): void {
    const { raft } = node
    this.nodes.set(node.id, node)
    this.seen.set(node.id, {
      configuration: raft.configuration.configuration,
      term: raft.term,
      vote: raft.vote,
      commit: raft.commit,
      applied: raft.applied,
      durable: raft.durableIndex,
      durableTerm: raft.termOf(raft.durableIndex),
      installing: 0,
      installingLast: 0,
      isLeader: false
    })
    this.acknowledged.check(node)
  }

  /** Checks the work of a cycle before the driver performs it. */
  checkOutput(node: ObservedNode, output: Output): void {
    for (const message of output.messages) this.checkMessage(node, message)
    const seen = this.seen.get(node.id)
    if (seen !== undefined && output.install !== undefined) this.checkInstall(node, seen, output.install)
    const { persist } = output
    if (persist !== undefined) {
      this.checkWrite(node, persist)
      if (persist.truncateFrom > 0) this.acknowledged.recordTruncation(node, persist.truncateFrom)
    }
    for (const entry of output.committed) this.checkCommit(node, entry)
  }

  /** Paper, figure 13, steps 6 and 7. */
  private checkInstall(node: ObservedNode, seen: LastSeen, install: Install): void {
    const { id, raft } = node
    const { keepLog, meta } = install
    seen.installing = meta.index
    seen.installingLast = raft.lastIndex
    this.acknowledged.recordInstall(node, install)
    const matches = raft.termOf(meta.index) === meta.term
    invariant(
      keepLog ? matches : !matches || raft.lastIndex < meta.index || raft.snapshot().corrupted.length > 0,
      "the log behind a snapshot stays if it holds the snapshot's last entry, and only then (paper, figure 13)",
      () => `${id} ${keepLog ? "keeps" : "drops"} it at ${meta.index} of term ${meta.term}`
    )
  }

  /** State is durable before the node answers (paper, figure 2), and each node casts one vote per term (5.2). */
  private checkMessage(node: ObservedNode, message: Message): void {
    this.checks++
    const { hardState } = node.durable
    switch (message._tag) {
      case "Vote":
        invariant(
          hardState.term >= message.term,
          "a candidate's term and vote are durable before it asks for votes (paper, figure 2)",
          () => `${node.id} asks in term ${message.term}, its disk has ${hardState.term}`
        )
        this.promises.recordCampaign(message)
        return this.recordVote(node, message.term, node.id)
      case "Heartbeat":
        return this.rounds.recordHeartbeat(message)
      case "HeartbeatReply":
        return this.rounds.recordReply(message)
      case "VoteReply":
        if (!message.granted) return
        invariant(
          hardState.term >= message.term && (hardState.term > message.term || hardState.vote === message.to),
          "a vote is durable before it is sent (paper, figure 2)",
          () =>
            `${node.id} votes for ${message.to} in ${message.term}, disk: ${hardState.term}/${String(hardState.vote)}`
        )
        return this.recordVote(node, message.term, message.to)
      case "AppendReply": {
        if (!message.ok) return
        const term = node.raft.termOf(message.index)
        invariant(
          // A later term may since have replaced the entry in memory. Then the older one cannot be checked.
          term === undefined || term > message.term || node.durable.holds(message.index, term),
          "entries are durable before they are acknowledged (paper, figure 2; thesis 3.8)",
          () => `${node.id} acknowledges ${message.index} (term ${String(term)}) to ${message.to}`
        )
        return this.acknowledged.recordReply(node, message)
      }
      case "Append":
        for (const entry of message.entries) {
          invariant(
            entry.kind !== "corrupted",
            "an entry that the disk has lost is never sent (Alagappan 2018)",
            () => `${node.id} sends ${entry.index} to ${message.to}`
          )
        }
        return
      default:
        return
    }
  }

  private recordVote(node: ObservedNode, term: Term, candidate: NodeId): void {
    if (node.rolledBack) return
    const key = `${term} ${node.id}`
    const before = this.votes.get(key)
    invariant(
      before === undefined || before === candidate,
      "a node votes for at most one candidate in a term (paper, 5.2)",
      () => `${node.id} voted for ${String(before)} and ${candidate} in term ${term}`
    )
    if (before === undefined) this.votes.set(key, candidate)
  }

  /**
   * An entry must be on a majority of each set of voters in force (paper, 5.3; thesis 4.3). If the leader's
   * configuration changed after the decision in this cycle, the previous one counts. A copy that was acknowledged and
   * then corrupted still counts: its node knows of the loss, and grants no vote by its log until it is repaired
   * (Alagappan 2018).
   */
  private checkQuorum({ id, raft }: ObservedNode, seen: LastSeen): void {
    const index = raft.commit
    const term = raft.termOf(index)
    // Entry 1 of a new cluster is committed from the start, on all first nodes.
    if (term === undefined || index <= 1) return
    const has = (id: NodeId): boolean => {
      const other = this.nodes.get(id)
      if (other === undefined) return false
      return other.rolledBack || other.durable.holds(index, term) || other.durable.lost(index) === term
    }
    invariant(
      term === raft.term,
      "a leader commits entries of earlier terms by one of its own (paper, 5.4.2, figure 8)",
      () => `${id}, leader of term ${raft.term}, commits up to ${index} of term ${term}`
    )
    const { configuration } = raft.configuration
    invariant(
      quorum(configuration, has) || quorum(seen.configuration, has),
      "a committed entry is durable on a majority of every configuration in force (paper, 5.3; thesis 4.3)",
      () =>
        `${id} commits ${index} of term ${term}; it is durable at ${configuration.voters.filter(has)} of ` +
        `${configuration.voters}, at ${configuration.outgoing.filter(has)} of ${configuration.outgoing}`
    )
  }

  checkEvent(node: ObservedNode, event: RaftEvent): void {
    if (event._tag === "ConfigurationChanged") this.configured.checkChange(node, this.highestCommit)
    invariant(
      event._tag !== "DiskHung" || !event.hung || node.raft.role !== "leader",
      "a leader whose disk hangs steps down (hashicorp/raft 503)",
      () => node.id
    )
    if (event._tag !== "RoleChanged" || event.role === "follower") return
    invariant(
      node.raft.snapshot().corrupted.length === 0,
      "a node with unreadable entries does not campaign (Alagappan 2018)",
      () => `${node.id} becomes ${event.role} of term ${event.term}`
    )
    // The node may already have another role at the end of the cycle that made it a leader.
    if (event.role !== "leader") return
    if (node.foundsWithAll === true && this.leaders.size === 0) this.checkFounding(node, event.term)
    this.recordLeader(node.id, event.term)
  }

  private checkFounding({ id, raft }: ObservedNode, term: Term): void {
    const { voters } = raft.configuration.configuration
    const missing = voters.filter((voter) => this.votes.get(`${term} ${voter}`) !== id)
    invariant(
      missing.length === 0,
      "the first leader has the votes of all first members (Consul, bootstrap_expect)",
      () => `${id} leads term ${term} without ${missing}`
    )
  }

  /** Election Safety (paper, figure 3). */
  private recordLeader(id: NodeId, term: Term): void {
    const other = this.leaders.get(term)
    invariant(
      other === undefined || other === id,
      "at most one leader is elected in a term (Election Safety: paper, figure 3)",
      () => `term ${term} has ${String(other)} and ${id}`
    )
    this.leaders.set(term, id)
    if (term > this.highestLeaderTerm) this.highestLeaderTerm = term
  }

  /** Leader Completeness (paper, figure 3). */
  private checkLeaderLog({ id, raft }: ObservedNode): void {
    this.checks++
    const { term } = raft
    this.recordLeader(id, term)
    for (let index = Math.max(1, raft.firstIndex); index <= this.committed.length; index++) {
      const committed = this.committed[index - 1] as Committed
      // A deposed leader that does not know it yet lacks the entries of later terms.
      if (committed.committedIn >= term) continue
      invariant(
        raft.termOf(index) === committed.term,
        "a leader's log holds all entries committed in earlier terms (Leader Completeness: paper, figure 3)",
        () =>
          `${id}, leader of term ${term}, has term ${String(raft.termOf(index))} at ${index}, committed is ${committed.term}`
      )
    }
  }

  /** Nothing else changes the log while a snapshot replaces it (paper, section 7). */
  private checkDuringInstall({ id, raft }: ObservedNode, seen: LastSeen): void {
    invariant(
      raft.snapshot().installing !== seen.installing || raft.lastIndex === seen.installingLast,
      "a node appends nothing while a snapshot takes the place of its log (paper, section 7)",
      () => `${id} has ${raft.lastIndex}, had ${seen.installingLast} when snapshot ${seen.installing} was complete`
    )
  }

  /** Call it when a read arrives at a node, and pass the result to `checkRead` when it is answered. */
  beginRead(node: ObservedNode): PendingRead | undefined {
    return this.rounds.beginRead(node)
  }

  checkRead(node: ObservedNode, asked: PendingRead | undefined): void {
    this.rounds.checkRead(node, asked)
  }

  /** After every cycle: no value that only grows has decreased, and the indexes are in order. */
  checkCycle(node: ObservedNode): void {
    this.checks++
    const { id, raft } = node
    const seen = this.seen.get(id)
    if (seen === undefined) return this.started(node)
    invariant(raft.term >= seen.term, "a term never falls (paper, 5.1)", () => `${id}: ${seen.term} to ${raft.term}`)
    invariant(
      raft.term > seen.term || seen.vote === undefined || raft.vote === seen.vote,
      "a vote stays for its term (paper, 5.2)",
      () => `${id} in ${raft.term}: ${String(seen.vote)} to ${String(raft.vote)}`
    )
    invariant(
      // Exception: a corrupted log was given up for a snapshot. The node then casts no votes until it has the log again.
      raft.commit >= seen.commit || (raft.recoverTo >= seen.commit && raft.commit === raft.lastIndex),
      "the commit index never falls (paper, 5.3)",
      () => `${id}: ${seen.commit} to ${raft.commit}`
    )
    invariant(
      raft.applied >= seen.applied,
      "the applied index never falls (paper, 5.3)",
      () => `${id}: ${seen.applied} to ${raft.applied}`
    )
    invariant(
      raft.applied <= raft.commit && raft.commit <= raft.lastIndex && raft.firstIndex - 1 <= raft.snapshotIndex,
      "compacted <= snapshot, applied <= committed <= last (thesis 5.1)",
      () =>
        `${id}: first ${raft.firstIndex}, snapshot ${raft.snapshotIndex}, applied ${raft.applied}, commit ${raft.commit}, last ${raft.lastIndex}`
    )
    invariant(
      raft.commit <= this.committed.length || raft.applied < raft.commit,
      "what a node has applied was committed",
      () => `${id}: applied ${raft.applied}, known ${this.committed.length}`
    )
    const durableTerm = raft.termOf(raft.durableIndex)
    invariant(
      raft.durableIndex <= raft.lastIndex,
      "what a node counts as durable is in its log (thesis 10.2.1)",
      () => `${id} counts ${raft.durableIndex}, its log ends at ${raft.lastIndex}`
    )
    const isSame = durableTerm === seen.durableTerm || seen.durableTerm === undefined
    invariant(
      (raft.durableIndex <= seen.durable && isSame) ||
        seen.installing > raft.snapshotIndex ||
        durableTerm === undefined ||
        raft.durableIndex <= 1 ||
        node.durable.holds(raft.durableIndex, durableTerm),
      "what a node counts as durable is on its disk (thesis 10.2.1)",
      () => `${id} counts ${raft.durableIndex} of term ${String(durableTerm)}`
    )
    seen.durable = raft.durableIndex
    seen.durableTerm = durableTerm
    if (seen.installing > raft.snapshotIndex) this.checkDuringInstall(node, seen)
    this.acknowledged.check(node)
    this.configured.checkInForce(node)
    const isVoting = raft.vote !== undefined && raft.vote !== id && raft.leader === undefined
    if (isVoting && (raft.vote !== seen.vote || raft.term !== seen.term)) this.promises.checkVote(node)
    if (raft.commit > this.highestCommit) this.highestCommit = raft.commit
    const isLeader = raft.role === "leader"
    if (isLeader && (!seen.isLeader || raft.term !== seen.term)) this.checkLeaderLog(node)
    if (isLeader && raft.hasLease) {
      this.promises.checkLease(node)
      invariant(
        this.highestLeaderTerm <= raft.term,
        "no other node leads a later term during a lease (thesis 6.4.1)",
        () =>
          `${id} holds a lease in ${raft.term}, ${String(this.leaders.get(this.highestLeaderTerm))} leads ${this.highestLeaderTerm}`
      )
    }
    if (isLeader && seen.isLeader && raft.commit > seen.commit) this.checkQuorum(node, seen)
    seen.configuration = raft.configuration.configuration
    seen.term = raft.term
    seen.vote = raft.vote
    seen.commit = raft.commit
    seen.applied = raft.applied
    seen.isLeader = isLeader
  }
}
