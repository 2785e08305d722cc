/**
 * Checks the rules for configurations, which list the members of a Raft cluster. The last one in the log is in force.
 * Consecutive ones share a majority, and at most one is uncommitted. A leader starts none before an entry of its term
 * is committed (Raft thesis, 4.1, 4.3; Ongaro, raft-dev 2015).
 */
import type { Configuration, Index, NodeId } from "../../../src/core/Types.ts"
import { invariant } from "../sim/invariant.ts"
import type { ObservedNode } from "./ObservedNode.ts"

const voterSets = ({ outgoing, voters }: Configuration): ReadonlyArray<string> => {
  const names = (ids: ReadonlyArray<NodeId>): string => [...ids].sort().join()
  return outgoing.length === 0 ? [names(voters)] : [names(voters), names(outgoing)]
}

export class ConfigurationRules {
  /** A new configuration is in force. `highestCommit`: the highest commit index of all nodes. */
  checkChange({ id, raft }: ObservedNode, highestCommit: Index): void {
    const { configurations, corrupted } = raft.snapshot()
    const commit = Math.max(highestCommit, raft.commit)
    const open = configurations.filter(({ index }) => index > commit)
    invariant(
      open.length <= 1,
      "a log holds at most one uncommitted configuration (thesis 4.1)",
      () => `${id} has ${open.map(({ index }) => index)} above ${commit}`
    )
    const [before, last] = configurations.slice(-2)
    // A hole in the log may hide a configuration between the two.
    if (before === undefined || last === undefined || before.index === 0 || corrupted.length > 0) return
    const known = voterSets(before.configuration)
    invariant(
      voterSets(last.configuration).some((voterSet) => known.includes(voterSet)),
      "two configurations that follow each other decide by a common set of voters (thesis 4.1, 4.3)",
      () => `${id} has ${known.join(" & ")} at ${before.index}, then ${voterSets(last.configuration).join(" & ")}`
    )
    invariant(
      raft.role !== "leader" || raft.termOf(last.index) !== raft.term || raft.termOf(raft.commit) === raft.term,
      "a leader changes no configuration before it has committed an entry of its term (Ongaro, raft-dev 2015)",
      () => `${id}, leader of term ${raft.term}, has committed up to ${raft.commit}`
    )
  }

  /** Call it after every cycle. */
  checkInForce({ id, raft }: ObservedNode): void {
    const { index } = raft.configuration
    const entry = raft.entry(index)
    invariant(
      index <= raft.lastIndex && (entry === undefined || entry.kind === "configuration"),
      "the configuration in force is one of the log: what is cut off is undone (thesis 4.1)",
      () => `${id} follows the one at ${index}, its log ends at ${raft.lastIndex}, with entry ${entry?.kind}`
    )
  }
}
