/**
 * The parts of a benchmark, and loops that measure. A benchmark has workloads. A workload has up to three subjects: our
 * code, a peer that does the same, and a limit that Weft can't exceed. Each subject runs in its own
 * process, so that V8's optimizations for one do not slow down another. The subjects of a repetition run one after the
 * other, so that a busy machine affects all alike. Compare only ratios within one repetition.
 */
import * as Effect from "effect/Effect"

/** `perSecond`: higher is better. `micros`, a latency or a CPU time: lower is better. */
export type Unit = "perSecond" | "micros"

export interface Measure {
  readonly value: number
  /** Runs of the transaction body per commit. */
  readonly attempts?: number
  /** Additional figures for the output: percentiles, fairness, bytes. */
  readonly details?: Readonly<Record<string, number>>
}

export interface Subject {
  readonly name: string
  /**
   * Warms up, then measures for about `seconds`. Throws if the results of the work are wrong. The applications multiply
   * their data and their warm-up by `scale`.
   */
  readonly run: (seconds: number, scale: number) => Promise<Measure>
}

/** The figures of one run that measures several things, by name. */
export type Parts = Readonly<Record<string, Measure>>

/** A subject that is one figure of such a run. */
export interface Part {
  readonly name: string
  readonly run: (seconds: number, scale: number) => Promise<Parts>
  readonly part: string
}

/**
 * A bound on a count that the speed of the machine does not decide: `attempts`, `ratioLimit`, a name from `details`, or
 * `ours` for a rate in simulated time.
 */
export interface Bound {
  readonly of: string
  readonly max?: number
  readonly min?: number
}

export interface Workload {
  readonly name: string
  readonly unit: Unit
  /** Subjects of a benchmark that have the same function `run` share one run in each repetition. */
  readonly ours: Subject | Part
  readonly peer?: Subject | Part
  readonly limit?: Subject | Part
  /** The speed that Weft should reach, as a multiple of the peer's. Noise may decide, so a miss is only reported. */
  readonly goal?: number | undefined
  /** Lowest speed that passes, as a multiple of the peer's. Set it only far below the result, where noise can't decide. */
  readonly floor?: number | undefined
  readonly bounds?: ReadonlyArray<Bound>
}

export const median = (values: ReadonlyArray<number>): number => {
  const sorted = values.toSorted((a, b) => a - b)
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}

export const percentile = (values: ReadonlyArray<number>, fraction: number): number => {
  const sorted = Float64Array.from(values).sort()
  return sorted[Math.min(sorted.length - 1, Math.floor(fraction * sorted.length))] ?? Number.NaN
}

/**
 * Minimum warm-up in seconds. Writing and taking a tuple uses about 300 functions, and V8 has optimized all of them
 * after 2.5 s. Until then the rate in an in-process store rises from 13,000 to 80,000 per second.
 */
const WARM_UP_SECONDS_MIN = 3

/** Seconds of warm-up before a measurement of `seconds`. */
export const warmUp = (seconds: number): number => Math.max(WARM_UP_SECONDS_MIN, seconds * 0.4)

/**
 * CPU time of this thread in milliseconds. Rates use it instead of the wall clock, because on a shared machine other
 * processes would distort them. It suits only work that never waits. Reading it costs 1 µs, so read it once per chunk of
 * work.
 */
export const cpuMillis = (): number => {
  const { system, user } = process.threadCpuUsage()
  return (system + user) / 1000
}

/** Rate of a synchronous function. Calls it in chunks, so that reading the clock costs nothing. */
export const syncRate = (f: () => void, seconds: number, chunk = 2000): number => {
  const loop = (until: number): number => {
    const started = cpuMillis()
    let count = 0
    let now = started
    while (now - started < until * 1000) {
      for (let i = 0; i < chunk; i++) f()
      count += chunk
      now = cpuMillis()
    }
    return count / ((now - started) / 1000)
  }
  loop(warmUp(seconds))
  return loop(seconds)
}

/** Rate of an effect that one fiber repeats. The clock is read once per `chunk` runs. */
export const effectRate = <E, R>(
  self: Effect.Effect<unknown, E, R>,
  seconds: number,
  chunk = 500
): Effect.Effect<number, E, R> => {
  const loop = Effect.fnUntraced(function* (until: number) {
    const started = cpuMillis()
    let count = 0
    let now = started
    while (now - started < until * 1000) {
      for (let i = 0; i < chunk; i++) yield* self
      count += chunk
      now = cpuMillis()
    }
    return count / ((now - started) / 1000)
  })
  return Effect.andThen(loop(warmUp(seconds)), loop(seconds))
}

export interface Contention {
  readonly perSecond: number
  /** Commits of the slowest fiber divided by those of the fastest. */
  readonly fairness: number
  readonly commits: number
}

/** Commits of all fibers between two reads of the clock. */
const COMMITS_A_LOOK = 64

/** Runs `fibers` fibers, each with its own body, until time is up. Counts the commits of each after the warm-up. */
export const contendedRate = <E, R>(
  body: (fiber: number) => Effect.Effect<unknown, E, R>,
  options: { readonly fibers: number; readonly seconds: number }
): Effect.Effect<Contention, E, R> =>
  Effect.gen(function* () {
    const counts = new Float64Array(options.fibers)
    let started = cpuMillis()
    let now = started
    let isWarm = false
    let untilLook = COMMITS_A_LOOK
    const isOver = () => isWarm && now - started >= options.seconds * 1000
    const look = (): void => {
      untilLook = COMMITS_A_LOOK
      now = cpuMillis()
      if (isWarm || now - started < warmUp(options.seconds) * 1000) return
      isWarm = true
      started = now
      counts.fill(0)
    }
    yield* Effect.forEach(
      counts,
      (_, index) =>
        Effect.gen(function* () {
          const one = body(index)
          while (!isOver()) {
            yield* one
            if (isOver()) break
            counts[index]! += 1
            if (--untilLook === 0) look()
          }
        }),
      { concurrency: "unbounded", discard: true }
    )
    const commits = counts.reduce((sum, count) => sum + count, 0)
    const perSecond = commits / ((now - started) / 1000)
    return { perSecond, fairness: Math.min(...counts) / Math.max(...counts), commits }
  })

/** Median and tail latencies in microseconds, from times in milliseconds. */
export const latencies = (millis: ReadonlyArray<number>): Measure => ({
  value: percentile(millis, 0.5) * 1000,
  details: { p99Micros: percentile(millis, 0.99) * 1000, samples: millis.length }
})
