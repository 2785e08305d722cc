/**
 * Summarizes the timing and the recent failures of the calls with one name, such as the label of a transaction. This
 * summary is their *course*. Each metrics report (`Stats.ts`) has it in addition to the counters, which can't show when
 * something happened. `weft problems` uses it to find failing and overdue work, long after the process has gone.
 *
 * Times are those of the reports, in milliseconds by the store's clock. Pure.
 */

/** A failure that the application does not expect. `cause` is its innermost cause. */
export interface Fault {
  readonly atMillis: number
  readonly process: string
  readonly cause: string
}

/** A call that had run for `millis`, and had not ended. */
export interface Running {
  readonly atMillis: number
  readonly process: string
  readonly millis: number
}

export interface Course {
  readonly firstMillis: number
  readonly lastMillis: number
  /** The version of the last report. Everything with a lower version was committed by about `lastMillis`. */
  readonly version: number
  /** The longest time without a call. */
  readonly gapMillis: number
  /** The longest time for which a job or a message has waited for its call. */
  readonly waitMillis: number
  /** The `waitMillis` of the first report. */
  readonly firstWaitMillis: number
  /**
   * The longest *stalls*, the longest first: times in which work has waited, and no call has ended. An outage causes
   * one stall, however long its backlog takes. A worker that runs only when cron starts it causes a stall before each
   * start.
   */
  readonly stallsMillis: ReadonlyArray<number>
  readonly faults: number
  /** The number of consecutive faults since the last call without a fault. */
  readonly streak: number
  readonly fault: Fault | undefined
}

/** Work counts as overdue only after at least this time. So a process reports a running call only after this time. */
export const minOverdueMillis = 60_000

/** How many stalls a course keeps. */
export const maxStalls = 5

/**
 * Stands in for the unknown wait time of a queue item or a tuple. It is longer than the metrics history, so each pause
 * counts as a stall.
 */
export const unknownWaitMillis = 2 ** 31

const stallsOf = (a: Course, b: Course): ReadonlyArray<number> =>
  [...a.stallsMillis, ...b.stallsMillis, Math.min(b.firstMillis - a.lastMillis, b.firstWaitMillis)]
    // Work is overdue after twice its usual wait, but never before `minOverdueMillis`. So shorter stalls would change
    // nothing.
    .filter((millis) => 2 * millis > minOverdueMillis)
    .toSorted((x, y) => y - x)
    .slice(0, maxStalls)

interface Calls {
  readonly calls: number
  readonly course?: Course | undefined
}

/** Merges the courses of two periods, given in either order. */
export const add = (first: Calls, second: Calls): Course | undefined => {
  const [a, b] = [first.course, second.course]
  if (a === undefined || b === undefined) return a ?? b
  if (b.lastMillis < a.lastMillis) return add(second, first)
  return {
    firstMillis: Math.min(a.firstMillis, b.firstMillis),
    lastMillis: b.lastMillis,
    version: Math.max(a.version, b.version),
    gapMillis: Math.max(a.gapMillis, b.gapMillis, b.firstMillis - a.lastMillis),
    waitMillis: Math.max(a.waitMillis, b.waitMillis),
    firstWaitMillis: (a.firstMillis <= b.firstMillis ? a : b).firstWaitMillis,
    stallsMillis: stallsOf(a, b),
    faults: a.faults + b.faults,
    streak: b.streak === second.calls ? a.streak + b.streak : b.streak,
    fault: (a.fault?.atMillis ?? -1) > (b.fault?.atMillis ?? -1) ? a.fault : b.fault
  }
}

/** Returns the call that was seen last. */
export const later = (a: Running | undefined, b: Running | undefined): Running | undefined =>
  (a?.atMillis ?? -1) > (b?.atMillis ?? -1) ? a : b
