/** Says in words what is wrong with a Raft node, for the health check and for `weft status`. */
import type { NodeStatus } from "@weft/raft/RaftNode"

export const problemsOf = (status: NodeStatus): ReadonlyArray<string> => {
  const { connected, id } = status
  const members = Object.keys(status.configuration.configuration.addresses)
  const isRemoved = !members.includes(id)
  const missing = members.filter((each) => each !== id && !connected.includes(each))
  return [
    ...(isRemoved ? [`Node "${id}" was removed from the cluster. Stop its server`] : []),
    ...(status.hasQuorum || isRemoved ? [] : [`Node "${id}" has no known leader`]),
    ...status.problems,
    ...missing.map((each) => `Node "${id}" can't reach node "${each}"`),
    ...(status.corrupted.length > 0
      ? [`The log of node "${id}" is corrupted. It is being repaired from the others`]
      : []),
    ...(status.diskHung || status.failed ? [`The disk of node "${id}" is failing`] : [])
  ]
}
