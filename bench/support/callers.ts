/**
 * Callers in child processes that each start an operation as soon as their last one has ended. All processes warm up
 * together, and measure the same span of time.
 */
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises"
import { type Measure, percentile, warmUp } from "../lib.ts"
import { type Counts, growth, now, ownCpuMicros, sum } from "./counts.ts"

/** Callers of all processes together, unless a workload says otherwise. */
export const CALLERS = 16

/** An application's rate varies more than a single operation's, so it is measured this many times as long. */
const LONGER = 3

/** What one process shall do. The times are those of `now`. */
export interface Plan {
  readonly callers: ReadonlyArray<number>
  readonly from: number
  readonly until: number
}

/** What one process did between `from` and `until`. */
export interface Done {
  /** The latency of each operation. */
  readonly millis: ReadonlyArray<number>
  readonly counts: Counts
}

/** The callers of one of several processes. */
export const callersOf = (index: number, processes: number, callers = CALLERS): ReadonlyArray<number> =>
  Array.from({ length: callers / processes }, (_, i) => (index * callers) / processes + i)

/** In a child: repeats `operation` in each caller until time is up. */
export const runCallers = async (
  { callers, from, until }: Plan,
  operation: (caller: number) => unknown,
  counts: () => Counts
): Promise<Done> => {
  const millis: Array<number> = []
  const countsAt = (time: number) => sleep(time - now()).then(() => ({ ...counts(), cpuMicros: ownCpuMicros() }))
  const loop = async (caller: number): Promise<void> => {
    let start = now()
    while (start < until) {
      // Each operation begins in a turn of its own, as if a request had arrived.
      await nextTurn()
      await operation(caller)
      const end = now()
      if (end >= from && end < until) millis.push(end - start)
      start = end
    }
  }
  const [before, after] = await Promise.all([countsAt(from), countsAt(until), ...callers.map(loop)])
  return { millis, counts: growth(before, after) }
}

/** A figure with its counts for each operation. */
export const withCounts = (value: number, { attempts, ...details }: Counts): Measure =>
  attempts === undefined ? { value, details } : { value, attempts, details }

/** The median and the p99 of latencies. */
export const latencyCounts = (millis: ReadonlyArray<number>): Counts => ({
  p50Millis: percentile(millis, 0.5),
  p99Millis: percentile(millis, 0.99)
})

/** In the parent: runs the callers of all processes. Returns operations per second, with the counts of each. */
export const rateOfCallers = async (
  processes: ReadonlyArray<(plan: Plan) => Promise<Done>>,
  serverCounts: () => Promise<Counts>,
  { callers, scale, seconds }: { readonly callers?: number; readonly seconds: number; readonly scale: number }
): Promise<Measure> => {
  const from = now() + warmUp(seconds) * scale * 1000
  const until = from + seconds * LONGER * 1000
  const countsAt = (time: number) => sleep(time - now()).then(serverCounts)
  const [before, after, ...done] = await Promise.all([
    countsAt(from),
    countsAt(until),
    ...processes.map((run, i) => run({ callers: callersOf(i, processes.length, callers), from, until }))
  ])
  const millis = done.flatMap((each) => each.millis)
  if (millis.length === 0) throw new Error("No operation ended in the measured time. Raise --seconds.")
  const perOperation = growth(before, sum([after, ...done.map(({ counts }) => counts)]), millis.length)
  return withCounts(millis.length / (seconds * LONGER), { ...perOperation, ...latencyCounts(millis) })
}
