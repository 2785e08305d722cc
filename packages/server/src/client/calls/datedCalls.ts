/**
 * Gives each call that writes the time at which it began, by the server's clock (`protocol/calls/callId.ts`). A client takes
 * its own clock for that, until a server refuses a call and tells its time. The call is then retried like any other, so
 * it keeps its place in its pipeline.
 *
 * A mutation may wait for days before it is sent. So it has the time of its first copy that may have taken effect.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { type CallId, longAgoMillis, maxLeadMillis, toHeaders } from "../../protocol/calls/callId.ts"
import { mutationExpiryMillis } from "../../protocol/live/mutations.ts"
import { isClockSkew } from "../../protocol/protocolError.ts"

/** The id and the time of one call. */
export interface Dated {
  /** Returns the headers of the next copy. */
  readonly headers: () => Readonly<Record<string, string>>
  /** Called when a copy is lost that may take effect. All further copies must have the same time. */
  readonly freeze: () => void
  /** Learns the server's time from a refusal. Returns whether another copy may follow. */
  readonly corrects: (error: unknown) => boolean
  /** Whether a mutation is too old to run, as far as the client can tell. */
  readonly isExpired: () => boolean
}

export const datedCalls = Effect.map(Clock.Clock, (clock) => {
  let offsetMillis = 0
  return ({ sequence, series }: CallId, isMutation = false): Dated => {
    let sinceMillis = clock.currentTimeMillisUnsafe()
    let atMillis = 0
    let isFrozen = false
    let wasCorrected = false
    const isExpired = () => isFrozen && clock.currentTimeMillisUnsafe() - sinceMillis > mutationExpiryMillis
    return {
      headers: () => {
        if (!isFrozen && isMutation) sinceMillis = clock.currentTimeMillisUnsafe()
        if (!isFrozen) atMillis = Math.round(sinceMillis + offsetMillis)
        // The page no longer shows an expired mutation. If its clock is ahead, the server would still run it.
        else if (isMutation && isExpired()) atMillis = longAgoMillis
        return toHeaders({ series, sequence, atMillis })
      },
      freeze: () => void (isFrozen = true),
      isExpired,
      corrects: (error) => {
        if (!isClockSkew(error)) return false
        // No copy has run whose time is still in the future, and the queue would refuse a late one.
        if (isMutation && atMillis > error.serverMillis) isFrozen = false
        const now = clock.currentTimeMillisUnsafe()
        // The time of a call that is really old must not be renewed.
        const isOld = Math.abs(now - sinceMillis) > maxLeadMillis
        if (isFrozen || (!isMutation && (wasCorrected || isOld))) return false
        offsetMillis = error.serverMillis - now
        return (wasCorrected = true)
      }
    }
  }
})

export type DatedCalls = Effect.Success<typeof datedCalls>
