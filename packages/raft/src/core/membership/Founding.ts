/**
 * Decides when nodes with empty logs may found (bootstrap) a cluster. An empty node can't tell its first start from a
 * lost disk. If a majority of such nodes were enough, they would serve an empty state while the node with the data is
 * unreachable. So the first leader needs the votes of all initial members, and a node with data never gives that vote
 * (`Identity.ts`).
 *
 * The first entry of that leader proposes the cluster's random identity. That entry proves that all initial members
 * have voted, so a node that has it needs only a majority. Nothing else is stored: after a crash before that entry, the
 * election again needs all of them.
 */
import type { VoteResult } from "../election/Quorum.ts"
import type { State } from "../State.ts"
import type { Configuration } from "../Types.ts"

/**
 * True if this node would found a cluster by winning an election. Always false without the option `newIdentity`,
 * because no identity then distinguishes a new cluster from a founded one.
 */
export const wouldFound = (s: State): boolean => {
  const { configuration, index } = s.configurations.inForce
  return s.newIdentity !== undefined && index === 1 && s.log.lastIndex === 1 && configuration.lineage === undefined
}

/** True if this node needs the votes of all initial members to become the leader. */
export const needsAllFounders = (s: State): boolean => s.founding === "all" && wouldFound(s)

/** The result of an election that needs all initial members. */
export const foundingResult = (s: State): VoteResult => {
  const votes = s.configurations.inForce.configuration.voters.map((id) => s.votes.get(id))
  if (votes.includes(false)) return "lost"
  return votes.includes(undefined) ? "pending" : "won"
}

/** A hash of the voters' names (FNV-1a, 32 bits). Addresses don't count, because each node may know different ones. */
export const hashOfVoters = ({ voters }: Configuration): number => {
  let hash = 0x811c9dc5
  for (const char of JSON.stringify(voters)) hash = Math.imul(hash ^ (char.codePointAt(0) ?? 0), 0x01000193)
  return hash >>> 0
}
