/**
 * The *course* of the calls with one name, such as the label of a transaction: when they were made, and how the latest
 * ones have ended. It is a part of each report, beside the sums, which can't tell that. `weft problems` finds failing
 * and overdue work by it, long after the process has gone.
 *
 * Times are those of the reports, in milliseconds by the store's clock. Pure.
 */

/** A failure that the application does not expect. `cause` is the innermost one. */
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
  /** The version of the last report. All that has a lower one was committed by about `lastMillis`. */
  readonly version: number
  /** The longest time without a call. */
  readonly gapMillis: number
  /** The longest time for which a job or a message has waited for its call. */
  readonly waitMillis: number
  /** That time in the first report. */
  readonly firstWaitMillis: number
  /**
   * The longest *stalls*, the longest first: times in which work has waited, and no call has ended. An outage gives one
   * stall, however long its backlog takes. A worker that cron starts gives one at each start.
   */
  readonly stallsMillis: ReadonlyArray<number>
  readonly faults: number
  /** The faults since the last other call. */
  readonly streak: number
  readonly fault: Fault | undefined
}

/** Nothing is overdue sooner. So a process reports a running call only after this time. */
export const minOverdueMillis = 60_000

/** How many stalls a course keeps. */
export const maxStalls = 5

/** The wait of an item or a tuple, which is not known. It is longer than the history, so each pause counts as a stall. */
export const unknownWaitMillis = 2 ** 31

const stallsOf = (a: Course, b: Course): ReadonlyArray<number> =>
  [...a.stallsMillis, ...b.stallsMillis, Math.min(b.firstMillis - a.lastMillis, b.firstWaitMillis)]
    // Work is late after twice its usual wait, so shorter stalls would change nothing.
    .filter((millis) => 2 * millis > minOverdueMillis)
    .toSorted((x, y) => y - x)
    .slice(0, maxStalls)

interface Calls {
  readonly calls: number
  readonly course?: Course | undefined
}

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
