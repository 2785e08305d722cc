/**
 * The messages that Raft nodes send to each other, as plain data. `Codec.ts` encodes them for the network.
 *
 * Every message in an output may be sent immediately. The core itself holds back messages that report persistent state
 * until `Persisted` confirms that state (Raft thesis, 10.2.1): `Vote`, `VoteReply`, `PreVoteReply`, `AppendReply`,
 * `HeartbeatReply`, `SnapshotReply`. The others do not depend on the sender's disk. Every message may be lost,
 * duplicated or reordered.
 */
import type { Entry, Index, NodeId, SnapshotMeta, Term } from "./Entry.ts"

interface Envelope {
  /** Name of the sender's cluster, if it has one. */
  readonly cluster?: string
  /** Identity of the sender's cluster, if it has one, and how certain that is. Only `Identity.ts` interprets it. */
  readonly stamp?: number
  readonly from: NodeId
  readonly to: NodeId
  /** The sender's term. In `PreVote` and a granting `PreVoteReply`, the term in which the candidate would campaign. */
  readonly term: Term
}

/** Asks whether the receiver would vote for the sender in `term`. Changes nothing at the receiver (thesis 9.6). */
export interface PreVote extends Envelope {
  readonly _tag: "PreVote"
  readonly lastIndex: Index
  readonly lastTerm: Term
}

/** `term`: the candidate's if granted, otherwise the receiver's own. */
export interface PreVoteReply extends Envelope {
  readonly _tag: "PreVoteReply"
  readonly granted: boolean
}

/** RequestVote of the paper (5.2). */
export interface Vote extends Envelope {
  readonly _tag: "Vote"
  readonly lastIndex: Index
  readonly lastTerm: Term
  /** The old leader asked for this election, so the receiver ignores that leader's lease (thesis 3.10). */
  readonly transfer: boolean
}

export interface VoteReply extends Envelope {
  readonly _tag: "VoteReply"
  readonly granted: boolean
}

/** AppendEntries of the paper (5.3). */
export interface Append extends Envelope {
  readonly _tag: "Append"
  readonly prevIndex: Index
  readonly prevTerm: Term
  readonly entries: ReadonlyArray<Entry>
  /** The leader's commit index. The receiver uses it only as far as its log matches. */
  readonly commit: Index
  /** The leader's clock in ticks when it sent this. The reply returns it, and the lease is counted from it. */
  readonly sentAt: number
}

export interface AppendReply extends Envelope {
  readonly _tag: "AppendReply"
  readonly ok: boolean
  /**
   * If `ok`: the log is durable and equal to the leader's up to this index. If refused: the `prevIndex` of the refused
   * append. If `corrupted`: the last index that is durable, and known to match the leader's log.
   */
  readonly index: Index
  /**
   * Only if refused: where the leader should try next. That is the last index of the follower's log, up to `index`,
   * whose term is not above the `prevTerm` of the append. `hintTerm` is the term of that entry.
   */
  readonly hintIndex: Index
  readonly hintTerm: Term
  /** The disk has lost entries after `index`, perhaps acknowledged ones. The leader continues after `hintIndex`. */
  readonly corrupted: boolean
  /** The snapshot's bytes are lost. Only a new snapshot of at least `hintIndex` helps. */
  readonly wantsSnapshot: boolean
  readonly sentAt: number
  /** Highest code version that the sender can apply. */
  readonly supports: number
  /** The sender casts no votes yet (`HardState.recoverTo`), so it must not become a voter. */
  readonly recovering: boolean
}

/**
 * Announces the commit index immediately, because a client waits for it at the receiver, or with `announceCommits`. It
 * has no response. If it is lost, the next append or heartbeat tells the same.
 */
export interface Commit extends Envelope {
  readonly _tag: "Commit"
  /** The leader's commit index. The receiver uses it only as far as its log matches. */
  readonly commit: Index
}

/** Prevents elections, carries the commit index, and counts as a read-index round (thesis 6.4). */
export interface Heartbeat extends Envelope {
  readonly _tag: "Heartbeat"
  /** Never above the last index that the receiver is known to have. */
  readonly commit: Index
  /**
   * The last index that the receiver has acknowledged to this leader, and its term (0: unknown). If the receiver does
   * not have that entry, its disk was lost or replaced by an old copy.
   */
  readonly match: Index
  readonly matchTerm: Term
  /** The leader's last index. */
  readonly lastIndex: Index
  /** Number of the read round. It increases within a term; 0 before the first. */
  readonly round: number
  readonly sentAt: number
}

export interface HeartbeatReply extends Envelope {
  readonly _tag: "HeartbeatReply"
  readonly round: number
  readonly sentAt: number
  /** Highest code version of commands that the sender can apply. */
  readonly supports: number
  /** The sender has lost a part of its log and casts no votes until it is repaired. */
  readonly recovering: boolean
}

/** A chunk of a log snapshot, in order (paper, section 7). */
export interface SnapshotChunk extends Envelope {
  readonly _tag: "SnapshotChunk"
  readonly meta: SnapshotMeta
  /** Position of `data` in the snapshot's bytes. */
  readonly offset: number
  readonly data: Uint8Array
  /** The last chunk. */
  readonly done: boolean
  readonly sentAt: number
}

export interface SnapshotReply extends Envelope {
  readonly _tag: "SnapshotReply"
  /** Index of the snapshot (`meta.index`). */
  readonly index: Index
  /** Offset of the next byte that the receiver needs. */
  readonly offset: number
  /** Installed, or not needed because the receiver's log equals the leader's up to `index`. */
  readonly installed: boolean
  readonly sentAt: number
}

/** Asks the receiver to campaign immediately (thesis 3.10). */
export interface TimeoutNow extends Envelope {
  readonly _tag: "TimeoutNow"
}

/** A request to append to the log, from this node or from another. */
export interface Proposal {
  readonly kind: "command" | "openSession" | "closeSession" | "expireSessions" | "version"
  readonly session: number
  readonly sequence: number
  /** The client has the replies of all requests with a lower number. */
  readonly resolved: number
  readonly data: Uint8Array
}

/** A follower forwards a proposal to the leader. The core never sends it twice. Sessions make retries safe. */
export interface Forward extends Envelope {
  readonly _tag: "Forward"
  readonly requestId: number
  /** Identifies the sender's current run (`RaftOptions.seed`): replies to requests of an earlier run are ignored. */
  readonly runId: number
  readonly proposal: Proposal
}

export interface ForwardReply extends Envelope {
  readonly _tag: "ForwardReply"
  readonly requestId: number
  readonly runId: number
  /** Index of the command (of its last fragment), or 0 if it was refused. Its term is `entryTerm`. */
  readonly index: Index
  readonly entryTerm: Term
  /** Why it was refused, if it was. */
  readonly refused: RefusedReason | undefined
}

/** A follower asks for one read index for all reads of a cycle. */
export interface ReadIndex extends Envelope {
  readonly _tag: "ReadIndex"
  readonly batch: number
  readonly runId: number
}

export interface ReadIndexReply extends Envelope {
  readonly _tag: "ReadIndexReply"
  readonly batch: number
  readonly runId: number
  /** 0: refused (not the leader, or too many reads wait). */
  readonly index: Index
  /** The leader's time of day, in milliseconds since 1970. The node adds it, and the core ignores it. */
  readonly wallMillis?: number
}

/**
 * A node with corrupted entries and no leader asks all members. With a leader, its appends repair them
 * (`AppendReply.corrupted`).
 */
export interface EntriesWanted extends Envelope {
  readonly _tag: "EntriesWanted"
  readonly fromIndex: Index
  readonly toIndex: Index
}

/**
 * The response: a contiguous run of the requested entries, ending as near to `toIndex` as possible. Committed entries
 * are always usable. All of them are if the last one matches an entry of the asking node by index and term (Log
 * Matching: then everything before it matches as well).
 */
export interface EntriesFound extends Envelope {
  readonly _tag: "EntriesFound"
  readonly entries: ReadonlyArray<Entry>
  /** The sender's commit index. */
  readonly commit: Index
}

/** Any message between two nodes. A transport serializes it with `encodeMessage` and `decodeMessage`. */
export type Message =
  | PreVote
  | PreVoteReply
  | Vote
  | VoteReply
  | Append
  | AppendReply
  | Heartbeat
  | HeartbeatReply
  | SnapshotChunk
  | SnapshotReply
  | TimeoutNow
  | Forward
  | ForwardReply
  | ReadIndex
  | ReadIndexReply
  | EntriesWanted
  | EntriesFound
  | Commit

/**
 * Why a request was refused. A refused request was not appended and never will be.
 * - `NotLeader`: no leader is known or can be reached, or this node does not lead (transfer, membership).
 * - `Busy`: one of the `Limits` is reached. Wait for replies, then retry.
 * - `TooLarge`: the command is longer than `maxCommandBytes`.
 * - `Transferring`: a leadership transfer is in progress.
 * - `NotReady`: the leader has not committed an entry of its term yet, or the identity of a new cluster.
 * - `ChangeInProgress`: another membership change is not finished.
 * - `BadConfiguration`: no voters, too many members, a learner among the voters, or a name or address that is empty or
 *   longer than 512 characters.
 * - `NotCaughtUp`: a new voter lacks more than `maxCatchUpEntries` entries, or a voter casts no votes yet because it is
 *   joining or has lost its log. `force` skips only the first check, because the second case could stop the cluster
 *   forever. Add the node as a learner first.
 * - `NoQuorum`: the leader has not recently heard from a majority of the new voters.
 * - `BadTarget`: leadership can only be transferred to another voter.
 * - `VersionUnsupported`: a member cannot apply that version, or it is below the current one.
 * - `Failed`: this node's disk has failed. The node takes no further part.
 * - `Malformed`: a session number is not a safe integer, or the data does not match the kind. Do not retry.
 */
export type RefusedReason = (typeof refusedReasons)[number]

/** The position in this list is the number in the bytes of a message. Add new reasons only at the end. */
export const refusedReasons = [
  "NotLeader",
  "Busy",
  "TooLarge",
  "Transferring",
  "NotReady",
  "ChangeInProgress",
  "BadConfiguration",
  "NotCaughtUp",
  "NoQuorum",
  "BadTarget",
  "VersionUnsupported",
  "Failed",
  "Malformed"
] as const
