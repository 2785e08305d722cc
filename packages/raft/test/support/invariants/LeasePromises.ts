/**
 * Checks what makes the lease of a Raft leader safe. A node that has heard from a leader votes for nobody within an
 * election timeout of its own clock (Raft thesis, 4.2.3, 6.4.1). A lease is valid only while a majority keeps to that.
 * The check uses the real clocks of all nodes, so it finds a lease that is too long even if it does no harm.
 */
import type { Message, NodeId } from "../../../src/core/Types.ts"
import { invariant } from "../sim/invariant.ts"
import { type ObservedNode, quorum } from "./ObservedNode.ts"

type Vote = Extract<Message, { readonly _tag: "Vote" }>

export class LeasePromises {
  private readonly nodes: ReadonlyMap<NodeId, ObservedNode>
  /** Campaigns requested by an old leader. They may ignore the promise to it (thesis 3.10). */
  private readonly transfers = new Set<string>()

  constructor(nodes: ReadonlyMap<NodeId, ObservedNode>) {
    this.nodes = nodes
  }

  recordCampaign({ from, term, transfer }: Vote): void {
    if (transfer) this.transfers.add(`${term} ${from}`)
  }

  /** The node has voted in its term in this cycle. */
  checkVote({ id, mayNotVote, raft }: ObservedNode): void {
    const { term, vote } = raft
    invariant(
      !mayNotVote || this.transfers.has(`${term} ${String(vote)}`),
      "no vote is granted within an election timeout of hearing a leader (thesis 4.2.3)",
      () => `${id} votes for ${String(vote)} in term ${term}`
    )
    invariant(
      raft.termOf(raft.lastIndex) !== undefined,
      "a node that cannot read its last entry's term grants no vote (paper, 5.4.1; Alagappan 2018)",
      () => `${id} votes for ${String(vote)} in term ${term}, its log ends at ${raft.lastIndex}`
    )
  }

  /** The leader has a lease after this cycle. */
  checkLease({ id, raft }: ObservedNode): void {
    invariant(
      raft.termOf(raft.commit) === raft.term,
      "a leader has no lease before an entry of its term is committed (thesis 6.4)",
      () => `${id}, leader of term ${raft.term}, has committed up to ${raft.commit}`
    )
    const mayNotVote = (other: NodeId): boolean => other === id || (this.nodes.get(other)?.mayNotVote ?? true)
    const { configuration } = raft.configuration
    invariant(
      quorum(configuration, mayNotVote),
      "during a lease, a majority of every set of voters may not vote (thesis 6.4.1, 4.3)",
      () =>
        `${id} holds a lease in term ${raft.term}; bound are ${configuration.voters.filter(mayNotVote)} of ` +
        `${configuration.voters}, ${configuration.outgoing.filter(mayNotVote)} of ${configuration.outgoing}`
    )
  }
}
