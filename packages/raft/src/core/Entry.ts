/**
 * The data types of the Raft protocol core: log entries, configurations, snapshots, and what a node finds on its disk
 * at the start.
 *
 * All are plain immutable data. Indexes and terms start at 1; 0 means "before the first". Ranges of indexes, written
 * `from` and `to`, include both ends unless stated otherwise.
 */

/** Name of a node. Never reuse it in a cluster: a node that lost its disk returns under a new id or as a learner. */
export type NodeId = string

/** Election term. It only increases; 0 before the first election. */
export type Term = number

/** Position in the log, from 1; 0 is the position before the first entry. */
export type Index = number

/**
 * The meaning of an entry.
 * - `command`: bytes for the state machine, after those of the `fragment` entries before it, if any.
 * - `fragment`: a piece of a command longer than `maxEntryBytes`. Fragments come directly before their `command`, all
 *   in one term. If another entry interrupts them, their leader was deposed, and they are ignored.
 * - `noop`: a leader's first entry in its term. It commits the entries of earlier terms (paper, section 8).
 * - `configuration`: bytes of `encodeConfiguration`. In force from its append, until it is truncated.
 * - `version`: switches the code version of the commands after it (8 bytes, `encodeNumber`).
 * - `openSession`, `closeSession`, `expireSessions`: client sessions (thesis 6.3). A session's id is the index of the
 *   entry that opened it. `expireSessions` (8 bytes, `encodeNumber`) ends all sessions last used below that index.
 * - `corrupted`: placeholder in memory for an entry that the disk has lost. Never sent or stored.
 */
export type EntryKind =
  | "command"
  | "fragment"
  | "noop"
  | "configuration"
  | "version"
  | "openSession"
  | "closeSession"
  | "expireSessions"
  | "corrupted"

/**
 * One log entry. Immutable: the log, the storage's queue and messages within a process share one object. Storage and
 * transport add their own checksums.
 */
export interface Entry {
  readonly index: Index
  readonly term: Term
  readonly kind: EntryKind
  /** Client session, 0 for none. The three session fields apply to `command` and `closeSession`. */
  readonly session: number
  /** Number of the request in its session, from 1. */
  readonly sequence: number
  /** The client has the replies of all requests with a lower number. Their stored results may be deleted. */
  readonly resolved: number
  readonly data: Uint8Array
}

/**
 * The members of a cluster. `voters` decide. While `outgoing` is not empty the configuration is joint, and every
 * decision needs a majority of `voters` AND one of `outgoing` (thesis 4.3). Lists are sorted, without duplicates.
 */
export interface Configuration {
  /** Voters of the new (or only) set. */
  readonly voters: ReadonlyArray<NodeId>
  /** Voters of the old set during a change, otherwise empty. */
  readonly outgoing: ReadonlyArray<NodeId>
  /** Members that receive the log but do not vote. Never in either voter set. */
  readonly learners: ReadonlyArray<NodeId>
  /** Voters of `outgoing` that become learners when the joint configuration is left. */
  readonly learnersNext: ReadonlyArray<NodeId>
  /** Address of each member: text for the driver, which the core does not interpret. */
  readonly addresses: Readonly<Record<NodeId, string>>
  /** Name of the cluster (`RaftOptions.cluster`). It never changes. */
  readonly cluster?: string
  /** Missing until the first leader has proposed an identity. */
  readonly lineage?: Lineage
}

/** What distinguishes a cluster from all others, even from those with the same name and members. See `Identity.ts`. */
export interface Lineage {
  /** A random integer from 1 to `maxIdentity`. */
  readonly identity: number
  /** The members when the cluster was founded, and before each recovery from a lost majority. */
  readonly founders: ReadonlyArray<NodeId>
  /**
   * The founders that have never had the log of this cluster. If one of these has an empty disk, it is simply new. Any
   * other member with an empty disk has lost its data. Missing until the identity is committed.
   */
  readonly absent?: ReadonlyArray<NodeId>
  /** The identities that this cluster had before recoveries, oldest first. Missing if there was none. */
  readonly predecessors?: ReadonlyArray<number>
}

/** A configuration and the index of its log entry. */
export interface ConfigurationAt {
  readonly index: Index
  readonly configuration: Configuration
}

/** Describes a log snapshot: the state after applying `index`. The driver and the storage handle its bytes. */
export interface SnapshotMeta {
  /** Last entry that the snapshot contains, and its term. */
  readonly index: Index
  /** The term of the entry at `index`. */
  readonly term: Term
  /** Configuration in force at `index`, and the index of its entry. */
  readonly configuration: Configuration
  /** The index of the entry that holds `configuration`. */
  readonly configurationIndex: Index
  /** Length of the snapshot's bytes. */
  readonly bytes: number
}

/** State that must be durable, besides the log, before any message that depends on it is sent (paper, figure 2). */
export interface HardState {
  readonly term: Term
  /** Candidate that this node voted for in `term`, or the leader that it follows in `term`. */
  readonly vote: NodeId | undefined
  /** Highest index known to be committed. Only a hint: written along with other changes, never on its own. */
  readonly commit: Index
  /**
   * Set if this node has lost log entries that it had acknowledged (a lost disk or an old copy). It neither votes nor
   * campaigns until its durable log reaches this index again. 0: nothing lost; `RECOVER_UNKNOWN`: no leader has told it
   * the index yet.
   */
  readonly recoverTo: Index
}

/** `HardState.recoverTo` of a node that joins with an empty disk. No votes until a leader has told it the index. */
export const RECOVER_UNKNOWN = Number.MAX_SAFE_INTEGER

/** Indexes of log entries, both ends included. */
export interface IndexRange {
  readonly from: Index
  readonly to: Index
}

/** Entries that are unreadable. */
export type CorruptedRange = IndexRange

/** The contents of the storage when it was opened. `emptyRestored` for an empty disk. */
export interface Restored {
  readonly hardState: HardState
  /** The newest snapshot, made here or received. */
  readonly snapshot: SnapshotMeta | undefined
  /** The snapshot's description is readable but its bytes are not. The node requests another one from the leader. */
  readonly snapshotCorrupted: boolean
  /**
   * Entries after the snapshot in order of index, without gaps except for `corrupted`. May include entries at or below
   * the snapshot, which are kept for slow followers. These must reach up to the snapshot.
   */
  readonly entries: ReadonlyArray<Entry>
  /**
   * Unreadable entries that are known to have been durable. An incomplete write at the end was never acknowledged, so
   * it is not corruption: the storage removes it.
   */
  readonly corrupted: ReadonlyArray<CorruptedRange>
  /**
   * Index and term of the last entry, which the storage keeps in a second place. A node needs them to vote if its last
   * entry is corrupted. If they are missing, too, it grants no vote until a leader has sent it entries beyond the
   * corrupted ones.
   */
  readonly tail: { readonly index: Index; readonly term: Term } | undefined
}

/** The contents of an empty disk. */
export const emptyRestored: Restored = {
  hardState: { term: 0, vote: undefined, commit: 0, recoverTo: 0 },
  snapshot: undefined,
  snapshotCorrupted: false,
  entries: [],
  corrupted: [],
  tail: undefined
}

/** A `preCandidate` asks whether it could win before it raises its term (thesis 9.6). Learners are followers. */
export type Role = "follower" | "preCandidate" | "candidate" | "leader"
