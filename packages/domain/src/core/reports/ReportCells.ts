/**
 * The cells in which a store keeps the metrics of its processes, and their history. A *report* has the stats of one
 * process for a short time (`Stats.ts`). The history sums up the reports of all processes at several resolutions. Each
 * resolution is a *span*, which is divided into *steps* of equal length. Pure.
 *
 * | key | value |
 * |---|---|
 * | `(null, "report", "new", user, stamp)` | a report that is not in the history yet. `user` is `null` for an administrator |
 * | `(null, "report", span, start)` | the sum of all reports in one step of a span |
 * | `(null, "report", "rollups")` | a counter that rises whenever the history changes |
 * | `(null, "report", "probe")` | random bytes, for the moment in which a check for problems tries a write |
 *
 * Reports are appended, so they never conflict. A *rollup* adds them to one step of each span, and deletes them. The spans
 * have 451 steps of at most `maxBytes`, so the history never takes more than 21 MB.
 */
import type { Entry, Range } from "../commits/Commit.ts"
import { type Key, prefixEnd } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import { shared } from "../SystemKeys.ts"
import { type Stats, fromValue, isOfCollection, type Report } from "./Stats.ts"

/** How far the history looks back, and how finely. It has `steps` whole steps, and the one that has not ended. */
export const spans = {
  minutes: { stepMillis: 10_000, steps: 60 },
  hour: { stepMillis: 60_000, steps: 60 },
  day: { stepMillis: 600_000, steps: 144 },
  week: { stepMillis: 3_600_000, steps: 168 },
  /**
   * The baseline against which `weft problems` compares recent stats. It is small, because each check for problems
   * reads it.
   */
  days: { stepMillis: 86_400_000, steps: 14 }
} as const

export type Span = keyof typeof spans

// The cast is right, because `spans` has no other keys.
export const allSpans = Object.keys(spans) as ReadonlyArray<Span>

const newPrefix = shared.reports + encodePart("new")

export const newReports: Range = { start: newPrefix, end: prefixEnd(newPrefix) }

export const newReportsOf = (user: string | undefined): Key => newPrefix + encodePart(user ?? null)

export const rollupsKey: Key = shared.reports + encodePart("rollups")

export const probeKey: Key = shared.reports + encodePart("probe")

/** Returns the start of the step that contains a time. */
export const stepAt = (span: Span, millis: number): number =>
  Math.floor(millis / spans[span].stepMillis) * spans[span].stepMillis

/** Returns the start of the oldest step that is still kept. */
export const firstStep = (span: Span, nowMillis: number): number =>
  stepAt(span, nowMillis) - spans[span].steps * spans[span].stepMillis

export const stepKey = (span: Span, startMillis: number): Key =>
  shared.reports + encodePart(span) + encodePart(startMillis)

export const stepsBetween = (span: Span, fromMillis: number, beforeMillis: number): Range => ({
  start: stepKey(span, fromMillis),
  end: stepKey(span, beforeMillis)
})

/**
 * Puts the user's name before a name in that user's report, so that a user can't forge the stats of others. Names of
 * collections stay as they are, because the server has checked the user's permission for them.
 */
const prefixedWithUser = (user: string, stats: Stats): Stats =>
  isOfCollection(stats.kind) ? stats : { ...stats, name: `${user}: ${stats.name}` }

/**
 * Decodes a new report. A user could fill the store with steps in the future, so the time of a user's report is capped
 * at now.
 */
export const newReportAt = ({ cell, key }: Entry, nowMillis: number): Report | undefined => {
  const report = fromValue(cell.value)
  const user = decodePart(key, newPrefix.length).part
  if (report === undefined) return undefined
  const stats = report.stats.map((each) => ({
    ...each,
    course: each.course && { ...each.course, version: cell.version }
  }))
  if (typeof user !== "string") return { ...report, stats }
  return { atMillis: Math.min(report.atMillis, nowMillis), stats: stats.map((each) => prefixedWithUser(user, each)) }
}
