/**
 * Defines the stats that each process reports of its work, how they are added up, and how they are stored in a bounded
 * size. `stm/reports/` collects them, and `ReportCells.ts` has their keys. Pure.
 */
import type { Key } from "../keys/Key.ts"
import { jsonOf, jsonValue } from "../values/JsonValue.ts"
import type { Value } from "../values/Value.ts"
import * as Course from "./Course.ts"
import * as Histogram from "./Histogram.ts"

/**
 * What a row of stats counts. The table says for each kind what `name` holds, and what counts as one of its `calls`.
 *
 * | kind | name | a call |
 * |---|---|---|
 * | `transaction` | its label | a transaction that has ended |
 * | `unnamed` | its only operation, if any | a transaction without a label that has ended, if it has lost an attempt or had a fault |
 * | `snapshot` | a transaction, stream or export | a snapshot that was held for a second or more, or was lost |
 * | `turn` | the transaction, or its only operation | a wait for a turn on hot keys |
 * | `queue` | the job queue | a run of a handler |
 * | `crash` | the job queue | a process that has died during runs |
 * | `unreadable` | the job queue or queue | a warning of a process that can't decode what it has taken |
 * | `maxBusy` | the job queue of the tenants' wake-ups | a second in which a process has long been at `maxBusy` |
 * | `signal` | the job queue of a workflow | a suspension that something from outside has ended |
 * | `offer`, `take` | the queue, tuple space or topic | an attempt that adds or takes items, or moves a subscription |
 * | `full` | the queue or tuple space | an attempt to add items that has found no capacity |
 * | `handler` | the queue, tuple space or topic | the handling of an item or a message |
 * | `lock` | as `lockName` gives it | `withLock`, or `withLockIfFree` that has acquired the lock |
 * | `skip` | the same | `withLockIfFree` that has not, or a wait that has reached its `timeout` |
 * | `refusal` | the reason | something that a server has refused |
 * | `clock` | the process | a report from a process whose clock is off |
 */
export type Kind = (typeof kinds)[number]

const collectionKinds = [
  "queue",
  "crash",
  "unreadable",
  "maxBusy",
  "signal",
  "offer",
  "take",
  "full",
  "handler"
] as const
const kinds = [
  ...collectionKinds,
  "transaction",
  "unnamed",
  "snapshot",
  "turn",
  "lock",
  "skip",
  "refusal",
  "clock"
] as const

/** Whether the names of a kind are those of collections. */
export const isOfCollection = (kind: Kind): boolean => collectionKinds.some((each) => each === kind)

export const isOfLock = (kind: Kind): boolean => kind === "lock" || kind === "skip"

/** Names a lock by its tree and the beginning of its path. A step with a digit is probably an id, and becomes `*`. */
export const lockName = (tree: string, path: ReadonlyArray<unknown>): string => {
  let name = tree === "default" ? undefined : tree
  for (const step of path.slice(0, 3)) {
    const text = typeof step === "string" && !/[\d@]/.test(step) ? step : "*"
    name = name === undefined ? text : `${name}/${text}`
  }
  return name ?? ""
}

const plainWord = /^[a-z_-]{1,32}$/i

/** Names a tuple by its first field, if that is a plain word such as `task`. */
export const tupleName = ([first]: ReadonlyArray<unknown>): string | undefined =>
  typeof first === "string" && plainWord.test(first) ? first : undefined

/** What has happened under one name in some time. */
export interface Stats {
  readonly kind: Kind
  readonly name: string
  /** In the breakdown of a collection, the name of some jobs or tuples, a subscription or a process. Otherwise empty. */
  readonly job: string
  readonly calls: number
  readonly errors: number
  /** Runs of a body that were lost, mostly to a conflict. A run that has ended in `Tx.retry` is not lost. */
  readonly conflicts: number
  readonly roundTrips: number
  readonly times: Histogram.Histogram
  /** The keys that have caused the most conflicts, each with its count. A range is listed by its first key. */
  readonly lost: ReadonlyArray<readonly [Key, number]>
  /**
   * The latest error, how far a clock is off, or the oldest busy tenants. For `full`, the most items with which the
   * latest attempt would have succeeded. Empty if there is none.
   */
  readonly detail: string
  /** When the calls were made, and how the latest ones have ended. Absent without a call. */
  readonly course?: Course.Course | undefined
  readonly running?: Course.Running | undefined
}

/** Longer names, details and keys are cut to this many characters. */
export const maxCharacters = 256

/** Keys that are stored for each name. */
const maxConflictKeys = 5

/** Names of jobs that are stored for each queue. Otherwise one queue could crowd out everything else. */
const maxJobNames = 50

/**
 * The maximum size of a report, and of one *step* of the history, which sums up the reports of a period of time. That
 * is enough for 100 to 400 names.
 */
export const maxBytes = 44 * 1024

/** The name of the row that sums up the rows of a kind that did not fit into a report. */
export const otherNames = "(others)"

const addConflictKeys = (a: Stats["lost"], b: Stats["lost"]): Stats["lost"] => {
  if (a.length === 0 || b.length === 0) return a.length === 0 ? b : a
  const sums = new Map(a)
  for (const [key, count] of b) sums.set(key, (sums.get(key) ?? 0) + count)
  return [...sums]
}

/** Adds the stats `b` to the earlier stats `a`. The sum has the name of `a`. */
export const add = (a: Stats, b: Stats): Stats => ({
  kind: a.kind,
  name: a.name,
  job: a.job,
  calls: a.calls + b.calls,
  errors: a.errors + b.errors,
  conflicts: a.conflicts + b.conflicts,
  roundTrips: a.roundTrips + b.roundTrips,
  times: Histogram.add(a.times, b.times),
  lost: addConflictKeys(a.lost, b.lost),
  detail: b.detail === "" ? a.detail : b.detail,
  course: Course.add(a, b),
  running: Course.later(a.running, b.running)
})

/** Adds the stats that have the same kind, name and job. */
export const sumByName = (all: Iterable<Stats>): Array<Stats> => {
  const sums = new Map<string, Stats>()
  for (const stats of all) {
    const id = JSON.stringify([stats.kind, stats.name, stats.job])
    const before = sums.get(id)
    sums.set(id, before === undefined ? stats : add(before, stats))
  }
  return [...sums.values()]
}

/** The stats of a process or of a step. `atMillis` is when they began, by the store's clock. */
export interface Report {
  readonly atMillis: number
  readonly stats: ReadonlyArray<Stats>
}

const encodeCourse = ({
  fault,
  faults,
  firstMillis,
  firstWaitMillis,
  gapMillis,
  lastMillis,
  stallsMillis,
  streak,
  version,
  waitMillis
}: Course.Course) => [
  [
    firstMillis,
    lastMillis - firstMillis,
    version,
    gapMillis,
    waitMillis,
    faults,
    streak,
    firstWaitMillis,
    ...stallsMillis
  ],
  ...(fault === undefined ? [] : [fault])
]

const encodeStats = ({
  calls,
  conflicts,
  course,
  detail,
  errors,
  job,
  kind,
  lost,
  name,
  roundTrips,
  running,
  times
}: Stats) => [
  kind,
  name.slice(0, maxCharacters),
  job.slice(0, maxCharacters),
  calls,
  errors,
  conflicts,
  roundTrips,
  times,
  lost.toSorted((a, b) => b[1] - a[1]).slice(0, maxConflictKeys),
  detail.slice(0, maxCharacters),
  course === undefined ? [] : encodeCourse(course),
  ...(running === undefined ? [] : [running])
]

const hasProblem = ({ course, running }: Stats): boolean => (course?.fault ?? running) !== undefined

/**
 * The order in which rows are kept if a report is too large. Rows with a fault, or with a call that has not ended, come
 * first. Locks come last, because their names may contain ids, so there may be very many. The others are sorted by
 * their errors and conflicts, then job queues first, because the dashboard's first screen shows them, and then by their
 * calls.
 */
const byPriority = (a: Stats, b: Stats): number =>
  Number(hasProblem(b)) - Number(hasProblem(a)) ||
  Number(isOfLock(a.kind)) - Number(isOfLock(b.kind)) ||
  b.errors + b.conflicts - (a.errors + a.conflicts) ||
  Number(b.kind === "queue") - Number(a.kind === "queue") ||
  b.calls - a.calls

/** Sums up the jobs of each queue beyond its first `maxJobNames` names. */
const limitJobNames = (sorted: ReadonlyArray<Stats>): Array<Stats> => {
  const counts = new Map<string, number>()
  const renamed = sorted.map((stats) => {
    if (stats.job === "" || stats.job === otherNames) return stats
    const count = (counts.get(stats.name) ?? 0) + 1
    counts.set(stats.name, count)
    return count > maxJobNames ? { ...stats, job: otherNames } : stats
  })
  return sumByName(renamed)
}

/**
 * Encodes a report in at most `bytes`, if that has room for one row of each kind. The rows of the lowest priority are
 * summed up as `otherNames`, so the totals stay right.
 */
export const toValue = ({ atMillis, stats }: Report, bytes: number): Value => {
  const sorted = limitJobNames(sumByName(stats).sort(byPriority))
  for (let kept = sorted.length; ; kept = Math.floor(kept * 0.9)) {
    const others = sorted.slice(kept).map((each) => ({
      ...each,
      name: otherNames,
      job: "",
      lost: [],
      detail: "",
      course: undefined,
      running: undefined
    }))
    const value = jsonValue([atMillis, ...sumByName([...sorted.slice(0, kept), ...others]).map(encodeStats)])
    if (value.size <= bytes || kept === 0) return value
  }
}

const isCount = (n: unknown): boolean => Number.isSafeInteger(n) && (n as number) >= 0

const isText = (text: unknown): boolean => typeof text === "string" && text.length <= maxCharacters

const isConflictCount = (pair: unknown): boolean => Array.isArray(pair) && isText(pair[0]) && isCount(pair[1])

const decodeCourse = (row: unknown): Course.Course | undefined => {
  const [counts, given] = Array.isArray(row) ? row : []
  if (!Array.isArray(counts) || counts.length < 8 || !counts.every(isCount)) return undefined
  const [firstMillis, millis, version, gapMillis, waitMillis, faults, streak, firstWaitMillis, ...stalls] = counts
  const waits = { waitMillis, firstWaitMillis, stallsMillis: stalls.slice(0, Course.maxStalls) }
  const { atMillis, cause, process } = given ?? {}
  const fault = isCount(atMillis) && [cause, process].every(isText) ? { atMillis, process, cause } : undefined
  return { firstMillis, lastMillis: firstMillis + millis, version, gapMillis, ...waits, faults, streak, fault }
}

const decodeRunning = ({ atMillis, millis, process }: Course.Running): Course.Running | undefined =>
  [atMillis, millis].every(isCount) && isText(process) ? { atMillis, process, millis } : undefined

const decodeStats = (row: unknown): Stats | undefined => {
  if (!Array.isArray(row)) return undefined
  const [kind, name, job, calls, errors, conflicts, roundTrips, times, lost, detail, course, running] = row
  const isValid =
    kinds.includes(kind) &&
    [name, job, detail].every(isText) &&
    [times, lost].every(Array.isArray) &&
    [calls, errors, conflicts, roundTrips, ...times].every(isCount) &&
    (times[0] ?? 0) + times.length - 1 <= Histogram.bucketCount &&
    lost.every(isConflictCount)
  const latest = { course: decodeCourse(course), running: decodeRunning(running ?? {}) }
  return isValid ? { kind, name, job, calls, errors, conflicts, roundTrips, times, lost, detail, ...latest } : undefined
}

/** Decodes a report, without the rows that this version can't read. Returns `undefined` for any other value. */
export const fromValue = (value: Value): Report | undefined => {
  try {
    // The cast is safe. For any other value, this line throws, or the check of `atMillis` below fails.
    const [atMillis, ...rows] = jsonOf(value) as ReadonlyArray<number>
    return isCount(atMillis) ? { atMillis: atMillis!, stats: rows.flatMap((row) => decodeStats(row) ?? []) } : undefined
  } catch {
    return undefined
  }
}
