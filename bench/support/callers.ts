/**
 * Callers in child processes that each start an operation as soon as their last one has ended. All processes warm up
 * together, and measure the same span of time.
 */
import { setImmediate as nextIteration, setTimeout as sleep } from "node:timers/promises"
import { type Measure, percentile, warmUp } from "../lib.ts"
import { serveParent } from "./children.ts"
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
  /** After the warm-up, a caller pauses for about this long before each operation. */
  readonly pauseMillis?: number
}

/** What one process did between `from` and `until`. */
export interface Done {
  /** The latency of each operation. */
  readonly millis: ReadonlyArray<number>
  readonly counts: Counts
}

/** The numbers from 0 to below `count`. */
export const range = (count: number): ReadonlyArray<number> => Array.from({ length: count }, (_, i) => i)

/** One of these numbers, at random. */
export const below = (count: number): number => Math.floor(Math.random() * count)

/** The callers of one of several processes. */
export const callersOf = (index: number, processes: number, callers = CALLERS): ReadonlyArray<number> =>
  Array.from({ length: callers / processes }, (_, i) => (index * callers) / processes + i)

/** In a child: repeats `operation` in each caller until time is up. */
export const runCallers = async (
  { callers, from, pauseMillis, until }: Plan,
  operation: (caller: number) => unknown,
  counts: () => Counts
): Promise<Done> => {
  const millis: Array<number> = []
  const countsAt = (time: number) =>
    sleep(Math.max(0, time - now())).then(() => ({ ...counts(), cpuMicros: ownCpuMicros() }))
  const loop = async (caller: number): Promise<void> => {
    let start = now()
    while (start < until) {
      if (pauseMillis !== undefined && start >= from) {
        await sleep(pauseMillis * (0.5 + Math.random()))
        start = now()
      }
      // Each operation begins in an iteration of its own, as if a request had arrived.
      await nextIteration()
      await operation(caller)
      const end = now()
      if (end >= from && end < until) millis.push(end - start)
      start = end
    }
  }
  const [before, after] = await Promise.all([countsAt(from), countsAt(until), ...callers.map(loop)])
  return { millis, counts: growth(before, after) }
}

/** What a process of `application.ts` does. */
export interface Application<Stored, Acknowledged> {
  /** One process calls it, before any caller starts. */
  readonly load: () => Promise<unknown>
  /** Each process calls it after `load`. */
  readonly prepare?: (() => Promise<unknown>) | undefined
  readonly once: (caller: number) => Promise<unknown>
  /** What the system has acknowledged to this process. */
  readonly acknowledged: () => Acknowledged
  readonly stored: () => Promise<Stored>
  readonly counts: () => Counts
}

const apiOf = <Stored, Acknowledged>({
  acknowledged,
  counts,
  load,
  once,
  prepare,
  stored
}: Application<Stored, Acknowledged>) => ({
  load: async () => void (await load()),
  prepare: async () => void (await prepare?.()),
  run: (plan: Plan) => runCallers(plan, once, counts),
  acknowledged,
  stored
})

export type ApplicationApi<Stored, Acknowledged> = ReturnType<typeof apiOf<Stored, Acknowledged>>

/** In a child: serves the calls of `rateOfApplication`. */
export const serveApplication = <Stored, Acknowledged>(application: Application<Stored, Acknowledged>): void =>
  serveParent(apiOf(application))

/** A figure with its counts for each operation. */
export const withCounts = (value: number, { attempts, ...details }: Counts): Measure =>
  attempts === undefined ? { value, details } : { value, attempts, details }

/** The median and the p99 of latencies. */
export const latencyCounts = (millis: ReadonlyArray<number>): Counts => ({
  p50Millis: percentile(millis, 0.5),
  p99Millis: percentile(millis, 0.99)
})

/** In the parent: runs the callers of all processes, a second at a time, until they have ended so many operations. */
export const warmUpByCount = async (
  processes: ReadonlyArray<(plan: Plan) => Promise<Done>>,
  operations: number,
  callers?: number
): Promise<void> => {
  for (let left = operations; left > 0;) {
    const span = { from: now(), until: now() + 1000 }
    const running = processes.map((run, i) => run({ callers: callersOf(i, processes.length, callers), ...span }))
    for (const { millis } of await Promise.all(running)) left -= millis.length
  }
}

/** In the parent: runs the callers of all processes. Returns operations per second, with the counts of each. */
export const rateOfCallers = async (
  processes: ReadonlyArray<(plan: Plan) => Promise<Done>>,
  serverCounts: () => Promise<Counts>,
  {
    callers,
    scale,
    seconds
  }: { readonly callers?: number | undefined; readonly seconds: number; readonly scale: number }
): Promise<Measure> => {
  const from = now() + warmUp(seconds) * scale * 1000
  const until = from + seconds * LONGER * 1000
  const countsAt = (time: number) => sleep(Math.max(0, time - now())).then(serverCounts)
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
