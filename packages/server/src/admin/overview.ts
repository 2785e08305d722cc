/** Reads the state of a store and its cluster for the web page. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { Replica } from "@weft/backends/Replica"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { format } from "@weft/domain/core/keys/KeyDecode"
import { contendedOn } from "@weft/domain/internal"
import type * as RaftNode from "@weft/raft/RaftNode"
import type { Cluster, Load, Member, Overview } from "../protocol/AdminRpcs.ts"
import { problemsOf } from "../monitoring/problems.ts"

/** Slow transactions that are shown. */
const maxContended = 10

/** Makes an effect that reads the present state. `load` has what the server has measured. */
export const overviewOf = (load: Effect.Effect<Load>) =>
  Effect.gen(function* () {
    const backend = yield* Backend
    const contended = contendedOn(backend.capabilities)
    const replica = yield* Effect.serviceOption(Replica)
    const startMillis = yield* Clock.currentTimeMillis
    const { durability, name, reach } = backend.capabilities
    let commits = 0
    let last: Version.Version | undefined
    return Effect.gen(function* () {
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      // Only within an epoch do versions count commits.
      if (last !== undefined && Version.epochOf(last) === Version.epochOf(version))
        commits += Math.max(0, version - last)
      last = version
      const atMillis = yield* Clock.currentTimeMillis
      const overview: Overview = {
        atMillis,
        upMillis: atMillis - startMillis,
        store: { name, durability, reach },
        epoch: Version.epochOf(version),
        commits,
        memoryBytes: process.memoryUsage().rss,
        load: yield* load,
        contended: contended.latest
          .toSorted((a, b) => b.millis - a.millis)
          .slice(0, maxContended)
          .map((each) => ({ ...each, keys: each.keys.map(format) })),
        ...(Option.isSome(replica) ? { cluster: clusterOf(yield* replica.value.node.status) } : {})
      }
      return overview
    })
  })

/** What a node knows of its cluster. */
export const clusterOf = (status: RaftNode.NodeStatus): Cluster => {
  const { addresses, cluster, learners } = status.configuration.configuration
  const peers = new Map(status.peers.map((peer) => [peer.id, peer.match]))
  const roleOf = (id: string): Member["role"] => {
    if (id === status.leader) return "leader"
    if (learners.includes(id)) return "learner"
    return id === status.id && status.role.endsWith("andidate") ? "candidate" : "follower"
  }
  return {
    ...(cluster !== undefined && { name: cluster }),
    ...(status.identity !== undefined && { identity: status.identity }),
    problems: problemsOf(status),
    term: status.term,
    hasLeader: status.hasQuorum,
    commitIndex: status.commit,
    appliedIndex: status.applied,
    members: Object.entries(addresses).map(([id, address]) => {
      const matchIndex = id === status.id ? status.lastIndex : peers.get(id)
      return {
        id,
        address,
        role: roleOf(id),
        isSelf: id === status.id,
        isConnected: id === status.id || status.connected.includes(id),
        ...(matchIndex === undefined ? {} : { matchIndex })
      }
    })
  }
}
