/**
 * Shows and ends the backoffs of `Activity.retry` that an execution waits for. The journal also has backoffs that have
 * lost a race, so these functions take the labels that the last run has put into its job.
 */
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { type Ref, splitLabel } from "./entries.ts"
import { type Executions, now, together } from "./Executions.ts"
import { isBackoff, resultOf, retryOf } from "./timeline.ts"

/** A step that has failed, and waits for its next attempt. */
export interface Backoff {
  /** The `name` of the retry, which by default is that of its step. */
  readonly step: string
  /** The attempt that has failed, from 1. */
  readonly attempt: number
  /** The error as JSON, with `Redacted` fields hidden. `undefined` if the attempt did not end with a failed step. */
  readonly error: Schema.Json | undefined
  /** When the next attempt is due, in milliseconds since 1970. */
  readonly untilMillis: number
}

const clocksOf = (executions: Executions, ref: Ref, waitsFor: ReadonlyArray<string>) =>
  Effect.forEach(
    waitsFor.filter(isBackoff).map((label) => splitLabel(label)[1]),
    (name) => Effect.map(executions.entry(ref, "clock", name), (clock) => (clock ? [{ name, clock }] : [])),
    together
  ).pipe(Effect.map((all) => all.flat()))

export const backoffsOf = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  waitsFor: ReadonlyArray<string>
) {
  const clocks = yield* clocksOf(executions, ref, waitsFor)
  const failures = yield* Effect.forEach(
    clocks,
    ({ clock: { failed } }) => (failed === undefined ? Effect.undefined : executions.entry(ref, ...splitLabel(failed))),
    together
  )
  return clocks.map(({ clock, name }, i): Backoff => {
    const failure = failures[i]
    return { ...retryOf(name), error: failure && resultOf(failure.value).value, untilMillis: clock.value }
  })
})

/** Makes the backoffs due now. The execution must have no run. */
export const endBackoffs = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  waitsFor: ReadonlyArray<string>
) {
  const value = Math.floor(yield* now)
  const pending = (yield* clocksOf(executions, ref, waitsFor)).filter(({ clock }) => clock.value > value)
  for (const { clock, name } of pending) yield* executions.journal.set([...ref, "clock", name], { ...clock, value })
})
