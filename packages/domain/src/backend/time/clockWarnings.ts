/**
 * Rate-limits and formats the warnings about a wrong clock. A process may have thousands of stores, and must not warn
 * for each. So it logs each kind of warning at most once a day.
 */
import type * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import { sharedByCopies } from "../copies.ts"

/** Clocks that differ by more than this are reported, in milliseconds. */
export const maxSkewMillis = 2_000

/** Minimum time between two warnings of a kind, in nanoseconds: a day. */
const intervalNanos = 86_400_000_000_000n

/** `store`: the store's clock differs. `future`: a stored time is one that this process has not reached yet. */
type Kind = "store" | "future"

const warnedNanos = sharedByCopies("clockWarnings", () => new WeakMap<Clock.Clock, Partial<Record<Kind, bigint>>>())

/** Whether the process with this clock should log a warning now. Counts it as logged. */
export const isFirstWarning = (clock: Clock.Clock, kind: Kind): boolean => {
  const now = clock.monotonicTimeNanosUnsafe()
  const warned = warnedNanos.get(clock)
  if (warned?.[kind] !== undefined && now - warned[kind] < intervalNanos) return false
  warnedNanos.set(clock, { ...warned, [kind]: now })
  return true
}

/** `2h 5s ahead of`, `3m behind`. */
export const skewInWords = (millis: number): string =>
  `${Duration.format(Duration.seconds(Math.round(Math.abs(millis) / 1000)))} ${millis > 0 ? "ahead of" : "behind"}`
