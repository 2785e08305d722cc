/**
 * Wraps the `read` and the `changes` of a store so that they survive its outages: a read is retried, and a stream of
 * changes continues after the last change that it has delivered. Streams and scans use these.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend } from "./Backend.ts"
import { isRefusedBy, isTransient } from "./errors.ts"
import type { Outages } from "./Outages.ts"
import type { StoreError } from "./StoreError.ts"

export type Reads = Pick<Backend["Service"], "changes" | "read">

/**
 * `closed` is an effect that fails when the process closes its store. The backend may live on, and would never end its
 * streams.
 */
export const retryingReads = (backend: Reads, outages: Outages, closed: Effect.Effect<never, StoreError>): Reads => ({
  read: (request) => outages.retry(Effect.suspend(() => backend.read(request))),
  changes: (request) =>
    Stream.suspend(() => {
      let { from } = request
      let subscribeCount = 0
      const resumed = Stream.suspend(() => {
        subscribeCount++
        return Stream.mapArray(backend.changes({ ...request, from }), (changes) => {
          const last = changes.at(-1)!
          from = last._tag === "Gap" ? last.to : last.version
          return changes
        })
      })
      // If a server refuses a new stream because it has too many, the caller gets that error. A stream that has run
      // before retries.
      const isNew = () => subscribeCount === 1 && from === request.from
      return outages.retryStream(
        Stream.transformPull(resumed, (pull) => Effect.succeed(Effect.raceFirst(closed, pull))),
        (error) => isTransient(error) && !(isNew() && isRefusedBy(error, "maxSubscriptions"))
      )
    })
})
