/** Reads the state of a store and its cluster for the web page. */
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
import { format } from "@weft/domain/core/keys/KeyDecode"
import { contendedOn, InspectCollections, monotonicMillis, storeNow } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import type * as RaftNode from "@weft/raft/RaftNode"
import type { Cluster, Load, Member, Overview } from "../protocol/AdminRpcs.ts"
import { problemsOf } from "../monitoring/problems.ts"
import { keyInWords } from "./keyNames.ts"

/** Slow transactions that are shown. */
const maxContended = 10

/** Keys of the heat map. */
const maxKeys = 12

/** Seconds of which a server remembers the state, for pages that are opened later. */
const maxPast = 300

/** Reads the state each second, until the scope ends. */
export const sampleEachSecond = Effect.fnUntraced(function* (overview: Effect.Effect<Overview, StoreError>) {
  const samples = yield* PubSub.sliding<Result.Result<Overview, StoreError>>(16)
  const past: Array<Overview> = []
  const sample = Effect.flatMap(Effect.result(overview), (result) => {
    if (Result.isSuccess(result)) {
      // Only the plots need the past.
      if (past.length > 0) past.push({ ...past.pop()!, contended: [] })
      if (past.push(result.success) > maxPast) past.shift()
    }
    return PubSub.publish(samples, result)
  })
  yield* Effect.forkScoped(Effect.repeat(sample, Schedule.spaced("1 second")))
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

/** Sums the conflicts of keys that have the same name. */
const byName = (counts: Load["conflictKeys"], nameOf: (key: string) => string): Load["conflictKeys"] =>
  [...Map.groupBy(counts, ({ key }) => nameOf(key))]
    .map(([key, same]) => ({ key, count: same.reduce((sum, { count }) => sum + count, 0) }))
    .sort((a, b) => b.count - a.count)
    .slice(0, maxKeys)

/** The end of a range has fewer parts than its beginning, and adds nothing to it. */
const withoutRangeEnds = (keys: ReadonlyArray<string>) => keys.filter((key, i) => i === 0 || !key.startsWith("0x"))

/** Makes an effect that reads the present state. `load` has what the server has measured. */
export const overviewOf = (load: Effect.Effect<Load>) =>
  Effect.gen(function* () {
    const backend = yield* Backend
    const contended = contendedOn(backend.capabilities)
    const replica = yield* Effect.serviceOption(Replica)
    const startMillis = monotonicMillis(yield* Clock.Clock)
    const { durability, name, reach } = backend.capabilities
    const readKinds = Effect.provideService(InspectCollections.kinds, Store, yield* Store)
    const cachedKinds = yield* Effect.cachedWithTTL(
      Effect.orElseSucceed(readKinds, () => new Map<string, string>()),
      "5 seconds"
    )
    let commits = 0
    let last: Version.Version | undefined
    return Effect.gen(function* () {
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      // Only within an epoch do versions count commits.
      if (last !== undefined && Version.epochOf(last) === Version.epochOf(version))
        commits += Math.max(0, version - last)
      last = version
      const atMillis = yield* storeNow(backend)
      const measured = yield* load
      const kinds = measured.conflictKeys.length + contended.latest.length === 0 ? new Map() : yield* cachedKinds
      const nameOf = (key: string) => keyInWords(key, kinds)
      const overview: Overview = {
        atMillis,
        upMillis: Math.round(monotonicMillis(yield* Clock.Clock) - startMillis),
        store: { name, durability, reach },
        epoch: Version.epochOf(version),
        commits,
        memoryBytes: process.memoryUsage().rss,
        load: { ...measured, conflictKeys: byName(measured.conflictKeys, nameOf) },
        contended: contended.latest
          .toSorted((a, b) => b.millis - a.millis)
          .slice(0, maxContended)
          .map((each) => ({ ...each, keys: [...new Set(withoutRangeEnds(each.keys.map(format)).map(nameOf))] })),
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
