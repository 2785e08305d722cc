/** Processes that share a store over a simulated network. */
import * as Effect from "effect/Effect"
import { Backend } from "../../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import { ReadCache } from "../../../../src/backend/ReadCache.ts"
import * as ReadBatcher from "../../../../src/backend/ReadBatcher.ts"
import * as FarStore from "../../../../testing/FarStore.ts"

export interface Link {
  /** Whether the process has a read cache and a batcher, like a client of Redis or of a server. */
  readonly hasCache?: boolean
  /** How long the next message travels, in milliseconds. Default 1. */
  readonly millis?: () => number
}

/** Makes a store. The result opens a process. */
export const farStore = () => {
  const server = MemoryBackend.make()
  return Effect.fnUntraced(function* ({ hasCache = false, millis = () => 1 }: Link = {}) {
    const travel = Effect.suspend(() => Effect.sleep(millis()))
    const route = { there: travel, back: travel }
    const far = <A, E>(call: Effect.Effect<A, E>) => FarStore.send(() => call, route)
    const plain = Backend.of({ ...FarStore.delayed(server, route), recentKeys: undefined })
    const cache = new ReadCache()
    const withKeys = <A extends { readonly version: number }>(reply: A, since: number) => ({
      ...reply,
      recentKeys: since < 0 ? [] : server.recentKeys!(since, reply.version)
    })
    const cached = Backend.of({
      ...plain,
      readCache: cache,
      recentKeys: cache.recentKeys,
      read: yield* ReadBatcher.make({
        cache,
        maxCalls: 4,
        send: (request, since) => far(Effect.map(server.read(request), (reply) => withKeys(reply, since)))
      }),
      commit: Effect.fnUntraced(function* (requests) {
        const since = cache.version()
        const [replies, now] = yield* far(Effect.zip(server.commit(requests), server.read({ keys: [], ranges: [] })))
        cache.addCommits(requests, replies, withKeys(now, since))
        return replies
      })
    })
    return yield* FarStore.openProcess(hasCache ? cached : plain)
  })
}
