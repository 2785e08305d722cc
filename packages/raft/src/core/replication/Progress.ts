/**
 * What the leader knows about one other node: how much of the log it has, and what is on its way to it. (After etcd's
 * tracker; Raft thesis, 10.2.1.)
 *
 * - `probe`: the leader does not know up to where the logs agree. One append is in flight at a time.
 * - `replicate`: the logs agree up to `match`. Appends are sent without waiting for responses, within the *window*: the
 *   limit of appends and bytes in flight.
 * - `snapshot`: the peer needs entries that the leader has dropped. It gets chunks of a snapshot and no appends.
 *
 * Invariant: match < next.
 */
import { Fifo } from "../Fifo.ts"
import { invariant } from "../invariant.ts"
import type { Index, NodeId, SnapshotMeta } from "../Types.ts"

/** A snapshot that is being sent. Invariant: acknowledgedOffset <= sentOffset <= requestedOffset. */
export interface SnapshotTransfer {
  readonly meta: SnapshotMeta
  /** The peer has everything before this. */
  acknowledgedOffset: number
  /** The next chunk to send begins here. */
  sentOffset: number
  /** The next chunk to request from the driver begins here. */
  requestedOffset: number
  /** Chunks that the driver is reading. */
  chunksBeingRead: number
  /** The time of the last progress, in ticks. */
  progressAt: number
  /** Retries since the last progress. Each waits twice as long, because the link may only be slow. */
  retries: number
  /**
   * The time at which the leader last resent chunks because the peer reported a loss. The peer's responses to chunks
   * that were sent before that time report the same loss, and are ignored.
   */
  retriedAt: number
}

export class Progress {
  readonly id: NodeId
  state: "probe" | "replicate" | "snapshot" = "probe"
  match: Index = 0
  next: Index
  /** A probe is in flight. The next one is sent after the response to a heartbeat. */
  isProbing = false
  /** Leader's clock when it last heard from the peer. A new peer has one election timeout to respond. */
  heardAt: number
  /** Leader's clock when it sent the latest message that this peer has acknowledged. */
  ackedSentAt = -Infinity
  /** Highest read round acknowledged. */
  round = 0
  /** Highest code version that the peer can apply; -1: not known yet. */
  supports = -1
  /** The peer casts no votes yet; undefined: not known yet. */
  recovering: boolean | undefined = undefined
  /** Clock when the last append was sent, in ticks. */
  appendedAt = -Infinity
  /** Commit index last sent to the peer, and the one that a client at the peer waits for. */
  commitSent: Index = 0
  commitWanted: Index = 0
  transfer: SnapshotTransfer | undefined = undefined
  /** Lowest index of a snapshot that helps this peer, because its own snapshot is corrupted; 0: any. */
  minSnapshotIndex: Index = 0
  /** Removed from the configuration. The leader keeps sending until the peer knows, or until `leavingUntil`. */
  isLeaving = false
  leavingUntil = Infinity
  /** Window: last index and bytes of each append in flight. */
  private readonly inflight = new Fifo<Index>()
  private readonly sizes = new Fifo<number>()
  inflightBytes = 0

  constructor(id: NodeId, next: Index, now: number) {
    this.id = id
    this.next = next
    this.heardAt = now
  }

  get inflightMessages(): number {
    return this.inflight.length
  }

  /** Records an append up to `last` that was sent in state `replicate`. */
  recordAppend(last: Index, bytes: number): void {
    this.inflight.push(last)
    this.sizes.push(bytes)
    this.inflightBytes += bytes
    this.next = last + 1
  }

  /** The peer has everything up to `index`. Frees the window. Returns true if `match` has advanced. */
  acknowledge(index: Index): boolean {
    const { inflight, sizes } = this
    for (let last = inflight.first; last !== undefined && last <= index; last = inflight.first) {
      this.inflightBytes -= sizes.first as number
      inflight.drop()
      sizes.drop()
    }
    if (index <= this.match) return false
    this.match = index
    if (this.next <= index) this.next = index + 1
    return true
  }

  becomeProbe(next: Index): void {
    this.clearWindow()
    this.state = "probe"
    this.next = Math.max(next, this.match + 1)
    this.isProbing = false
    this.transfer = undefined
  }

  becomeReplicate(): void {
    this.clearWindow()
    this.state = "replicate"
    this.next = this.match + 1
    this.isProbing = false
    this.transfer = undefined
  }

  becomeSnapshot(meta: SnapshotMeta, now: number): void {
    this.clearWindow()
    this.state = "snapshot"
    this.isProbing = false
    this.transfer = {
      meta,
      acknowledgedOffset: 0,
      sentOffset: 0,
      requestedOffset: 0,
      chunksBeingRead: 0,
      progressAt: now,
      retries: 0,
      retriedAt: -Infinity
    }
  }

  /**
   * Called when the peer reports that it has lost entries after `match`, which it had acknowledged. It has received
   * them again up to `filled`, but only in memory. The leader continues after `filled`, or after the end of its own log
   * if that is shorter. `late` says that the report responds to a message that was sent before the current probe.
   */
  handleLoss(match: Index, filled: Index, lastIndex: Index, late: boolean): void {
    this.match = Math.min(this.match, match)
    const next = Math.min(filled, lastIndex) + 1
    if (this.state === "probe" && this.isProbing && (late || this.next === next)) return
    // If a snapshot is being sent, let it continue. Every response to a heartbeat reports the same corruption again,
    // and would otherwise restart the transfer.
    if (this.state === "snapshot") return
    this.becomeProbe(next)
  }

  checkInvariant(): void {
    invariant(this.match < this.next, "match < next", () => `${this.id}: ${this.match} >= ${this.next}`)
  }

  private clearWindow(): void {
    this.inflight.clear()
    this.sizes.clear()
    this.inflightBytes = 0
  }
}
