/**
 * Groups the reports of all processes by what they are about, such as one transaction or one queue, and computes which
 * run times and waits are usual for each. Pure.
 *
 * The stats of a collection can be broken down: a job queue by the names of its jobs, a topic by its
 * subscriptions, a tuple space by its kinds of tuples. `Stats.job` has that name. `Stats.course` has the
 * times of the first and the last call, the longest gap between calls, and the longest waits.
 */
import * as Histogram from "@weft/domain/core/reports/Histogram"
import { add, type Kind, type Stats, sumByName } from "@weft/domain/core/reports/Stats"
import type { InspectHistory } from "@weft/domain/internal"

export const recentMillis = 300_000
export const hourMillis = 3_600_000
export const dayMillis = 24 * hourMillis

/**
 * The time series of one subject: a transaction, a lock, a collection, or one entry in the breakdown of a collection.
 */
export interface Track {
  /** The sum of all its reports of the last two weeks. */
  readonly total: Stats
  /** One sum for each day on which the subject had calls, the oldest first. */
  readonly days: ReadonlyArray<Stats>
  /** Its reports within `recentMillis`, the oldest first. */
  readonly recent: ReadonlyArray<Stats>
}

const idOf = ({ kind, name }: Pick<Stats, "kind" | "name">): string => `${kind} ${name}`

export const sumOf = (all: ReadonlyArray<Stats>): Stats | undefined => (all.length === 0 ? undefined : all.reduce(add))

export class Past {
  readonly recent: InspectHistory.History
  readonly all: ReadonlyArray<Track>
  private readonly byName: ReadonlyMap<string, ReadonlyArray<Track>>

  constructor(minutes: InspectHistory.History, days: InspectHistory.History) {
    this.recent = { ...minutes, steps: minutes.steps.slice(-recentMillis / minutes.stepMillis) }
    const byTrack = (all: ReadonlyArray<Stats>) => Map.groupBy(all, (each) => JSON.stringify([idOf(each), each.job]))
    const recent = byTrack(this.recent.steps.flat())
    this.all = Array.from(byTrack(days.steps.flatMap(sumByName)), ([id, own]) => ({
      total: own.reduce(add),
      days: own.filter(({ course }) => course !== undefined),
      recent: recent.get(id) ?? []
    }))
    this.byName = Map.groupBy(this.all, ({ total }) => idOf(total))
  }

  /** All tracks of a collection. */
  breakdown(kind: Kind, name: string): ReadonlyArray<Track> {
    return this.byName.get(idOf({ kind, name })) ?? []
  }

  // Returns one track. `job` selects an entry in the breakdown of a collection.
  of(kind: Kind, name: string, job = ""): Track | undefined {
    return this.breakdown(kind, name).find(({ total }) => total.job === job)
  }
}

/**
 * Returns the baseline, given the worst figure of each day. This is the highest figure, or the second highest if there
 * are at least three days, so that one bad day doesn't make the next one look usual.
 */
const baselineOf = (byDay: ReadonlyArray<number>): number | undefined =>
  byDay.toSorted((a, b) => b - a)[byDay.length < 3 ? 0 : 1]

/** Returns how long the longest call of a day usually runs, in milliseconds. */
export const usualRun = (track: Track | undefined): number | undefined =>
  baselineOf(track?.days.flatMap(({ times: minOccurrences }) => Histogram.percentile(minOccurrences, 1) ?? []) ?? [])

/**
 * Returns, for each day with calls, the longest pause between two calls. A pause counts for the day on which it ends.
 */
export const gapsOf = ({ days }: Track): ReadonlyArray<number> =>
  days.map(({ course }, i) =>
    Math.max(course!.gapMillis, course!.firstMillis - (days[i - 1] ?? days[i]!).course!.lastMillis)
  )

/**
 * Returns the longest of these waits that has recurred, or 0. A single outage must not raise the baseline. So a
 * wait must have occurred at least three times, and at least once per three days of the track. `maxOccurrences` caps
 * that count for a track with few calls. Waits that last days can't occur that often, so two waits of at least half a
 * week each are enough.
 */
const longestRecurring = ({ days }: Track, waits: ReadonlyArray<number>, maxOccurrences = Infinity): number => {
  const minOccurrences = Math.min(maxOccurrences, Math.max(3, Math.ceil(days.length / 3)))
  const hasRecurred = (millis: number, i: number) => i + 1 >= minOccurrences || (i === 1 && 2 * millis >= 7 * dayMillis)
  return waits.toSorted((a, b) => b - a).find(hasRecurred) ?? 0
}

const dayOf = ({ course }: Stats): number => Math.floor(course!.firstMillis / dayMillis)

const isWeekApart = (earlier: Stats, later: Stats): boolean => dayOf(later) - dayOf(earlier) === 7

/**
 * Returns the longest wait of over a day that has recurred a week later, or 0. The two weeks of reports have only two
 * weekends, which is too few for `longestRecurring`.
 */
const weekendWait = ({ days }: Track): number => {
  const waits = days.flatMap((day) =>
    days
      .filter((later) => isWeekApart(day, later))
      .map((later) => Math.min(day.course!.waitMillis, later.course!.waitMillis))
  )
  return Math.max(0, ...waits.filter((millis) => millis > dayMillis))
}

/**
 * Returns how long jobs or messages usually wait for their handler, in milliseconds. They may wait for a worker that
 * cron starts (`stallsMillis`), or behind a daily backlog.
 *
 * Today's backlog does not count. If it grew, it would raise the usual wait, and so never look late.
 */
export const usualWait = (track: Track | undefined, nowMillis: number): number => {
  if (track?.total.course === undefined) return 0
  const { firstWaitMillis, stallsMillis } = track.total.course
  const todayMillis = nowMillis - (nowMillis % dayMillis)
  const daily = track.days.flatMap(({ course }) => (course!.firstMillis < todayMillis ? [course!.waitMillis] : []))
  const forWorker = longestRecurring(track, [firstWaitMillis, ...stallsMillis], Math.max(2, track.total.calls))
  return Math.max(forWorker, longestRecurring(track, daily), weekendWait(track))
}

/**
 * A consumer is *prompt* on a day if its first and its last take are within this time of the first and the last offer.
 */
const promptMillis = 60_000

/**
 * Like `usualWait`, for the items of queues and tuple spaces, whose waits are not reported. If the consumer is prompt
 * on at least half of its days, items usually don't wait at all. Otherwise it seems to run only now and then, and the
 * usual wait is the longest recurring pause between its takes.
 */
export const usualItemWait = (offers: Track | undefined, takes: Track | undefined): number => {
  if (offers === undefined || takes === undefined) return 0
  const isPrompt = ({ course }: Stats, end: "firstMillis" | "lastMillis") =>
    offers.days.some((day) => Math.abs(day.course![end] - course![end]) <= promptMillis)
  const promptDays = takes.days.filter((day) => isPrompt(day, "firstMillis") && isPrompt(day, "lastMillis"))
  if (2 * promptDays.length >= takes.days.length) return 0
  // Two weeks show only one pause of a consumer that runs weekly.
  const isWeekly = takes.days.length === 2 && isWeekApart(takes.days[0]!, takes.days[1]!)
  return longestRecurring(takes, takes.total.course!.stallsMillis, isWeekly ? 1 : takes.total.calls - 1)
}
