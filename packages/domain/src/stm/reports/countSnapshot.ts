/**
 * Counts the long snapshots of transactions, streams and exports, for the reports of this process (`Reporter.ts`). The
 * engine calls it whenever it holds a version.
 */
import * as Cause from "effect/Cause"
import type * as Clock from "effect/Clock"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Reporter } from "./Reporter.ts"

/** A shorter snapshot is ordinary work. It counts only if it is lost. */
const minCountedMillis = 1000

interface Engine {
  readonly reporter: Reporter | undefined
  readonly clock: Clock.Clock
}

/** Called when a snapshot opens. Returns what to call when it has ended, with its error if it was lost. */
export const countSnapshot = ({ clock, reporter }: Engine, name = "(no name)") => {
  if (reporter === undefined) return undefined
  const sinceMillis = monotonicMillis(clock)
  return (error: StoreError | undefined): void => {
    const millis = monotonicMillis(clock) - sinceMillis
    if (millis < minCountedMillis && error === undefined) return
    const tally = reporter.tally("snapshot", name)
    tally.call(error && Cause.fail(error))
    tally.time(millis)
  }
}
