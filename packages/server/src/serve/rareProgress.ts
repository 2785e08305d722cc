/**
 * Keeps the commits of other keys from costing a client a message each. While a client acknowledges one `Progress`, a busy
 * store moves on and has the next one. So the stream would send one in each round trip, and never wait.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { Change, ChangesRequest } from "@weft/domain/core/commits/Commit"
import type { StoreError } from "@weft/domain/StoreError"

/** A log that is full of large values has few commits. So a `Progress` is also due after this time, in milliseconds. */
const progressMillis = 1000

/**
 * Returns the changes of a store with only the `Progress` that a client needs: to reach the version at which it has asked,
 * and to resume within the log.
 */
export const changesWithRareProgress = (
  store: Backend["Service"],
  request: ChangesRequest
): Stream.Stream<Change, StoreError> => {
  const changes = store.changes(request)
  if (request.progress === true) return changes
  if (request.progress === false) return Stream.filter(changes, ({ _tag }) => _tag !== "Progress")
  const quarter = store.capabilities.limits.recentCommits / 4
  return Stream.unwrap(
    Effect.zipWith(store.read({ keys: [], ranges: [] }), Clock.Clock, ({ version: askedAt }, clock) => {
      let sent = { version: request.from, millis: Number.NEGATIVE_INFINITY }
      return Stream.filter(changes, (change) => {
        const version = change._tag === "Gap" ? change.to : change.version
        const millis = Number(clock.monotonicTimeNanosUnsafe()) / 1e6
        const isDue =
          sent.version < askedAt || version >= sent.version + quarter || millis >= sent.millis + progressMillis
        if (change._tag === "Progress" && !isDue) return false
        sent = { version, millis }
        return true
      })
    })
  )
}
