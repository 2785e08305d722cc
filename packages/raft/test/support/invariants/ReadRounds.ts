/**
 * Checks that a leader answers a read only after a majority has confirmed that it still leads. The confirmation is a round
 * of heartbeats that began after the read was requested. During a change of members, both sets of voters must confirm
 * (Raft thesis, sections 6.4 and 4.3). The check counts the messages itself, and does not trust the leader's count.
 */
import type { Index, Message, NodeId, Term } from "../../../src/core/Types.ts"
import { invariant } from "../sim/invariant.ts"
import { type ObservedNode, quorum } from "./ObservedNode.ts"

type Heartbeat = Extract<Message, { readonly _tag: "Heartbeat" }>
type HeartbeatReply = Extract<Message, { readonly _tag: "HeartbeatReply" }>

interface Round {
  term: Term
  round: number
}

/** The state of the leader when a read was requested. */
export interface PendingRead {
  readonly term: Term
  readonly round: number
  readonly configurationIndex: Index
}

export class ReadRounds {
  private readonly lastRounds = new Map<NodeId, Round>()
  /** By leader and follower: the highest round answered. */
  private readonly ackedRounds = new Map<NodeId, Map<NodeId, Round>>()

  recordHeartbeat({ from, round, term }: Heartbeat): void {
    const last = this.lastRounds.get(from)
    if (last === undefined) this.lastRounds.set(from, { term, round })
    else if (term > last.term || (term === last.term && round > last.round)) {
      last.term = term
      last.round = round
    }
  }

  recordReply({ from, round, term, to }: HeartbeatReply): void {
    if (round === 0) return
    let followers = this.ackedRounds.get(to)
    if (followers === undefined) this.ackedRounds.set(to, (followers = new Map()))
    const last = followers.get(from)
    if (last === undefined) followers.set(from, { term, round })
    else if (term > last.term || (term === last.term && round > last.round)) {
      last.term = term
      last.round = round
    }
  }

  /** Returns `undefined` for a node that does not lead, because it will ask its leader. */
  beginRead({ id, raft }: ObservedNode): PendingRead | undefined {
    if (raft.role !== "leader") return undefined
    const lastRound = this.lastRounds.get(id)
    const round = lastRound !== undefined && lastRound.term === raft.term ? lastRound.round : 0
    return { term: raft.term, round, configurationIndex: raft.configuration.index }
  }

  /**
   * The read was answered. Not checked if the term or the configuration changed in between, because another majority
   * may then have proven it. The linearizability of the histories covers those reads.
   */
  checkRead({ id, raft }: ObservedNode, asked: PendingRead | undefined): void {
    if (asked === undefined || raft.role !== "leader" || raft.term !== asked.term) return
    const { configuration, index } = raft.configuration
    if (index !== asked.configurationIndex) return
    const followers = this.ackedRounds.get(id)
    const has = (other: NodeId): boolean => {
      const acked = followers?.get(other)
      return other === id || (acked !== undefined && acked.term === asked.term && acked.round > asked.round)
    }
    invariant(
      quorum(configuration, has),
      "a read is proven by a round that began after it, answered by a majority of each set of voters (thesis 6.4, 4.3)",
      () => `${id} answers a read that was asked after round ${asked.round} of term ${asked.term}`
    )
  }
}
