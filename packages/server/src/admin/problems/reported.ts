/**
 * Finds the problems that only show in the statistics which processes report: failing or slow transactions, failing
 * work under locks, hot keys, clock skew, and calls that servers refuse. `questions.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import { isLeadership } from "@weft/domain/core/locks/CoordinationCells"
import { minOverdueMillis } from "@weft/domain/core/reports/Course"
import { otherNames } from "@weft/domain/core/reports/Stats"
import type { Problem } from "../../protocol/operators/AdminResponses.ts"
import { readHotKeys } from "../reports.ts"
import { minutes, plural } from "../words.ts"
import type { CheckContext } from "./CheckContext.ts"
import { dayMillis, recentMillis, type Track } from "./Past.ts"
import {
  problemsAbout,
  checkFailing,
  checkHanging,
  checkStopped,
  checkSlow,
  lastFault,
  isOngoing,
  overdue,
  checkRecurring,
  tolerances
} from "./questions.ts"

/** How many conflicts on a key, or how many refused calls, make a problem. Fewer may be chance. */
const minCounts = { conflicts: 50, refusals: 10 }

/** The maximum number of problems that are listed for each combination of subject, kind and level. */
const maxListed = 20

const hotKeys = Effect.fnUntraced(function* ({ past: { recent } }: CheckContext) {
  if (recent.steps.flat().reduce((all, { conflicts }) => all + conflicts, 0) < minCounts.conflicts) return []
  return (yield* readHotKeys(recent)).flatMap(({ collection, key, losers }) => {
    const worst = losers.filter(({ share }) => share > 0.5)
    if (worst.reduce((all, { lost }) => all + lost, 0) < minCounts.conflicts) return []
    const shares = worst.slice(0, 3).map(({ name, share }) => `${name} loses ${Math.round(100 * share)} %`)
    return problemsAbout(
      { subject: "key", collection, name: key },
      { kind: "failing", level: "warning", message: "most attempts lose a conflict", detail: shares.join(", ") }
    )
  })
})

const atMaxBusy = (tenants: string) =>
  overdue("has been at maxBusy for over a minute, so other tenants may wake late", {
    detail: `The oldest busy tenants are ${tenants}. If their jobs hang, give these a timeout. Otherwise raise maxBusy, or add a process`
  })

const checkTrack = ({ nowMillis, past }: CheckContext, track: Track): ReadonlyArray<Problem> => {
  const { course, detail, job, kind, name } = track.total
  switch (kind) {
    case "transaction":
      return problemsAbout(
        { subject: "transaction", name },
        checkFailing(track, tolerances.transaction, nowMillis),
        checkHanging(track, "call", nowMillis, minOverdueMillis),
        checkSlow(track, nowMillis),
        checkStopped(track, nowMillis)
      )
    case "unnamed": {
      // The successes of a transaction without a name are not reported, so no success can end this problem. It is
      // listed for a day instead. That is long enough for a nightly run to fail again, if it still does.
      if (course?.fault === undefined || nowMillis - course.fault.atMillis > dayMillis) return []
      const message = `has failed ${plural(course.faults, "time")}`
      return problemsAbout(
        { subject: "transaction", name },
        { kind: "failing", level: "warning", message, ...lastFault(track, nowMillis) }
      )
    }
    case "lock": {
      // It is normal for a leader to lose its lock.
      if (isLeadership(name.split("/")[0]!)) return []
      // Callers may have tried the lock long after its last use, and have given up (a skip). Then something still
      // starts the work, so don't report that the work has stopped running.
      const isSkipped =
        (past.of("skip", name)?.total.course?.lastMillis ?? 0) > (course?.lastMillis ?? 0) + recentMillis
      return problemsAbout(
        { subject: "lock", name },
        checkFailing(track, tolerances.lock, nowMillis),
        !isSkipped && checkStopped(track, nowMillis)
      )
    }
    case "refusal":
      return problemsAbout(
        { subject: "store" },
        checkRecurring(track, minCounts.refusals, (calls) => ({
          message: `Servers have refused ${plural(calls, "call")} in ${minutes(recentMillis)} (${name})`,
          detail: `${detail === "" ? "" : `The last was for ${detail}. `}The server log says why`
        }))
      )
    case "clock":
      return problemsAbout(
        { subject: "process", name },
        checkRecurring(track, 1, () => ({
          message: `its clock is ${detail} the store's`,
          detail: "Weft uses the store's clock. Find out which of the two is wrong, and synchronize it"
        }))
      )
    case "maxBusy":
      return problemsAbout(
        { subject: "process", collection: name, name: job },
        isOngoing(track, nowMillis) && atMaxBusy(detail)
      )
    default:
      return []
  }
}

/**
 * Returns all problems that the reports show. Show them only to administrators, because they are not filtered by
 * permissions.
 */
export const reportedProblems = Effect.fnUntraced(function* (context: CheckContext) {
  const found = context.past.all.flatMap((track) => (track.total.name === otherNames ? [] : checkTrack(context, track)))
  const byCategory = Map.groupBy(found, ({ kind, level, subject }) => `${kind} ${level} ${subject}`)
  return [...[...byCategory.values()].flatMap((all) => all.slice(0, maxListed)), ...(yield* hotKeys(context))]
})
