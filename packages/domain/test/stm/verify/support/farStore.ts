/** Processes that share a store over a simulated network. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { Backend } from "../../../../src/backend/Backend.ts"
import type { CacheRequest } from "../../../../src/backend/cacheUpdates.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import { ReadCache } from "../../../../src/backend/ReadCache.ts"
import * as ReadBatcher from "../../../../src/backend/ReadBatcher.ts"
import { withTurns } from "../../../../src/backend/withTurns.ts"
import { Value } from "../../../../src/core/values/Value.ts"
import type { StoreOptions } from "../../../../src/stm/store/Store.ts"
import * as FarStore from "../../../support/FarStore.ts"
import type { Faults } from "../../../../testing/FaultyBackend.ts"

export interface Link {
  /** Whether the process has a read cache, a batcher and turns, like a client of Redis or of a server. */
  readonly hasCache?: boolean
  /** How long the next message travels, in milliseconds. Default 1. */
  readonly millis?: () => number
  /** What else happens to the calls of the process. */
  readonly faults?: Faults | undefined
  readonly options?: StoreOptions
  /** Changes the store as the process sees it. */
  readonly wrap?: (backend: Backend["Service"]) => Backend["Service"]
}

/** About the size of a message without the names of its fields. */
const bytesOf = (part: unknown): number => {
  if (typeof part === "string" || part instanceof Uint8Array) return part.length
  if (part instanceof Value) return part.size
  return typeof part === "object" && part !== null
    ? Object.values(part).reduce((sum, each) => sum + bytesOf(each), 1)
    : 8
}

/** Opens a process without a read cache. `calls` gets "read" for each read of keys, and the kinds of writes of each commit. */
export const openWatched = Effect.fnUntraced(function* (server: Backend["Service"]) {
  const calls: Array<string> = []
  const watched = Backend.of({
    ...server,
    read: (request) => {
      if (request.keys.length > 0) calls.push("read")
      return server.read(request)
    },
    commit: (requests) => {
      for (const { writes } of requests) calls.push(writes.map(({ _tag }) => _tag).join(" "))
      return server.commit(requests)
    }
  })
  return { ...(yield* FarStore.openProcess(FarStore.uncached(watched))), calls }
})

/** Gets the version before a batch, in the same step as its commit. */
const OnCommit = Context.Reference<(before: number) => void>("farStore/OnCommit", { defaultValue: () => () => {} })

/** The turns outlive each process, so their scope never closes. */
export const turnsOf = (server: Backend["Service"]) => {
  const commit: typeof server.commit = (requests) =>
    Effect.map(OnCommit, (onCommit) => {
      const before = server.sync!.version
      const replies = server.sync!.commit(requests)
      onCommit(before)
      return replies
    })
  return Effect.runSync(Effect.cached(Scope.provide(withTurns({ ...server, commit }), Scope.makeUnsafe())))
}

/** Returns a function that opens a connection to the store. */
export const farConnections = (server: Backend["Service"], turns = turnsOf(server)) =>
  Effect.fnUntraced(function* ({ faults, hasCache = false, millis = () => 1, wrap = (same) => same }: Link = {}) {
    const served = yield* turns
    const travel = Effect.suspend(() => Effect.sleep(millis()))
    const route = { there: travel, back: travel }
    const far = <A, E>(call: Effect.Effect<A, E>) => FarStore.send(() => call, route)
    const plain = FarStore.delayed(server, route)
    const cache = new ReadCache()
    /**
     * Counted only for a process with a cache: its calls, and about how many bytes it has received in responses and
     * streams.
     */
    const counts = { calls: 0, bytes: 0 }
    const received = <A>(message: A): A => {
      counts.bytes += bytesOf(message)
      return message
    }
    const updateTo = (version: number, asked: CacheRequest, missedUpTo?: number) => {
      counts.calls++
      return FarStore.cacheUpdate(server.sync!, asked, version, missedUpTo)
    }
    const cached = Backend.of({
      ...plain,
      capabilities: { ...plain.capabilities, hasKeyTurns: true },
      changes: (request) => Stream.map(server.changes(request), received),
      readCache: cache,
      read: yield* ReadBatcher.make({
        cache,
        maxCalls: 4,
        send: (request, asked) =>
          far(Effect.map(served.read(request), (reply) => received({ ...reply, ...updateTo(reply.version, asked) })))
      }),
      commit: Effect.fnUntraced(function* (requests) {
        const asked = cache.ask()
        let update = { version: -1 }
        const onCommit = (before: number) => void (update = received(updateTo(server.sync!.version, asked, before)))
        const replies = yield* far(
          Effect.map(Effect.provideService(served.commit(requests), OnCommit, onCommit), received)
        )
        cache.addCommits(requests, replies, update, asked)
        return replies
      })
    })
    const backend = wrap(hasCache ? cached : plain)
    const faulty = faults && Context.get(yield* Layer.build(faults.layer(Layer.succeed(Backend, backend))), Backend)
    return { backend: faulty ?? backend, counts }
  })

/** Makes a remote store, and returns a function that opens a process on it. */
export const farStore = (server = MemoryBackend.make(), turns = turnsOf(server)) =>
  Effect.fnUntraced(function* (link: Link = {}) {
    const { backend, counts } = yield* farConnections(server, turns)(link)
    return { ...(yield* FarStore.openProcess(backend, link.options)), counts }
  })
