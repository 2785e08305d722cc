/** Tells the operator why a Raft node has not founded its cluster yet, and what to do. `Founding.ts` has the rule. Pure. */
import type { Profile } from "./AdminRequest.ts"

const moveLogsAdvice = "move away the logs of the nodes that report this, because a log keeps its first list"

/**
 * Returns the message, or `undefined` if nothing is wrong. `others`: the nodes that have responded recently.
 * `needsAll`: founding needs all initial members, not just a majority.
 */
export const foundingProblem = (
  self: Profile,
  others: ReadonlyArray<Profile>,
  needsAll: boolean
): string | undefined => {
  const members = others.filter(({ id }) => self.voters.includes(id))
  const isFounded = [self, ...members].some(({ hasLeader, lineage }) => hasLeader || lineage !== undefined)
  if (isFounded || self.abstains) return undefined
  const differing = members.find(({ abstains, voters }) => !abstains && voters.join() !== self.voters.join())
  if (differing !== undefined) {
    return (
      `it cannot bootstrap a cluster, because its initial members are ${self.voters.join(", ")}, but those of node ` +
      `"${differing.id}" are ${differing.voters.join(", ")}. Give all nodes the same \`members\`, and ${moveLogsAdvice}`
    )
  }
  const awaited = self.voters.flatMap((id) => {
    const member = members.find((one) => one.id === id)
    if (id === self.id || member?.abstains === false) return []
    const why = member === undefined ? "is not responding" : "casts no vote: it has `join`, or has lost a log"
    return `node "${id}" at ${self.addresses[id]} (${why})`
  })
  if (!needsAll || awaited.length === 0) return undefined
  return (
    `its log is empty, and it needs all initial members to bootstrap a cluster. It is waiting for ${awaited.join(" and ")}. ` +
    "Start each with the same `members`, and check addresses and passwords. If the cluster ran before, a missing node " +
    "may have its data. Only if it is new, set `founding` to `majority` to start without that node"
  )
}
