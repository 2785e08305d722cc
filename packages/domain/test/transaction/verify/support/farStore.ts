/** Processes that share a store over a simulated network. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import { Backend } from "../../../../src/backend/Backend.ts"
import { type CacheRequest, cacheUpdateOf } from "../../../../src/backend/cacheUpdates.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import { ReadCache } from "../../../../src/backend/ReadCache.ts"
import * as ReadBatcher from "../../../../src/backend/ReadBatcher.ts"
import { Value } from "../../../../src/core/values/Value.ts"
import * as FarStore from "../../../../testing/FarStore.ts"
import type { Faults } from "../../../../testing/FaultyBackend.ts"

export interface Link {
  /** Whether the process has a read cache and a batcher, like a client of Redis or of a server. */
  readonly hasCache?: boolean
  /** How long the next message travels, in milliseconds. Default 1. */
  readonly millis?: () => number
  /** What else happens to the calls of the process. */
  readonly faults?: Faults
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
  return { ...(yield* FarStore.openProcess(FarStore.remote(watched))), calls }
})

/** Makes a store. The result opens a process. */
export const farStore = (server = MemoryBackend.make()) =>
  Effect.fnUntraced(function* ({ faults, hasCache = false, millis = () => 1 }: Link = {}) {
    const travel = Effect.suspend(() => Effect.sleep(millis()))
    const route = { there: travel, back: travel }
    const far = <A, E>(call: Effect.Effect<A, E>) => FarStore.send(() => call, route)
    const plain = FarStore.delayed(server, route)
    const cache = new ReadCache()
    /** Of a process with a cache: its calls, and about how many bytes it has received in responses and streams. */
    const counts = { calls: 0, bytes: 0 }
    const received = <A>(message: A): A => {
      counts.bytes += bytesOf(message)
      return message
    }
    const updateTo = (version: number, { channels, since }: CacheRequest, missedUpTo?: number) => {
      counts.calls++
      return cacheUpdateOf(channels, since < 0 ? [] : server.sync!.recentKeys!(since, version), version, missedUpTo)
    }
    const cached = Backend.of({
      ...plain,
      changes: (request) => Stream.map(server.changes(request), received),
      readCache: cache,
      read: yield* ReadBatcher.make({
        cache,
        maxCalls: 4,
        send: (request, asked) =>
          far(Effect.map(server.read(request), (reply) => received({ ...reply, ...updateTo(reply.version, asked) })))
      }),
      commit: Effect.fnUntraced(function* (requests) {
        const asked = cache.ask()
        const { replies, update } = yield* far(
          Effect.sync(() => {
            const sync = server.sync!
            const before = sync.version
            const replies = sync.commit(requests)
            return received({ replies, update: updateTo(sync.version, asked, before) })
          })
        )
        cache.addCommits(requests, replies, update, asked)
        return replies
      })
    })
    const backend = hasCache ? cached : plain
    const faulty = faults && Context.get(yield* Layer.build(faults.layer(Layer.succeed(Backend, backend))), Backend)
    return { ...(yield* FarStore.openProcess({ ...backend, ...faulty })), counts }
  })
