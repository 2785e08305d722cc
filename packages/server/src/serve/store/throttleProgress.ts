/**
 * Limits how often a stream of changes sends its client a `Progress`: a message that only says which version the store
 * has reached.
 *
 * Each commit to keys that the client does not follow causes a `Progress`. By the time the client has acknowledged it,
 * a busy store has produced the next. So the stream would send a useless message in each round trip.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend, Capabilities } from "@weft/domain/Backend"
import type { Change, ChangesRequest } from "@weft/domain/core/commits/Commit"
import type { StoreError } from "@weft/domain/StoreError"
import * as LogAge from "@weft/domain/core/commits/LogAge"

/**
 * A `Progress` is also due after this many milliseconds. Counting commits is not enough, because the store's log
 * retains fewer commits if their values are large.
 */
const progressMillis = 1000

/**
 * Returns the changes of a store, with only the `Progress` messages that a client needs. It needs them to reach the
 * store's version at the time of its request, and to keep a resume position that the log still retains.
 */
export const changesWithRareProgress = (
  store: Backend["Service"],
  request: ChangesRequest
): Stream.Stream<Change, StoreError> => {
  const changes = store.changes(request)
  if (request.progress === true) return changes
  if (request.progress === false) return Stream.filter(changes, ({ _tag }) => _tag !== "Progress")
  return Stream.unwrap(
    Effect.zipWith(store.read({ keys: [], ranges: [] }), Clock.Clock, ({ version: askedAt }, clock) => {
      const isDue = progressPace(store.capabilities, clock, request.from)
      let sentVersion = request.from
      return Stream.filter(changes, (change) => {
        const version = change._tag === "Gap" ? change.to : change.version
        if (!isDue(version, change._tag !== "Progress" || sentVersion < askedAt)) return false
        sentVersion = version
        return true
      })
    })
  )
}

/** Returns the function that says whether to send a version to a client. With `isNeeded`, it is sent in any case. */
export const progressPace = ({ limits }: Capabilities, clock: Clock.Clock, from: number) => {
  let sent = { version: from, millis: Number.NEGATIVE_INFINITY }
  return (version: number, isNeeded = false): boolean => {
    const millis = Number(clock.monotonicTimeNanosUnsafe()) / 1e6
    const isOld = version >= sent.version + LogAge.certainCommits(limits) / 4 || millis >= sent.millis + progressMillis
    if (!isNeeded && !(isOld && version > sent.version)) return false
    sent = { version, millis }
    return true
  }
}
