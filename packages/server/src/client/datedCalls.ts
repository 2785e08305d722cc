/**
 * Gives each call that writes the time at which it began, by the server's clock (`protocol/callId.ts`). A client takes
 * its own clock for that, until a server refuses a call and tells its time. The call is then retried like any other, so
 * it keeps its place in its pipeline.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { type CallId, maxLeadMillis, toHeaders } from "../protocol/callId.ts"
import { isClockSkew } from "../protocol/protocolError.ts"

/** The id and the time of one call. */
export interface Dated {
  /** Returns the headers of the next copy. */
  readonly headers: () => Readonly<Record<string, string>>
  /** Called when a copy is lost that may take effect. All further copies must have the same time. */
  readonly freeze: () => void
  /** Learns the server's time from a refusal. Returns whether another copy may follow. */
  readonly corrects: (error: unknown) => boolean
}

export const datedCalls = Effect.map(Clock.Clock, (clock) => {
  let offsetMillis = 0
  return ({ sequence, series }: CallId): Dated => {
    const sinceMillis = clock.currentTimeMillisUnsafe()
    let atMillis = 0
    let isFrozen = false
    let wasCorrected = false
    return {
      headers: () => {
        if (!isFrozen) atMillis = Math.round(sinceMillis + offsetMillis)
        return toHeaders({ series, sequence, atMillis })
      },
      freeze: () => void (isFrozen = true),
      corrects: (error) => {
        const now = clock.currentTimeMillisUnsafe()
        // The time of a call that is really old must not be renewed.
        const isOld = Math.abs(now - sinceMillis) > maxLeadMillis
        if (!isClockSkew(error) || isFrozen || wasCorrected || isOld) return false
        offsetMillis = error.serverMillis - now
        return (wasCorrected = true)
      }
    }
  }
})

export type DatedCalls = Effect.Success<typeof datedCalls>
