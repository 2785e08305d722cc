/**
 * Options and limits of a Raft node. Each limit states its unit, its default and what happens when it is reached. A
 * *tick* is the core's unit of time (`tickInterval` of `RaftNode`). Here and in the rest of the core, "paper" is the
 * Raft paper of Ongaro and Ousterhout, and "thesis" is Ongaro's dissertation.
 */
import type { Configuration, NodeId } from "./Entry.ts"
import type { Optional } from "./knownOptions.ts"

/** Timeouts and size limits of a node. Times are in ticks (`tickInterval`). */
export interface Limits {
  /** Ticks between heartbeats. Default 1. */
  readonly heartbeatTicks: number
  /**
   * A follower campaigns after n to 2n ticks without a message from a leader, chosen at random each time (paper 5.2).
   * For the first n ticks it also refuses votes to others (thesis 4.2.3), which makes leases safe. Must exceed
   * `heartbeatTicks`; default 10.
   */
  readonly electionTicks: number
  /** Ticks until a leadership transfer fails with `TransferTimedOut` and proposals are accepted again. Default 10. */
  readonly transferTicks: number
  /** Ticks until a request without a response ends: a proposal as `Unknown`, a read as refused. Default 50. */
  readonly requestTicks: number
  /**
   * Ticks without progress of a write that mean a hung disk: a leader steps down, the node casts no votes. Default 20.
   */
  readonly diskHangTicks: number
  /** Ticks after which an unacknowledged snapshot chunk is sent again. Default 10. */
  readonly snapshotRetryTicks: number

  /** Bytes of entries in one append. A single larger entry is still sent. Default 256 KiB. */
  readonly maxAppendBytes: number
  /** Entries in one append. Default 4,096. */
  readonly maxAppendEntries: number
  /** Appends in flight to one follower. Default 64. */
  readonly windowMessages: number
  /** Bytes of entries in flight to one follower. Default 4 MiB, which allows 4 GiB/s at a round trip of 1 ms. */
  readonly windowBytes: number

  /** Longest entry in bytes. Longer commands are split into `fragment` entries. Default 128 KiB. */
  readonly maxEntryBytes: number
  /**
   * Bytes of entries in one write to the disk. More entries are split into several writes, except if the write also
   * stores a new term. Default 4 MiB.
   */
  readonly maxWriteBytes: number
  /** Longest command in bytes. Longer ones are refused with `TooLarge`. Default 64 MiB. */
  readonly maxCommandBytes: number
  /**
   * Bytes of uncommitted entries at a leader, and of forwarded commands without a reply at a follower. Beyond that,
   * proposals are refused with `Busy`. A single larger command is accepted. Default 64 MiB.
   */
  readonly maxUncommittedBytes: number
  /** Uncommitted entries at a leader. Beyond that, proposals are refused with `Busy`. Default 262,144. */
  readonly maxUncommittedEntries: number
  /**
   * Requests of this node that wait for their commit, forwarded ones included. More are refused with `Busy`. Default
   * 262,144.
   */
  readonly maxRequests: number
  /** Waiting reads. More are refused. Default 65,536. */
  readonly maxReads: number

  /** Committed entries in one output. The driver applies several outputs in a cycle. Default 256. */
  readonly maxApplyEntries: number
  /** Bytes of committed entries in one output. A single larger entry is still returned. Default 1 MiB. */
  readonly maxApplyBytes: number

  /**
   * Entries applied since the last snapshot after which a new one is taken. Default 100,000.
   *
   * Snapshots of a large state are expensive. So after this limit or `snapshotBytes` is reached, the node still waits
   * until the log has a quarter of the state's size, or four times `snapshotBytes` if that is less.
   */
  readonly snapshotEntries: number
  /** Bytes of entries applied since the last snapshot after which a new one is taken. Default 64 MiB. */
  readonly snapshotBytes: number
  /** Entries below the snapshot that are kept for slow followers. Default 20,000. */
  readonly keepEntries: number
  /** Bytes of entries below the snapshot that are kept for slow followers. Default 16 MiB. */
  readonly keepBytes: number
  /** Bytes of one snapshot chunk. Default 256 KiB. */
  readonly snapshotChunkBytes: number

  /** Members: voters of both sets and learners. More are refused with `BadConfiguration`. Default 64. */
  readonly maxMembers: number
  /**
   * Entries that a new voter may still lack. If it lacks more, the change is refused with `NotCaughtUp`. Default 1,000.
   */
  readonly maxCatchUpEntries: number

  /**
   * Client sessions. One more ends the least recently used session. This limit and the next two affect how commands are
   * applied, so they must be the same on all nodes. Default 10,000.
   */
  readonly maxSessions: number
  /**
   * Stored results per session that the client has not confirmed. Further commands get `TooManyOutstanding`. Default
   * 1,024.
   */
  readonly maxSessionResults: number
  /**
   * Bytes of the stored results of all sessions. More end the least recently used sessions. If one session alone needs
   * all of it, it gets `TooManyOutstanding`. Default 64 MiB.
   */
  readonly maxSessionBytes: number
}

export const defaultLimits: Limits = {
  heartbeatTicks: 1,
  electionTicks: 10,
  transferTicks: 10,
  requestTicks: 50,
  diskHangTicks: 20,
  snapshotRetryTicks: 10,
  maxAppendBytes: 256 * 1024,
  maxAppendEntries: 4096,
  windowMessages: 64,
  windowBytes: 4 * 1024 * 1024,
  maxEntryBytes: 128 * 1024,
  maxWriteBytes: 4 * 1024 * 1024,
  maxCommandBytes: 64 * 1024 * 1024,
  maxUncommittedBytes: 64 * 1024 * 1024,
  maxUncommittedEntries: 262_144,
  maxRequests: 262_144,
  maxReads: 65_536,
  maxApplyEntries: 256,
  maxApplyBytes: 1024 * 1024,
  snapshotEntries: 100_000,
  snapshotBytes: 64 * 1024 * 1024,
  keepEntries: 20_000,
  keepBytes: 16 * 1024 * 1024,
  snapshotChunkBytes: 256 * 1024,
  maxMembers: 64,
  maxCatchUpEntries: 1000,
  maxSessions: 10_000,
  maxSessionResults: 1024,
  maxSessionBytes: 64 * 1024 * 1024
}

export interface RaftOptions {
  /** Unique name of this node in its cluster. Never reuse the name of a removed node. */
  readonly id: NodeId
  /**
   * Name of the cluster, the same on all its nodes. The log stores it, and all messages carry it. Messages with another
   * name are ignored.
   */
  readonly cluster?: string
  /**
   * A random integer from 1 to `maxIdentity`, a new one at every start. It becomes the identity of the cluster if this
   * node is its first leader. Without it, only the name tells two clusters apart, and `founding` is `majority`.
   */
  readonly newIdentity?: number
  /**
   * Seed for the election timeouts, an integer in [0, 2^32). Use a new random one at every start; tests use a fixed
   * one. It is the core's only randomness: the same options, restored state and inputs give the same outputs. It also
   * identifies this run of the node, from start to stop, in forwarded requests.
   */
  readonly seed: number
  /**
   * First configuration of a new cluster, the same on all its first nodes. Used only if the disk is empty: it becomes
   * entry 1 of term 1, already committed. Omit it on a node that joins an existing cluster. Such a node waits for a
   * leader and casts no vote until it has caught up.
   */
  readonly bootstrap?: Configuration
  /**
   * How many of the initial members must meet to bootstrap a new cluster. `majority` has a risk: if a majority has lost
   * its disks and reaches no node with data, it bootstraps a new, empty cluster. That can happen as soon as one of
   * these nodes has the option. It has no effect on a node that has the cluster's data. Default `all`.
   */
  readonly founding?: "all" | "majority" | undefined
  /** Overrides the default timeouts and size limits. */
  readonly limits?: Optional<Limits> | undefined
  /**
   * Enables lease reads. The clock rates of any two nodes must differ by a factor of less than 1 + this bound. If
   * omitted there are no leases, and `lease` reads take a heartbeat round. A lease lasts `electionTicks / (1 + bound) -
   * 1` ticks of the leader's clock, counted from when it SENT the messages that a majority acknowledged.
   */
  readonly leaseDriftBound?: number | undefined
  /**
   * As the leader, tells the others of each commit immediately. Otherwise they learn of it with the next message, at
   * the latest with a heartbeat. Costs a message to each follower and its response, unless an append is due. Default
   * false.
   */
  readonly announceCommits?: boolean | undefined
  /**
   * Drops the entries below the snapshot at the start, instead of keeping them for slow followers. These then get the
   * snapshot. Use it if the code may have changed since the entries were applied. Default false.
   */
  readonly dropsOldEntries?: boolean
  /** Highest code version of commands that this node can apply. It reports this to the leader. Default 0. */
  readonly supports?: number | undefined
  /** First value of the clock in ticks. Default 0. */
  readonly now?: number
}
