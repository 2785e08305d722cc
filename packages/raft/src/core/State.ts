/**
 * The whole state of the Raft protocol on one node: one mutable object that the functions of the other modules change.
 * Each group of fields names the module that owns it; the others only read it.
 *
 * Invariants: applied <= commit <= log.lastIndex; snapshot.index <= applied; durable <= log.lastIndex. Term, commit and
 * applied never decrease (only entries above commit are truncated).
 *
 * Times are in ticks of the node's clock (`now`). A *cycle* is one run of the driver: it passes in all inputs that have
 * arrived, and then takes the output.
 */
import { withDefaults } from "./knownOptions.ts"
import { Configurations, emptyConfiguration } from "./membership/Configurations.ts"
import { defaultLimits, type Limits, type RaftOptions } from "./Config.ts"
import { Fifo, Outbox } from "./Fifo.ts"
import { Log } from "./replication/Log.ts"
import type { Progress } from "./replication/Progress.ts"
import { makeRandom, type Random } from "./Random.ts"
import type {
  ArrivedChunk,
  Entry,
  Index,
  Install,
  Message,
  NodeId,
  ChunkReadWanted,
  RaftEvent,
  ReadReady,
  Reply,
  Role,
  SnapshotMeta,
  Term
} from "./Types.ts"

/** A write that the driver has not reported durable yet. */
export interface WriteInFlight {
  readonly write: number
  /** Last index of the log after this write. Lowered if the log is truncated in the meantime. */
  lastIndex: Index
  /** The time at which the driver received this write. */
  readonly at: number
}

/** A message that waits for a write. */
export interface HeldMessage {
  readonly write: number
  readonly message: Message
}

/** A request of this node whose entry waits to be committed. */
export interface WaitingRequest {
  readonly index: Index
  readonly term: Term
  readonly requestId: number
}

/** A proposal that was sent to the leader. `atAppend`: see `Propose`. */
export interface WaitingForward {
  readonly term: Term
  readonly until: number
  readonly bytes: number
  readonly atAppend: boolean
}

/**
 * A read that waits at the leader for a heartbeat round. If `remote` is set, it stands for a batch of reads from that
 * follower.
 */
export interface LeaderRead {
  readonly requestId: number
  readonly remote: { readonly peer: NodeId; readonly batch: number; readonly runId: number } | undefined
  /** The read is refused at this clock time. */
  readonly until: number
}

/**
 * Reads that wait until a majority has acknowledged the heartbeats of this round. `index`: the commit index before it.
 */
export interface ReadRound {
  readonly round: number
  readonly index: Index
  readonly reads: ReadonlyArray<LeaderRead>
}

/** A snapshot that is being received, in offsets into its bytes. */
export interface IncomingSnapshot {
  readonly meta: SnapshotMeta
  readonly from: NodeId
  /** The next chunk begins here. */
  offset: number
  /** The leader was told that everything before this has arrived. */
  reportedOffset: number
  /** Leader's clock when it sent the latest chunk. */
  sentAt: number
}

/**
 * A range of entries that the disk has lost, from `firstLost` to `lastLost`; see `Repair.ts`. Those from `firstMissing`
 * to `lastMissing` are still missing. The others were received again, but are in memory only. If `firstMissing` is
 * `lastMissing` + 1, none is missing, but the entries are not yet confirmed to match those after them.
 */
export interface Hole {
  firstLost: Index
  firstMissing: Index
  lastMissing: Index
  lastLost: Index
}

export class State {
  readonly id: NodeId
  /** Name of the cluster. Only messages with the same name are accepted. */
  cluster: string | undefined = undefined
  /** See `RaftOptions.newIdentity`. */
  readonly newIdentity: number | undefined
  readonly founding: NonNullable<RaftOptions["founding"]>
  /** A random number that identifies this run of the node in forwarded requests. */
  readonly runId: number
  readonly limits: Limits
  readonly announceCommits: boolean
  readonly supports: number
  /**
   * Lease duration in ticks, counted from when the leader sent the messages that a majority acknowledged; 0: no leases.
   */
  readonly leaseTicks: number
  readonly random: Random
  now: number
  /** See `ClockPort.suspendedTicks`. */
  suspended = 0

  // Election.ts
  term: Term = 0
  vote: NodeId | undefined = undefined
  role: Role = "follower"
  leader: NodeId | undefined = undefined
  /** The time at which this node campaigns, unless it hears from a leader first. */
  electionAt = 0
  /** The timeout drawn for this term, in ticks. */
  electionTimeout = 0
  /** The time of the last message from a leader, or of the node's start. No votes for `electionTicks` after it. */
  contactAt = -Infinity
  readonly votes = new Map<NodeId, boolean>()
  /** Number of the write that contains this candidate's own vote. The vote counts once it is durable. */
  ownVoteWrite = 0

  // Replication.ts, Membership.ts
  log: Log = new Log(0, 0)
  configurations = new Configurations({ index: 0, configuration: emptyConfiguration })
  commit: Index = 0
  applied: Index = 0
  /** Leader: all members by id, itself included. */
  readonly progress = new Map<NodeId, Progress>()
  /** The members in `progress` except this node. */
  peers: ReadonlyArray<Progress> = []
  /** Leader: the voters of each set, for quorums. Two sets while the configuration is joint. */
  voterSets: ReadonlyArray<ReadonlyArray<Progress>> = []
  /** Leader: the entry of this node itself in `progress`. */
  self: Progress | undefined = undefined
  /** Leader: index of its first entry in this term. No entry of the term is committed before that one. */
  termStart: Index = 0
  uncommittedBytes = 0
  heartbeatAt = 0
  /** Leader: there may be appends to send. */
  isReplicationDue = false
  /** Follower: highest index up to which its log is known to equal that of this term's leader. */
  matchedIndex: Index = 0
  /** Follower: the acknowledgement to send at the end of this cycle. */
  ack: { readonly to: NodeId; index: Index; sentAt: number } | undefined = undefined
  /** Leader: the configuration in force is not committed, or its commit has not been handled yet. */
  configurationPending = false
  /** Membership change requested at this node, until its final configuration is appended. */
  change: { readonly requestId: number; readonly index: Index } | undefined = undefined

  // Persistence.ts
  /** Term, vote or `recoverTo` have changed, and were not given to the disk yet. */
  isHardStateDirty = false
  /** Commit index as last given to the disk. A newer one is included in the next write. */
  commitStored: Index = 0
  /** Lowest index whose entry was not given to the disk yet. */
  dirtyFrom: Index = Infinity
  /** Lowest index that the disk has lost since the start. The log is written again from there on. */
  rewriteFrom: Index = Infinity
  /** Highest index that was given to the disk and not truncated since. */
  submittedIndex: Index = 0
  /** Highest index up to which the log is on the disk. */
  durable: Index = 0
  /** Entries that were lost, are confirmed again, and have to be written. */
  repairedEntries: Array<Entry> = []
  /** The next write drops the log up to this index; 0: nothing. */
  compactPending: Index = 0
  /** Numbers of writes: the last one given to the disk, the last with a new term or vote, and the last durable one. */
  lastWrite = 0
  lastHardStateWrite = 0
  persistedWrite = 0
  /** The time at which the last write became durable. */
  persistedAt = -Infinity
  readonly writes = new Fifo<WriteInFlight>()
  /**
   * Messages that may be sent only after a write. `heldForLog` wait until the log is durable, `heldForHardState` only
   * until term and vote are.
   */
  readonly heldForLog = new Fifo<HeldMessage>()
  readonly heldForHardState = new Fifo<HeldMessage>()
  /**
   * The same two kinds of message, made in this cycle. They move to the lists above once the number of their write is
   * known.
   */
  readonly newForLog = new Outbox<Message>()
  readonly newForHardState = new Outbox<Message>()
  diskHung = false
  /** The disk has failed. The node takes no further part. */
  failed = false

  // Requests.ts, ReadIndex.ts, Transfer.ts
  readonly requests = new Fifo<WaitingRequest>()
  /** Leader: indexes of the session commands that it has appended and not applied yet, by `commandKey`. */
  readonly openCommands = new Map<string, Index>()
  /** Proposals sent to the leader that have no reply yet, in order of time. */
  readonly forwards = new Map<number, WaitingForward>()
  forwardBytes = 0
  /** Leader: reads that wait for the next round of heartbeats. */
  newReads: Array<LeaderRead> = []
  rounds: Array<ReadRound> = []
  /** Number of the last round. */
  round = 0
  /** Reads at this node that have their index and wait until it is applied. */
  confirmedReads: Array<{ readonly requestId: number; readonly index: Index; readonly until: number }> = []
  /** Follower: reads of this cycle. They are sent to the leader as one batch. */
  readsToForward: Array<number> = []
  /** Follower: batches of reads that the leader has not replied to yet. */
  readonly batches = new Map<number, { readonly reads: ReadonlyArray<number>; readonly until: number }>()
  lastBatch = 0
  /** Leader: the transfer of leadership in progress. `sent`: the target was asked to campaign. */
  transfer:
    | { readonly to: NodeId; readonly requestIds: Array<number>; readonly until: number; sent: boolean }
    | undefined = undefined
  /** Transfer requests that wait to learn the new leader after this node has stepped down. */
  pendingTransfers: { readonly requestIds: ReadonlyArray<number>; readonly until: number } | undefined = undefined
  /**
   * A `TimeoutNow` was sent in this term. Its receiver may win an election at any time, so the leader's lease no longer
   * holds.
   */
  isLeaseVoid = false

  // Compaction.ts, SnapshotSend.ts, SnapshotReceive.ts
  snapshot: SnapshotMeta | undefined = undefined
  /** Index of the snapshot that the driver was asked to make; 0: none. */
  requestedSnapshot: Index = 0
  /** After a failure, no other snapshot is requested before this clock time. */
  snapshotNotBefore = -Infinity
  isCompactionRequested = false
  bytesSinceSnapshot = 0
  /** Bytes of entries in memory at or below the snapshot. */
  keptBytes = 0
  incomingSnapshot: IncomingSnapshot | undefined = undefined
  installing:
    | { readonly meta: SnapshotMeta; readonly keepLog: boolean; readonly from: NodeId; readonly sentAt: number }
    | undefined = undefined

  // Repair.ts
  holes: Array<Hole> = []
  /** The term found on the disk at the start. No lost entry can have a later one. */
  restoredTerm: Term = 0
  /** Corruption was found, and its repair has not been reported yet. */
  isRepairing = false
  /** The snapshot on the disk is unreadable, so the leader must send a new one. */
  needsSnapshot = false
  /** See `HardState`. */
  recoverTo: Index = 0
  /** Term of the leader that set `recoverTo`. */
  recoverTerm: Term = 0
  /** When to ask the members for lost entries next, how often that was in vain, and whether this was reported. */
  repairAskAt = 0
  repairRounds = 0
  repairReported = false

  // Output of the cycle
  readonly messages = new Outbox<Message>()
  readonly replies = new Outbox<Reply>()
  readonly reads = new Outbox<ReadReady>()
  readonly chunks = new Outbox<ArrivedChunk>()
  install: Install | undefined = undefined
  readonly chunkReads = new Outbox<ChunkReadWanted>()
  readonly events = new Outbox<RaftEvent>()

  constructor(options: RaftOptions) {
    this.id = options.id
    this.newIdentity = options.newIdentity
    this.founding = options.founding ?? "all"
    this.runId = options.seed >>> 0
    this.limits = withDefaults(defaultLimits, options.limits)
    const { announceCommits = false, now = 0, supports = 0 } = options
    this.announceCommits = announceCommits
    this.supports = supports
    this.now = now
    this.random = makeRandom(options.seed)
    this.leaseTicks =
      options.leaseDriftBound === undefined
        ? 0
        : Math.max(0, this.limits.electionTicks / (1 + options.leaseDriftBound) - 1)
  }
}

/** True until the log records that the cluster's identity is committed. Nothing else may be appended before that. */
export const isIdentityPending = (s: State): boolean => {
  const { lineage } = s.configurations.inForce.configuration
  return lineage !== undefined && lineage.absent === undefined
}

/** Number of requests that wait for a response. */
export const waitingRequests = (s: State): number => s.requests.length + s.forwards.size

/** Leader: true if the peer was heard from within an election timeout. */
export const isActive = (s: State, peer: Progress): boolean =>
  peer === s.self || s.now - peer.heardAt < s.limits.electionTicks
