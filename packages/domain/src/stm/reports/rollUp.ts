/**
 * Aggregates the new reports of all processes into the *history* in the store, and deletes these reports. The history
 * has several *spans* (time series), such as an hour or a day, each with *steps* (time buckets) of equal length. A
 * rollup adds each report to one step of each span, and removes the steps that are too old.
 *
 * `Reporter.ts` rolls up now and then in any process of an administrator, and a server rolls up for its users. If two
 * processes roll up concurrently, the store rejects one of the commits, so no report counts twice.
 *
 * A rollup is not a transaction of the engine. So it neither gets priority nor waits for a transaction that has
 * priority, and no report counts it.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { Journal } from "../../core/commits/Journal.ts"
import type { Limits } from "../../core/commits/Limits.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import * as Cells from "../../core/reports/ReportCells.ts"
import * as Stats from "../../core/reports/Stats.ts"
import type { StoreClient } from "../client/StoreClient.ts"

/** What reports need of `Engine.ts`. */
export interface Engine extends StoreClient {
  readonly commitJournal: (journal: Journal) => Effect.Effect<Version | undefined, StoreError>
}

/** The maximum number of reports that one commit rolls up, and of old steps that it removes from each span. */
const reportsPerCommit = 32

/**
 * Returns the maximum size of a report or of a step, in bytes. One commit of a rollup must fit into a request, although
 * each of its reports may change a step of each span.
 */
export const bytesWithin = ({ requestBytes, valueBytes }: Limits): number =>
  Math.min(Stats.maxBytes, valueBytes, requestBytes / (2 * reportsPerCommit * Cells.allSpans.length))

/** Returns what reports add to each step that is still kept. */
const groupByStep = (reports: ReadonlyArray<Stats.Report>, nowMillis: number) => {
  const steps = new Map<Key, Stats.Report>()
  for (const span of Cells.allSpans) {
    for (const report of reports) {
      const atMillis = Cells.stepAt(span, report.atMillis)
      if (atMillis < Cells.firstStep(span, nowMillis)) continue
      const key = Cells.stepKey(span, atMillis)
      // Keys may be personal data, and are kept for only a week.
      const added = span === "days" ? report.stats.map((each) => ({ ...each, lost: [] })) : report.stats
      steps.set(key, { atMillis, stats: [...(steps.get(key)?.stats ?? []), ...added] })
    }
  }
  return [...steps]
}

/** Rolls up the oldest reports in one commit. Returns whether more reports may be left. */
const rollUpSome = Effect.fnUntraced(function* (engine: Engine) {
  const { backend, limits } = engine
  const { ranges } = yield* backend.read({ keys: [], ranges: [{ ...Cells.newReports, limit: reportsPerCommit }] })
  const entries = ranges[0]!
  if (entries.length === 0) return false
  const nowMillis = engine.nowMillis()
  const steps = groupByStep(
    entries.flatMap((entry) => Cells.newReportAt(entry, nowMillis) ?? []),
    nowMillis
  )
  const stored = yield* backend.read({
    keys: steps.map(([key]) => key),
    ranges: Cells.allSpans.map((span) => ({
      ...Cells.stepsBetween(span, -Infinity, Cells.firstStep(span, nowMillis)),
      limit: reportsPerCommit
    }))
  })
  const journal = new Journal()
  for (const { cell, key } of [...entries, ...stored.ranges.flat()]) {
    journal.addRead(key, cell)
    journal.delete(key)
  }
  for (const [i, [key, { atMillis, stats }]] of steps.entries()) {
    const cell = stored.cells[i]
    const before = (cell && Stats.fromValue(cell.value))?.stats ?? []
    journal.addRead(key, cell)
    journal.set(key, Stats.toValue({ atMillis, stats: [...before, ...stats] }, bytesWithin(limits)))
  }
  journal.add(Cells.rollupsKey, 1)
  return (yield* engine.commitJournal(journal)) !== undefined && entries.length === reportsPerCommit
})

/** Rolls up until no report is left, or another process does the same. Costs one read if there is none. */
export const rollUp = (engine: Engine): Effect.Effect<void, StoreError> =>
  Effect.flatMap(rollUpSome(engine), (hasMore) => (hasMore ? rollUp(engine) : Effect.void))
