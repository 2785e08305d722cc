/**
 * The ways in which a simulated process reaches a store:
 *
 * - `memory`: synchronously, as with `Store.layerMemory`.
 * - `file`: it reads synchronously, and its commits take time.
 * - `cached`: over a network with faults, with a read cache, batches and turns, as with Redis.
 * - `uncached`: over the same network without these, as a store of a user's own may be.
 */
import { Context, Effect, Layer, Stream } from "effect"
import { Backend, type CommitRequest, type Reply } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { isSystemKey } from "../../../packages/domain/src/core/SystemKeys.ts"
import { farConnections, turnsOf } from "../../../packages/domain/test/stm/verify/support/farStore.ts"
import type { Faults } from "../../../packages/domain/testing/FaultyBackend.ts"
import { withStoreClock } from "../../../packages/domain/testing/internal/withStoreClock.ts"
import type { Prng } from "../../../packages/domain/testing/Prng.ts"
import type { History } from "../check/History.ts"
import type { Work } from "../kinds/Kind.ts"
import { hasEvent, type Link, type Plan } from "../plan/Plan.ts"
import { withGroupCommit } from "./withGroupCommit.ts"

/** Notes if a request has read a pending write, and another process has committed since the request's snapshot. */
const noteForeignCommits = (history: History, link: Link, { base, id, ranges, reads }: CommitRequest, reply: Reply) => {
  if (id === undefined || reply._tag === "Refused" || reads.every(({ after }) => after === undefined)) return
  const keys = history.commits
    .filter(({ record }) => record.version > base && record.version <= reply.version && record.id.client !== id.client)
    .flatMap(({ record }) => record.changes.map(({ key }) => key))
    .filter((key) => !isSystemKey(key))
  const isRead = (key: string) =>
    reads.some((read) => read.key === key) || ranges.some(({ end, start }) => start <= key && key < end)
  if (keys.length > 0)
    history.situations.add(`a speculation meets a commit of ${keys.some(isRead) ? "shared" : "other"} keys: ${link}`)
}

/** Makes a store whose commits go into the history. */
export const simulatedStore = Effect.fnUntraced(function* (plan: Plan, history: History, faults: Faults, prng: Prng) {
  const memory = MemoryBackend.make({
    limits: Object.fromEntries(plan.limits.filter(([name]) => name !== "maxSnapshotBytes"))
  })
  const sync = memory.sync!
  let isCopy = false
  sync.watch((record) => {
    history.commits.push({ record, millis: history.millis(), isCopy })
    history.lulls.noteActivity()
  })
  // Only a store on a disk can move.
  const store = Backend.of({
    ...memory,
    capabilities: { ...memory.capabilities, durability: "disk", reach: "host", isEphemeral: false }
  })
  const open = farConnections(
    plan.hasGroupCommit ? withGroupCommit(store) : store,
    Effect.succeed(yield* turnsOf(store))
  )

  const millis = () =>
    plan.jitterMillis === 0 ? 1 : prng.chance(0.15) ? plan.jitterMillis * prng.unit() : 0.5 + prng.unit()
  const lag = <A>(changes: A) => Effect.as(Effect.sleep(plan.streamLagMillis * prng.unit()), changes)

  const connect = Effect.fnUntraced(function* (link: Link) {
    if (link === "memory" && !hasEvent(plan, "move")) return store
    const { backend: prompt } = yield* open({ hasCache: link === "cached", millis })
    const far = Backend.of({
      ...prompt,
      changes: (request) => Stream.mapArrayEffect(prompt.changes(request), lag),
      commit: (requests) =>
        Effect.tap(prompt.commit(requests), (replies) =>
          Effect.sync(() => requests.forEach((request, i) => noteForeignCommits(history, link, request, replies[i]!)))
        )
    })
    if (link === "memory" || link === "file") {
      let confirmations = 0
      return Backend.of({
        ...far,
        readCache: {
          version: () => sync.version,
          cell: (key) => sync.cell(key),
          range: (range) => sync.range(range),
          recentKeys: (from, to) => sync.recentKeys!(from, to),
          confirmations: () => confirmations++
        }
      })
    }
    const faulty = Context.get(yield* Layer.build(faults.layer(Layer.succeed(Backend, far))), Backend)
    return yield* withStoreClock({ ...faulty, capabilities: { ...far.capabilities, reach: "network" } })
  })

  return {
    backend: (link: Link): Layer.Layer<Backend> => Layer.effect(Backend, connect(link)),
    /** Runs a move to this store. Its commits repeat earlier ones. */
    whileFilled: (move: Work) =>
      Effect.acquireUseRelease(
        Effect.sync(() => (isCopy = true)),
        () => move,
        () => Effect.sync(() => (isCopy = false))
      ),
    raiseEpoch: () => store.raiseEpoch!(sync.version)
  }
})
