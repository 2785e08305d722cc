/**
 * Gives each call that writes the time at which it began, by the server's clock (`protocol/calls/callId.ts`). A server
 * evicts the stored outcomes of old calls. It needs this time to refuse a late copy of a call, which it would otherwise
 * run a second time.
 *
 * The client uses its own clock at first. If that clock is too far off, a server refuses the call and sends its own
 * time. The client remembers the difference, and retries the call like any other, so the call keeps its position in its
 * pipeline.
 *
 * The time of a call is *frozen* once a copy may have taken effect. A mutation may wait for days before it is sent, so
 * each of its copies gets a new time until the time is frozen.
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
  /** Called when a copy got no response, and so may still take effect. All further copies must have the same time. */
  readonly freeze: () => void
  readonly isFrozen: () => boolean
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
        // The client has given up on an expired mutation, and no longer shows it. If the client's clock is ahead, the
        // server would still accept the mutation. So this copy gets a time that every server finds too old.
        else if (isMutation && isExpired()) atMillis = longAgoMillis
        return toHeaders({ series, sequence, atMillis })
      },
      freeze: () => void (isFrozen = true),
      isFrozen: () => isFrozen,
      isExpired,
      corrects: (error) => {
        if (!isClockSkew(error)) return false
        // A mutation whose time is still in the server's future can't have run, so it may get a new time. If an earlier
        // copy arrives late, the server refuses it as out of order in the mutations' pipeline.
        if (isMutation && atMillis > error.serverMillis) isFrozen = false
        const now = clock.currentTimeMillisUnsafe()
        // A call may be refused because it really is old, and not because the clock is wrong. It must not get a new
        // time then.
        const isOld = Math.abs(now - sinceMillis) > maxLeadMillis
        if (isFrozen || (!isMutation && (wasCorrected || isOld))) return false
        offsetMillis = error.serverMillis - now
        return (wasCorrected = true)
      }
    }
  }
})

export type DatedCalls = Effect.Success<typeof datedCalls>
