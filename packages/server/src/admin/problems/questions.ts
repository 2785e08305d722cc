/**
 * The alert rules of `weft problems`. They ask two questions about each subject, such as a transaction, a queue or a
 * lock: does it fail, and is it overdue? The other files of this folder gather the facts, each for its subject. Pure.
 *
 * The facts are mostly a `Track` (`Past.ts`): the statistics that all processes have reported about the calls of one
 * subject. A *fault* is a call that has failed.
 *
 * The same rules must suit work that runs each millisecond and work that runs once a day. So a subject counts as
 * failing until later calls have succeeded, however long that takes. And it is overdue only by comparison with its own
 * usual times.
 */
import { minOverdueMillis } from "@weft/domain/core/reports/Course"
import * as Histogram from "@weft/domain/core/reports/Histogram"
import { causesOf, type Problem } from "../../protocol/operators/AdminResponses.ts"
import { minutes, roughly, plural } from "../words.ts"
import { dayMillis, gapsOf, hourMillis, recentMillis, sumOf, type Track, usualRun } from "./Past.ts"

export type Subject = Pick<Problem, "collection" | "name" | "subject">
export type Finding = Omit<Problem, keyof Subject>

/**
 * Turns the findings about one subject into problems. Of several findings of one kind ("failing", "overdue" or
 * "paused"), only the first counts, so that one cause gives one line.
 */
export const problemsAbout = (
  subject: Subject,
  ...findings: ReadonlyArray<Finding | false | undefined>
): ReadonlyArray<Problem> => {
  const given = findings.flatMap((finding) => finding || [])
  return Array.from(Map.groupBy(given, ({ kind }) => kind).values(), ([first]) => ({ ...subject, ...first! }))
}

export const withAdvice = (finding: Finding, advice: string): Finding => ({
  ...finding,
  detail: finding.detail === undefined ? advice : `${finding.detail}. ${advice}`
})

// Does it fail? --------------------------------------------------------------------------------------------------------

/**
 * The maximum number of characters of a stored error that are shown. Weft stores fewer, but a user who may write a
 * queue can store anything.
 */
const maxFailureCharacters = 1_000

/** Splits a stored error, as `messageOf` has written it, into its innermost cause and the rest. */
export const causeOf = (failure: string | undefined, where?: string): Pick<Problem, "cause" | "detail"> => {
  const [cause, ...outer] = causesOf(failure?.slice(0, maxFailureCharacters))
  return { cause, detail: [where ?? [], outer].flat().join(". ") || undefined }
}

/** How many faults a subject may have before it counts as failing. `noun` is the word for a call in messages. */
interface Tolerance {
  readonly noun: string
  /** The subject is failing after this many faults in a row. */
  readonly streak: number
  /** Replaces `streak` once the subject has had no call for `recentMillis`. */
  readonly lastStreak: number
  /**
   * The subject is also failing if it has at least `faults` faults, and these are at least `share` of its calls. That
   * ends when calls have succeeded for `healMillis` after the last fault.
   */
  readonly faults: number
  readonly share: number
  readonly healMillis: number
}

const retriedTolerance = { noun: "run", streak: 10, lastStreak: 1, faults: 10, share: 1 / 3, healMillis: 5_000 }

/**
 * The tolerance for each kind of subject. Transactions have the strictest, because their caller sees each fault.
 * Handlers are retried, so they may fail more often. A job may have a long backoff, so one fault that is followed by a
 * pause is not a problem yet.
 */
export const tolerances = {
  transaction: { noun: "call", streak: 1, lastStreak: 1, faults: 3, share: 0, healMillis: recentMillis },
  lock: { ...retriedTolerance, noun: "call", streak: 3 },
  subscription: { ...retriedTolerance, streak: 3 },
  item: retriedTolerance,
  job: { ...retriedTolerance, lastStreak: 3 }
} satisfies Record<string, Tolerance>

/** One failure is not a problem. It takes `failures` of one job or item, or `waiting` that wait for a retry together. */
const repeatedFailure = { failures: 3, waiting: 10 }

/** Once one job or item has failed this many times, the problem is an error instead of a warning. */
const manyFailures = 5

/** Judges the `count` jobs or items that wait for a retry. The worst has failed `times` times. */
export const keepFailing = (count: number, times: number, subject: () => string): Finding | undefined => {
  if (times < repeatedFailure.failures && count < repeatedFailure.waiting) return undefined
  const often = `${count === 1 ? "keeps failing," : "keep failing, up to"} ${times} times so far`
  const message = `${subject()} ${times === 1 ? "have failed and are waiting for a retry" : often}`
  return { kind: "failing", level: times >= manyFailures ? "error" : "warning", message }
}

/** Says why and where the latest call has failed. */
export const lastFault = ({ total }: Track, nowMillis: number): Pick<Problem, "cause" | "detail"> => {
  const fault = total.course?.fault
  if (fault === undefined) return {}
  const agoMillis = nowMillis - fault.atMillis
  return {
    cause: fault.cause,
    detail: `Last in ${fault.process}${agoMillis < 60_000 ? "" : `, ${minutes(agoMillis)} ago`}`
  }
}

export const checkFailing = (
  track: Track | undefined,
  tolerance: Tolerance,
  nowMillis: number
): Finding | undefined => {
  if (track?.total.course?.fault === undefined) return undefined
  const { fault, lastMillis, streak } = track.total.course
  const { noun } = tolerance
  const isInactive = nowMillis - lastMillis >= recentMillis
  const why = { kind: "failing", ...lastFault(track, nowMillis) } as const
  if (streak >= (isInactive ? tolerance.lastStreak : tolerance.streak)) {
    const message = streak === 1 ? `the last ${noun} failed` : `the last ${plural(streak, noun)} failed`
    return { ...why, level: isInactive || streak >= tolerance.faults ? "error" : "warning", message }
  }
  const { calls, course } = (isInactive ? undefined : sumOf(track.recent)) ?? track.days.at(-1)!
  const faults = course?.faults ?? 0
  // If the last run of a handler has succeeded, and none has followed, the retries have recovered from the faults.
  const isHealed = lastMillis - fault.atMillis >= tolerance.healMillis || (isInactive && tolerance.share > 0)
  if (isHealed || faults < Math.max(tolerance.faults, tolerance.share * calls)) return undefined
  return { ...why, level: "warning", message: `${faults.toLocaleString("en")} of ${plural(calls, noun)} failed` }
}

/**
 * The reports show failures until later runs succeed, even if what has failed was skipped or removed. If nothing that
 * waits has failed, the finding is only a warning, and must not cast suspicion on the rest.
 */
export const withoutCulprit = (reported: Finding, noun: string): Finding =>
  withAdvice({ ...reported, level: "warning" }, `No ${noun} is known to fail. This warning ends when runs succeed`)

/**
 * Checks an event that has no successful counterpart, such as a crash. It is a problem if it has happened at least
 * `minCount` times within the last `recentMillis`.
 */
export const checkRecurring = (
  track: Track | undefined,
  minCount: number,
  describe: (count: number) => Omit<Finding, "kind" | "level">
): Finding | undefined => {
  const count = sumOf(track?.recent ?? [])?.calls ?? 0
  return count < minCount ? undefined : { kind: "failing", level: "warning", ...describe(count) }
}

// Is it overdue? -------------------------------------------------------------------------------------------------------

export const overdue = (message: string, rest?: Partial<Finding>): Finding => ({
  kind: "overdue",
  level: "warning",
  message,
  ...rest
})

/** Whether work has waited for too long, or has kept other work waiting. */
export const isLate = (millis: number, usualMillis = 0): boolean =>
  millis >= Math.max(minOverdueMillis, 2 * usualMillis)

/**
 * Whether a run takes too long: ten times the usual time, and at least a minute. If the usual time is not known,
 * because no run has ended yet, the limit is `firstMillis`.
 */
export const isLong = (millis: number, usualMillis: number | undefined, firstMillis = hourMillis): boolean =>
  millis >= (usualMillis === undefined ? firstMillis : Math.max(minOverdueMillis, 10 * usualMillis))

export const describeUsualRun = (millis: number | undefined): string =>
  millis === undefined ? "Its usual duration is not known yet" : `Others took at most ${roughly(millis)}`

/**
 * A process keeps reporting a long call while it runs. If the last such report is older than this, the call has
 * stopped.
 */
const staleReportMillis = 30_000

/** Whether a process still reports a condition, such as being at `maxBusy`. */
export const isOngoing = ({ total }: Track, nowMillis: number): boolean =>
  nowMillis - (total.course?.lastMillis ?? -Infinity) < minOverdueMillis

/**
 * Reports a call that has run for too long. The call is still reported after it has stopped, because an operator may
 * have killed its process for hanging. The problem ends when a later call has ended.
 */
export const checkHanging = (
  track: Track | undefined,
  noun: string,
  nowMillis: number,
  firstMillis?: number
): Finding | undefined => {
  const { course, running } = track?.total ?? {}
  if (running === undefined || !isLong(running.millis, usualRun(track), firstMillis)) return undefined
  const isRunning = nowMillis - running.atMillis < staleReportMillis
  if (!isRunning && running.atMillis < (course?.lastMillis ?? 0)) return undefined
  const message = `a ${noun} ${isRunning ? "has run for" : "was cut off after"} ${minutes(running.millis)}`
  return overdue(message, { detail: `In ${running.process}. ${describeUsualRun(usualRun(track))}` })
}

/**
 * Calls are slow if there were at least `calls` in the last minute, and their median time is at least `millis`, and
 * also at least `times` as long as most earlier calls took.
 */
const slowThresholds = { calls: 5, millis: 1_000, times: 10 }

/**
 * How long the calls of the last minute took. `before` is the latency of most earlier calls, or `undefined` unless that
 * was far lower.
 */
const latencyOf = ({ recent, total }: Track, nowMillis: number) => {
  const latest = sumOf(recent.filter(({ course }) => nowMillis - (course?.lastMillis ?? 0) <= minOverdueMillis))
  if (latest === undefined || latest.times.length === 0) return undefined
  const median = Histogram.percentile(latest.times, 0.5) ?? 0
  // `total` includes the latest calls. If the latest calls are the slowest, this rank gives the 75th percentile of the
  // earlier calls.
  const before = Histogram.percentile(total.times, 0.75 * (1 - latest.calls / total.calls)) ?? 0
  return {
    job: total.job,
    calls: latest.calls,
    median,
    before: median < slowThresholds.times * before ? undefined : before
  }
}

const describeEarlierLatency = (millis: number): string => `Most earlier ones took at most ${roughly(millis)}`

export const checkSlow = (track: Track, nowMillis: number): Finding | undefined => {
  const latency = latencyOf(track, nowMillis)
  if (latency?.before === undefined || latency.calls < slowThresholds.calls || latency.median < slowThresholds.millis)
    return undefined
  return overdue(`calls take ${roughly(latency.median)}`, { detail: describeEarlierLatency(latency.before) })
}

/** Explains a backlog: adds to `sentence` how long the handlers take. Of several tracks, it names the one that keeps them busiest. */
export const withLatency = (sentence: string, tracks: ReadonlyArray<Track>, nowMillis: number): string => {
  const latencies = tracks.flatMap((track) => latencyOf(track, nowMillis) ?? [])
  const [latency] = latencies.toSorted((a, b) => b.calls * b.median - a.calls * a.median)
  if (latency === undefined) return sentence
  const runs = tracks.length > 1 && latency.job !== "" ? `Runs of ${JSON.stringify(latency.job)}` : "Runs"
  return `${sentence}. ${runs} take ${roughly(latency.median)}${latency.before === undefined ? "" : `. ${describeEarlierLatency(latency.before)}`}`
}

/**
 * A subject runs regularly if its longest pause of the day is about the same on at least `days` days, and on at least
 * half of all its days. "About the same" means within `deviation` of the median.
 */
const regularity = { days: 3, deviation: 0.05 }

const weekendMillis = 3 * dayMillis + 2 * hourMillis

/** Reports a subject that used to run regularly and has stopped, as when a cron job outside of Weft is lost. */
export const checkStopped = (track: Track | undefined, nowMillis: number): Finding | undefined => {
  if (track?.total.course === undefined) return undefined
  const { firstMillis, gapMillis, lastMillis } = track.total.course
  const gaps = gapsOf(track).toSorted((a, b) => a - b)
  const median = gaps[gaps.length >> 1]!
  const typicalGaps = gaps.filter(
    (gap) => Math.abs(gap - median) <= Math.max(minOverdueMillis, regularity.deviation * median)
  )
  if (typicalGaps.length < Math.max(regularity.days, gaps.length / 2)) return undefined
  // A subject whose calls span less than five days may be one that pauses at weekends. So allow it a weekend.
  const minSilenceMillis = lastMillis - firstMillis < 5 * dayMillis ? weekendMillis : hourMillis
  if (nowMillis - lastMillis < Math.max(minSilenceMillis, gapMillis + median / 2)) return undefined
  const detail = `It used to run at least every ${roughly(median)}. Check what starts it`
  return overdue(`has not run for ${minutes(nowMillis - lastMillis)}`, { detail })
}
