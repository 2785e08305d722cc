/**
 * Keeps the number of the last call of each pipeline in the server's memory. This is enough for local
 * tuple spaces, which are in the same memory. A call there waits for no round trip, so the calls of a pipeline run one
 * after the other, on whichever connection they have come.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Semaphore from "effect/Semaphore"
import { monotonicMillis } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { deduplicationMillis } from "../../protocol/calls/callId.ts"

interface Progress {
  readonly turn: Semaphore.Semaphore
  /** The highest number that was recorded, or 0. */
  last: number
  /** When that was, by the monotonic clock. */
  atMillis: number
  /** Calls that have the turn or wait for it. */
  calls: number
}

/** After so many new pipelines, those of clients that never came back are removed. */
const pipelinesPerSweep = 1024

/** The names of pipelines are random, so all servers of this process can share one table. */
const pipelines = sharedByCopies("recentPipelines", () => new Map<string, Progress>())

const sweep = (now: number): void => {
  for (const [key, { atMillis, calls }] of pipelines)
    if (calls === 0 && now - atMillis > deduplicationMillis) pipelines.delete(key)
}

/** Returns the highest number that a call of the pipeline has recorded, or 0. */
export const lastOfPipeline = (key: string): number => pipelines.get(key)?.last ?? 0

/** Runs a call when no other one of its pipeline runs. If the call succeeds, records `number`. Pass 0 to record nothing. */
export const aloneInPipeline = <A, E, R>(
  key: string,
  number: number,
  run: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const now = monotonicMillis(fiber.getRef(Clock.Clock))
    const progress = pipelines.get(key) ?? { turn: Semaphore.makeUnsafe(1), last: 0, atMillis: now, calls: 0 }
    if (!pipelines.has(key) && pipelines.set(key, progress).size % pipelinesPerSweep === 0) sweep(now)
    progress.calls++
    const recorded = Effect.onExitPrimitive(run, (exit) => {
      if (Exit.isSuccess(exit) && number > progress.last) [progress.last, progress.atMillis] = [number, now]
      return undefined
    })
    return Effect.onExitPrimitive(progress.turn.withPermit(recorded), () => {
      if (--progress.calls === 0 && progress.last === 0) pipelines.delete(key)
      return undefined
    })
  })
