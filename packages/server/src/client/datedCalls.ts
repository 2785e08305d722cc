/**
 * Gives each call that writes the time at which it began, by the server's clock (`protocol/callId.ts`). A client takes
 * its own clock for that, until a server refuses a call and tells its time.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import { type CallId, maxLeadMillis, serverMillisOf, toHeaders } from "../protocol/callId.ts"

type Send<A> = (headers: Readonly<Record<string, string>>) => Effect.Effect<A, StoreError>

const isUntimely = (error: unknown): boolean => serverMillisOf(error) !== undefined

/** Returns the function that sends a call. `send` must not fail with `untimely` if it has lost a copy. */
export const datedCalls = Effect.map(Clock.Clock, (clock) => {
  let offsetMillis = 0
  let lastPosition = 0
  /** Calls that don't wait, and whose first copy has no response yet. */
  let inFlight = 0
  /**
   * After a refusal, the other calls in flight will be refused, too, and a new one would overtake them. So all wait here
   * until none is in flight, and then go in the order in which they began.
   */
  let held: Array<readonly [position: number, resume: (go: Effect.Effect<void>) => void]> | undefined

  const releaseIfIdle = () => {
    if (held === undefined || inFlight > 0) return
    const all = held.sort(([a], [b]) => a - b)
    held = undefined
    for (const [, resume] of all) resume(Effect.void)
  }

  const hold = (position: number) =>
    Effect.callback<void>((resume) => {
      ;(held ??= []).push([position, resume])
      // This fiber must be suspended before it is resumed, or it would go last.
      queueMicrotask(releaseIfIdle)
    })

  return <A>(id: CallId, waits: boolean, send: Send<A>, lost: (loss: string) => StoreError) => {
    const position = ++lastPosition
    const { sequence, series } = id
    const dated = () =>
      send(toHeaders({ series, sequence, atMillis: Math.round(clock.currentTimeMillisUnsafe() + offsetMillis) }))
    const unknown = ({ reason }: StoreError) => Effect.fail(lost(reason.message))
    const first = Effect.suspend(() => {
      const sinceMillis = clock.currentTimeMillisUnsafe()
      if (!waits) inFlight++
      const answered = Effect.onExitPrimitive(dated(), () => {
        if (!waits) inFlight--
        if (held !== undefined) queueMicrotask(releaseIfIdle)
        return undefined
      })
      return Effect.catchIf(answered, isUntimely, (error) => {
        const now = clock.currentTimeMillisUnsafe()
        // The call is really old, so its time must not be renewed.
        if (Math.abs(now - sinceMillis) > maxLeadMillis) return unknown(error)
        offsetMillis = serverMillisOf(error)! - now
        return Effect.catchIf(Effect.flatMap(hold(position), dated), isUntimely, unknown)
      })
    })
    return held === undefined ? first : Effect.andThen(hold(position), first)
  }
})

export type DatedCalls = Effect.Success<typeof datedCalls>
