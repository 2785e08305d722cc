/** Sorts what processes have reported by name, and says what is usual for each. Pure. */
import * as Histogram from "@weft/domain/core/reports/Histogram"
import { add, type Kind, type Stats, sumByName } from "@weft/domain/core/reports/Stats"
import type { InspectHistory } from "@weft/domain/internal"

export const recentMillis = 300_000
export const hourMillis = 3_600_000
export const dayMillis = 24 * hourMillis

/** The past of one name. */
export interface Track {
  /** The sum of two weeks. */
  readonly total: Stats
  /** The days on which it was called, the oldest first. */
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
    const byPart = (all: ReadonlyArray<Stats>) => Map.groupBy(all, (each) => JSON.stringify([idOf(each), each.job]))
    const recent = byPart(this.recent.steps.flat())
    this.all = Array.from(byPart(days.steps.flatMap(sumByName)), ([id, own]) => ({
      total: own.reduce(add),
      days: own.filter(({ course }) => course !== undefined),
      recent: recent.get(id) ?? []
    }))
    this.byName = Map.groupBy(this.all, ({ total }) => idOf(total))
  }

  /** The tracks of all parts of a collection. */
  parts(kind: Kind, name: string): ReadonlyArray<Track> {
    return this.byName.get(idOf({ kind, name })) ?? []
  }

  of(kind: Kind, name: string, part = ""): Track | undefined {
    return this.parts(kind, name).find(({ total }) => total.job === part)
  }
}

/**
 * Returns what is usual, from the worst figure of each day: the highest of these. One bad day must not make the next
 * bad day look usual, so from three days on it is the second highest.
 */
const usual = (byDay: ReadonlyArray<number>): number | undefined =>
  byDay.toSorted((a, b) => b - a)[byDay.length < 3 ? 0 : 1]

/** For how long its longest calls usually run. */
export const usualRun = (track: Track | undefined): number | undefined =>
  usual(track?.days.flatMap(({ times }) => Histogram.percentile(times, 1) ?? []) ?? [])

/** The longest time without a call that has ended on each day. */
export const gapsOf = ({ days }: Track): ReadonlyArray<number> =>
  days.map(({ course }, i) =>
    Math.max(course!.gapMillis, course!.firstMillis - (days[i - 1] ?? days[i]!).course!.lastMillis)
  )

/**
 * For how long its work usually waits. A backlog that grows would excuse itself. So today's waits count only as far as
 * nothing ran, as between two runs of a cron job.
 */
export const usualWait = (track: Track | undefined, nowMillis: number): number => {
  if (track === undefined) return 0
  const [gaps, todayMillis] = [gapsOf(track), nowMillis - (nowMillis % dayMillis)]
  const waits = track.days.map(({ course }, i) =>
    Math.min(course!.waitMillis, course!.firstMillis < todayMillis ? Infinity : gaps[i]!)
  )
  return usual(waits) ?? 0
}

/** A consumer is prompt if it begins and ends its day within this time of the producers. */
const promptMillis = 60_000

/** The same for items, which have no time. They wait for the next visit of a consumer that is not prompt. */
export const usualItemWait = (offers: Track | undefined, takes: Track | undefined): number => {
  if (offers === undefined || takes === undefined) return 0
  const isPrompt = ({ course }: Stats, end: "firstMillis" | "lastMillis") =>
    offers.days.some((day) => Math.abs(day.course![end] - course![end]) <= promptMillis)
  const promptDays = takes.days.filter((day) => isPrompt(day, "firstMillis") && isPrompt(day, "lastMillis"))
  return 2 * promptDays.length >= takes.days.length ? 0 : (usual(gapsOf(takes)) ?? 0)
}
