/**
 * Lets streams that begin together read the log in one call. A store that opens starts a stream for each of its workers
 * and live queries, mostly at the same version.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type { Version } from "@weft/domain/core/commits/Version"
import type { StoreError } from "@weft/domain/StoreError"

type ReadLog<Interest, Page> = (from: Version, interests: ReadonlyArray<Interest>) => Effect.Effect<Page, StoreError>

interface PendingRead<Interest, Page> {
  readonly interests: Set<Interest>
  readonly page: Deferred.Deferred<Page, StoreError>
}

/**
 * Returns a `readLog` whose callers share a call if they ask for the same version in the same iteration of the event
 * loop. The page then has the interests of all. A caller never joins a call that was sent already, because that call
 * may be older than the caller's subscriptions.
 */
export const sharedLogReads = <Interest, Page>(readLog: ReadLog<Interest, Page>): ReadLog<Interest, Page> => {
  const unsent = new Map<Version, PendingRead<Interest, Page>>()
  const read: ReadLog<Interest, Page> = (from, interests) =>
    Effect.uninterruptibleMask((restore) => {
      const other = unsent.get(from)
      if (other !== undefined) {
        for (const each of interests) other.interests.add(each)
        // The first caller makes the call. If that caller is interrupted, the others begin again.
        return restore(
          Effect.catchCauseIf(Deferred.await(other.page), Cause.hasInterrupts, () => read(from, interests))
        )
      }
      const own: PendingRead<Interest, Page> = { interests: new Set(interests), page: Deferred.makeUnsafe() }
      unsent.set(from, own)
      return Effect.flatMap(Effect.yieldNow, () => {
        unsent.delete(from)
        const call = Effect.suspend(() => readLog(from, [...own.interests]))
        return Effect.onExit(restore(call), (exit) => Deferred.done(own.page, exit))
      })
    })
  return read
}
