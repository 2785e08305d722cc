/** What the checks of Raft's guarantees need to know about a node, and how they count majorities. */
import type { Raft } from "../../../src/core/Raft.ts"
import type { Configuration, HardState, Index, NodeId, Term } from "../../../src/core/Types.ts"

export interface ObservedNode {
  readonly id: NodeId
  readonly raft: Raft
  /** False if the process does not run. Then `raft` must not be used. */
  readonly running: boolean
  /** The node may grant no votes: by its clock it heard a leader within an election timeout, or it leads or is down. */
  readonly mayNotVote: boolean
  /** The entries that its disk has reported as durable. */
  readonly durable: {
    readonly hardState: HardState
    holds(index: Index, term: Term): boolean
    /** Term of an entry that the disk had and can no longer read, if known. */
    lost(index: Index): Term | undefined
  }
  /** The process runs on an old copy of its disk, so it is expected to have forgotten promises. */
  readonly rolledBack: boolean
  /** The node may found a cluster only with all first members. */
  readonly foundsWithAll?: boolean
}

/** True for more than half of the members. */
export const majority = (members: ReadonlyArray<NodeId>, has: (id: NodeId) => boolean): boolean => {
  let count = 0
  for (const id of members) if (has(id)) count++
  return count * 2 > members.length
}

/** True for a majority of the voters and, while the configuration is joint, of the outgoing ones (thesis 4.3). */
export const quorum = ({ outgoing, voters }: Configuration, has: (id: NodeId) => boolean): boolean =>
  majority(voters, has) && (outgoing.length === 0 || majority(outgoing, has))
