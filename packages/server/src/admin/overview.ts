/**
 * Samples the state of a store each second for the dashboard: its commits, the server's load and memory, and the Raft
 * cluster if there is one. It keeps the last 5 minutes.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as PubSub from "effect/PubSub"
import * as Result from "effect/Result"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { Replica } from "@weft/backends/internal"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { monotonicMillis, storeNow } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type * as RaftNode from "@weft/raft/RaftNode"
import { untraced } from "@weft/domain/internal/client"
import { problemsOf } from "../monitoring/problems.ts"
import type { Cluster, Load, Member, Overview } from "../protocol/operators/AdminRpcs.ts"

/** The number of samples (one per second) that a server keeps, for dashboards that are opened later. */
const maxSamples = 300

/** Reads the state each second, until the scope ends. */
export const sampleEachSecond = Effect.fnUntraced(function* (overview: Effect.Effect<Overview, StoreError>) {
  const samples = yield* PubSub.sliding<Result.Result<Overview, StoreError>>(16)
  const past: Array<Overview> = []
  const sample = Effect.flatMap(Effect.result(overview), (result) => {
    if (Result.isSuccess(result) && past.push(result.success) > maxSamples) past.shift()
    return PubSub.publish(samples, result)
  })
  yield* Effect.forkScoped(untraced(Effect.repeat(sample, Schedule.spaced("1 second"))))
  return {
    after: (millis: number) => past.filter(({ atMillis }) => atMillis > millis),
    /** Begins with the last `count` states. */
    follow: (count: number) =>
      Stream.concat(
        Stream.fromIterable(count > 0 ? past.slice(-count) : []),
        Stream.mapEffect(Stream.fromPubSub(samples), Effect.fromResult)
      )
  }
})

/** Makes an effect that reads the present state. `load` has what the server has measured. */
export const overviewOf = (load: Effect.Effect<Load>) =>
  Effect.gen(function* () {
    const backend = yield* Backend
    const replica = yield* Effect.serviceOption(Replica)
    const startMillis = monotonicMillis(yield* Clock.Clock)
    const { durability, name, reach } = backend.capabilities
    let commits = 0
    let last: Version.Version | undefined
    return Effect.gen(function* () {
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      // The difference of two versions is the number of commits between them, but only within one epoch.
      if (last !== undefined && Version.epochOf(last) === Version.epochOf(version))
        commits += Math.max(0, version - last)
      last = version
      const atMillis = yield* storeNow(backend)
      const overview: Overview = {
        atMillis,
        upMillis: Math.round(monotonicMillis(yield* Clock.Clock) - startMillis),
        store: { name, durability, reach },
        epoch: Version.epochOf(version),
        commits,
        memoryBytes: process.memoryUsage().rss,
        load: yield* load,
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
