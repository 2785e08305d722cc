/**
 * The work that the Raft protocol core returns: messages to send, data to write, commands to apply. In each cycle, the
 * driver calls `step` for every input that has arrived, then `ready()` once. Then it does the work in this order:
 * 1. Send `messages` and flush the sockets. Do this before a blocking disk call, so that the nodes' disks work in
 *    parallel.
 * 2. Store `chunks`, then step `ChunkStored` for each. Perform `persist` as ONE atomic durable write, then step
 *    `Persisted`.
 * 3. Perform `install`, then step `SnapshotInstalled` or `InstallFailed`.
 * 4. Apply `committed` in order, then deliver `replies` and `reads`.
 * 5. Make the snapshot of `snapshotWanted` and serve `chunkReads`. Both may take a while.
 *
 * Call `ready()` again while `hasWork()`, because `Persisted` releases messages. With an asynchronous disk, step 2
 * overlaps with the next cycles. Writes must stay in the order of their numbers.
 *
 * Outputs never change after they are returned.
 */
import type { Message, RefusedReason } from "./Message.ts"
import type {
  Configuration,
  ConfigurationAt,
  CorruptedRange,
  Entry,
  HardState,
  Index,
  NodeId,
  Role,
  SnapshotMeta,
  Term
} from "./Entry.ts"

/**
 * One atomic write: hard state, then truncation, then append, then dropping the prefix. After a crash either all of it
 * is there or nothing.
 *
 * Each write is identified by a number. The index and term of the last entry would not do: two writes can have the same
 * pair, for example if they store different votes, or if entries were truncated and written again.
 */
export interface PersistWork {
  /** Number of this write. The first is 1, and each next one is higher by 1. */
  readonly write: number
  /** Replaces the stored hard state, if present. */
  readonly hardState: HardState | undefined
  /** Delete all entries from this index on; 0: none. */
  readonly truncateFrom: Index
  /** Entries to store, with contiguous indexes. In the middle of the log they may replace corrupted entries only. */
  readonly entries: ReadonlyArray<Entry>
  /** Entries up to this index may be deleted when convenient, because a durable snapshot covers them; 0: none. */
  readonly compactTo: Index
}

/** A chunk of a snapshot that is being received, in order. Offset 0 discards earlier ones. Need not be durable yet. */
export interface ArrivedChunk {
  readonly meta: SnapshotMeta
  readonly offset: number
  readonly data: Uint8Array
}

/** Installs the received snapshot: one atomic durable step, then restore the state machine from it. */
export interface Install {
  readonly meta: SnapshotMeta
  /**
   * True: the log continues after the snapshot, so delete only the entries up to `meta.index`. False: delete the whole
   * log, because it contradicts the snapshot or ends before it.
   */
  readonly keepLog: boolean
}

/** Bytes needed to send a snapshot. Respond with `ChunkRead`. */
export interface ChunkReadWanted {
  readonly to: NodeId
  readonly meta: SnapshotMeta
  readonly offset: number
  readonly length: number
}

/**
 * The result of a request.
 * - `Committed`: the entry is committed and was returned in `committed`, in this output or an earlier one. The state
 *   machine has the command's response.
 * - `Superseded`: another entry was committed at its index, or one of a later term before it. The request never took
 *   effect and never will.
 * - `Appended`: the leader has the entry in its log. It may still be lost.
 * - `Refused`: the entry was not appended.
 * - `Unknown`: the request may have taken effect, or may still do so. With a session it is safe to retry it under the
 *   same sequence number.
 * - `Transferred`: another node leads now. `TransferTimedOut`: that did not happen within `transferTicks`.
 */
export type Reply =
  | { readonly _tag: "Committed"; readonly requestId: number; readonly index: Index; readonly term: Term }
  | { readonly _tag: "Superseded"; readonly requestId: number; readonly index: Index; readonly term: Term }
  | { readonly _tag: "Appended"; readonly requestId: number; readonly index: Index; readonly term: Term }
  | {
      readonly _tag: "Refused"
      readonly requestId: number
      readonly reason: RefusedReason
      readonly leader: NodeId | undefined
    }
  | { readonly _tag: "Unknown"; readonly requestId: number }
  | { readonly _tag: "Transferred"; readonly requestId: number; readonly leader: NodeId }
  | { readonly _tag: "TransferTimedOut"; readonly requestId: number }

/**
 * The read may be served from the state after all `committed` entries so far. `index` undefined: refused, because
 * there is no leader, too many reads wait, or time is up. Retry.
 */
export interface ReadReady {
  readonly requestId: number
  readonly index: Index | undefined
}

/** Events for operators, logs and tests. */
export type RaftEvent =
  | { readonly _tag: "RoleChanged"; readonly role: Role; readonly term: Term; readonly leader: NodeId | undefined }
  /** A configuration is in force (from its append). `removed`: this node is not a member. */
  | {
      readonly _tag: "ConfigurationChanged"
      readonly index: Index
      readonly configuration: Configuration
      readonly removed: boolean
    }
  /** This leader has not heard from a majority for an election timeout and has stepped down. */
  | { readonly _tag: "QuorumLost"; readonly term: Term }
  /**
   * The disk has finished no write for `ticks`, more than `diskHangTicks`. With `hung: false`, the disk has responded
   * again.
   */
  | { readonly _tag: "DiskHung"; readonly hung: boolean; readonly ticks: number }
  | { readonly _tag: "DiskFailed"; readonly reason: string }
  /**
   * Entries are unreadable and are requested from other nodes. If `from` is above `to`, they have all been found again,
   * but are not confirmed as part of the log yet.
   */
  | { readonly _tag: "CorruptionFound"; readonly from: Index; readonly to: Index }
  | { readonly _tag: "CorruptionRepaired" }
  /**
   * There is no leader, and no peer has the corrupted entries as committed ones. A majority is corrupted or unreachable.
   * The cluster stops rather than lose a committed entry, and continues when a peer with intact entries returns.
   */
  | { readonly _tag: "CorruptionOnMajority"; readonly from: Index; readonly to: Index }
  /** This node lacks entries that it had acknowledged (an old disk was restored). No votes before `recoverTo`. */
  | { readonly _tag: "LogLost"; readonly recoverTo: Index }
  | { readonly _tag: "Recovered" }

export interface Output {
  readonly messages: ReadonlyArray<Message>
  readonly persist: PersistWork | undefined
  /** Entries to apply now, in order. Each is returned once, and again after a restart if the snapshot lacks it. */
  readonly committed: ReadonlyArray<Entry>
  readonly replies: ReadonlyArray<Reply>
  readonly reads: ReadonlyArray<ReadReady>
  readonly chunks: ReadonlyArray<ArrivedChunk>
  readonly install: Install | undefined
  /** Make a snapshot of at least this index from the applied state; 0: none. One request at a time. */
  readonly snapshotWanted: Index
  readonly chunkReads: ReadonlyArray<ChunkReadWanted>
  readonly events: ReadonlyArray<RaftEvent>
}

/** The state of a node, for tests and logs. */
export interface RaftView {
  readonly id: NodeId
  readonly role: Role
  readonly term: Term
  /** The candidate that this node voted for in `term`, or the leader that it follows. */
  readonly vote: NodeId | undefined
  /** The current leader, or `undefined` if this node knows of none. */
  readonly leader: NodeId | undefined
  /** Highest log index that this node knows to be committed. */
  readonly commit: Index
  /** Highest log index passed to the state machine. */
  readonly applied: Index
  /** First index still in the log. Earlier entries have been compacted. */
  readonly firstIndex: Index
  /** Index of the last log entry, which may not be durable or committed yet. */
  readonly lastIndex: Index
  /** Term of the entry at `lastIndex`. */
  readonly lastTerm: Term
  /** Highest log index that is durable on this node. */
  readonly durableIndex: Index
  /** After losing acknowledged entries, the node does not vote until its log reaches this index. Otherwise 0. */
  readonly recoverTo: Index
  /** The latest snapshot, if there is one. */
  readonly snapshot: SnapshotMeta | undefined
  /** Ranges of unreadable log entries that await repair. */
  readonly corrupted: ReadonlyArray<CorruptedRange>
  /** The membership in force, and the index of its log entry. */
  readonly configuration: ConfigurationAt
  /** The configurations that a truncation or a snapshot may still need, oldest first. The last one is in force. */
  readonly configurations: ReadonlyArray<ConfigurationAt>
  /** Index of the snapshot that is being installed; 0: none. */
  readonly installing: Index
  /** True while a write has made no progress for `diskHangTicks`. The node then neither leads nor votes. */
  readonly diskHung: boolean
  /** True if the disk has failed. The node no longer takes part in the cluster. */
  readonly failed: boolean
  /** Leader only: one element per peer. */
  readonly peers: ReadonlyArray<PeerView>
  /** The number of this node's requests that have no response yet. */
  readonly requestsWaiting: number
  /** The size of the entries that the log currently holds. */
  readonly logBytes: number
}

/** The leader's view of replication to one other node. */
export interface PeerView {
  readonly id: NodeId
  /** `probe`: finding where the logs match. `replicate`: streaming entries. `snapshot`: sending a snapshot. */
  readonly state: "probe" | "replicate" | "snapshot"
  /** Invariant: match < next. */
  readonly match: Index
  /** Index of the next entry to send. */
  readonly next: Index
  /** Appends sent but not yet acknowledged. */
  readonly inflightMessages: number
  /** Bytes of entries sent but not yet acknowledged. */
  readonly inflightBytes: number
  /** True if the leader has heard from this peer recently. */
  readonly active: boolean
}
