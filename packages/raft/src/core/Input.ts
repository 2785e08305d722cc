/**
 * The inputs of the Raft protocol core: everything that can happen to a node, as data. In each cycle, the driver passes
 * on what has arrived since the last one. It must provide:
 * - `Clock` or `Tick` at the start of every cycle. Read the monotonic clock AFTER taking the cycle's messages from the
 *   sockets. Leases depend on it: after a pause, a node must not date an old heartbeat back to before the pause.
 * - `Persisted` for every `PersistWork`, in order.
 * - a response to every snapshot request in an output.
 *
 * Each request (`requestId`) gets exactly one `Reply` or `ReadReady`, unless the node stops first.
 */
import type { Message, Proposal } from "./Message.ts"
import type { Configuration, Index, NodeId } from "./Entry.ts"

/**
 * Appends at the leader; a follower forwards to it. The reply is `Committed`, `Superseded`, `Refused` or `Unknown`.
 * With `atAppend`, it is `Appended` as soon as the leader has it in its log.
 */
export interface Propose {
  readonly _tag: "Propose"
  /** Number of the request, chosen by the driver, unique until the node stops. */
  readonly requestId: number
  readonly proposal: Proposal
  readonly atAppend?: boolean
}

/**
 * A linearizable read. The reply is `ReadReady` once the entries returned in `committed` are recent enough.
 * - `readIndex`: one heartbeat round serves all reads of a cycle (thesis 6.4).
 * - `lease`: needs no round while the leader has a lease (6.4.1). Otherwise, and at a follower, the same as
 *   `readIndex`.
 */
export interface Read {
  readonly _tag: "Read"
  readonly requestId: number
  readonly mode: "readIndex" | "lease"
}

/**
 * Transfers leadership to `to` or to the most up-to-date voter. The reply comes when the new leader is known or time is
 * up.
 */
export interface Transfer {
  readonly _tag: "Transfer"
  readonly requestId: number
  readonly to: NodeId | undefined
}

/**
 * Changes the members to exactly these sets, by joint consensus. Leader only. The reply is `Committed` once the new
 * configuration alone is in force and committed.
 */
export interface ChangeMembership {
  readonly _tag: "ChangeMembership"
  readonly requestId: number
  readonly voters: ReadonlyArray<NodeId>
  readonly learners: ReadonlyArray<NodeId>
  readonly addresses: Configuration["addresses"]
  /** Skips the limit on missing entries and `NoQuorum`. The cluster may stop until the new voters have caught up. */
  readonly force: boolean
}

/** The storage has taken or refused a chunk of `Output.chunks`, up to byte `end` of its snapshot. */
export interface ChunkStored {
  readonly _tag: "ChunkStored"
  readonly index: Index
  readonly end: number
}

/** Responds to `Output.chunkReads`. `data` undefined: the snapshot no longer exists; the newest is sent instead. */
export interface ChunkRead {
  readonly _tag: "ChunkRead"
  readonly to: NodeId
  readonly index: Index
  readonly offset: number
  readonly data: Uint8Array | undefined
}

export type Input =
  | Propose
  | Read
  | Transfer
  | ChangeMembership
  | ChunkStored
  | ChunkRead
  /** Sets the clock without running timers. `now`: monotonic time in ticks, may be a fraction, never decreases. */
  | {
      readonly _tag: "Clock"
      readonly now: number
      /** See `ClockPort.suspendedTicks`. */
      readonly suspended?: number | undefined
    }
  /** Sets the clock and runs the timers: elections, heartbeats, quorum check, timeouts. Send one about once per tick. */
  | { readonly _tag: "Tick"; readonly now: number }
  | { readonly _tag: "Receive"; readonly message: Message }
  /** Starts a campaign with pre-vote (for operators and tests). With leases, ignored while a leader is heard. */
  | { readonly _tag: "Campaign" }
  /**
   * Tells a node that its cluster exists already. If the node has no data, it then casts no vote until a leader has
   * sent it the log.
   */
  | { readonly _tag: "Abstain" }
  /** Everything up to and including `PersistWork` number `write` is durable. */
  | { readonly _tag: "Persisted"; readonly write: number }
  /** The snapshot requested by `Output.snapshotWanted` is durable. `index`: the last entry that it contains. */
  | { readonly _tag: "SnapshotMade"; readonly index: Index; readonly bytes: number }
  /** The requested snapshot could not be made. The core asks again later. */
  | { readonly _tag: "SnapshotFailed" }
  /** `Output.install` is complete: the snapshot is durable, and the state machine is restored from it. */
  | { readonly _tag: "SnapshotInstalled"; readonly index: Index }
  /** `Output.install` was refused because the bytes are incomplete or corrupted. The transfer starts again. */
  | { readonly _tag: "InstallFailed"; readonly index: Index }
  /** Makes a snapshot and compacts the log now (an operator's command, or compaction by time in the driver). */
  | { readonly _tag: "Compact" }
  /** A running node found unreadable entries (by scrubbing, or in a failed read). */
  | { readonly _tag: "CorruptionFound"; readonly from: Index; readonly to: Index }
  /**
   * A write or sync failed. This is final: the node responds to no more messages. A second sync could succeed although
   * the operating system has dropped the data.
   */
  | { readonly _tag: "DiskFailed"; readonly reason: string }
  /** The transport lost its connection to a peer. Messages in flight may be lost. Only a hint. */
  | { readonly _tag: "Unreachable"; readonly peer: NodeId }
  /**
   * The transport had no capacity for a message and did not send it. The leader sends that peer no more entries until it
   * has heard from it, and a forwarded request is refused immediately.
   */
  | { readonly _tag: "Dropped"; readonly message: Message }
