/**
 * Checks that Raft nodes keep the log entries that they have acknowledged to a leader, even after crashes. Only another
 * leader's entries may replace them, unless the node reports that its log is lost. Keeps the highest index that each node has acknowledged.
 */
import type { Index, Install, Message, NodeId, Term } from "../../../src/core/Types.ts"
import { invariant } from "../sim/invariant.ts"
import type { ObservedNode } from "./ObservedNode.ts"

type AppendReply = Extract<Message, { readonly _tag: "AppendReply" }>

export class AcknowledgedEntries {
  private readonly nodes: ReadonlyMap<NodeId, ObservedNode>
  private readonly highest = new Map<NodeId, { index: Index; term: Term }>()

  constructor(nodes: ReadonlyMap<NodeId, ObservedNode>) {
    this.nodes = nodes
  }

  /** Records an acknowledgement that is being sent, and checks that the entry is that of the leader. */
  recordReply({ id, raft }: ObservedNode, { index, term, to }: AppendReply): void {
    const before = this.highest.get(id)
    if (before === undefined) this.highest.set(id, { index, term })
    else {
      before.index = Math.max(before.index, index)
      before.term = term
    }
    const leader = this.nodes.get(to)
    if (leader === undefined || !leader.running || leader.raft.role !== "leader") return
    if (leader.raft.term !== term || raft.term !== term) return
    const [ownTerm, leaderTerm] = [raft.termOf(index), leader.raft.termOf(index)]
    invariant(
      index <= leader.raft.lastIndex && (ownTerm === undefined || leaderTerm === undefined || ownTerm === leaderTerm),
      "an acknowledged entry equals that of the leader (paper, 5.3)",
      () =>
        `${id} acknowledges ${index} of term ${String(ownTerm)} to ${to}, which has term ${String(leaderTerm)} there`
    )
  }

  /** The log was truncated at `from`. Entries of a later leader replace it. */
  recordTruncation({ id }: ObservedNode, from: Index): void {
    const known = this.highest.get(id)
    if (known !== undefined) known.index = Math.min(known.index, from - 1)
  }

  /** A snapshot replaces the log. It need not contain what the node has acknowledged to an earlier leader. */
  recordInstall({ id, raft }: ObservedNode, { keepLog }: Install): void {
    const known = this.highest.get(id)
    if (!keepLog && known !== undefined && known.term < raft.term) this.highest.delete(id)
  }

  /** Call it after each step of a node, and when the node starts. */
  check({ id, raft, rolledBack }: ObservedNode): void {
    const known = this.highest.get(id)
    if (known === undefined) return
    // The node has an old copy of its disk, without entries that it had acknowledged. Or it recovers: then it has
    // reported the loss and casts no votes.
    if (rolledBack || raft.recoverTo > 0) return void this.highest.delete(id)
    invariant(
      raft.lastIndex >= known.index,
      "what a node has acknowledged stays in its log (paper, figure 2)",
      () => `${id} has acknowledged ${known.index} in term ${known.term}, its log ends at ${raft.lastIndex}`
    )
  }
}
