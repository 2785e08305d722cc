/**
 * Reads the metrics history of a store, for the dashboard and `weft problems`. Only an administrator may read it.
 *
 * Each process writes reports of its work to the store (`reports/Reporter.ts`). A *rollup* adds these new reports to
 * the history, and deletes them. The history has several *spans*, such as an hour or a day, and each span has *steps*
 * of equal length. A reader needs both the steps and the reports that no rollup has reached yet.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import type { Version } from "../../core/commits/Version.ts"
import * as Cells from "../../core/reports/ReportCells.ts"
import { type Stats, fromValue, type Report } from "../../core/reports/Stats.ts"
import { Store } from "../../stm/store/Store.ts"

export interface History {
  /** When the first step begins, by the store's clock. */
  readonly startMillis: number
  readonly stepMillis: number
  /** The oldest first. The last has not ended. A name may occur several times in a step. */
  readonly steps: ReadonlyArray<ReadonlyArray<Stats>>
}

export type ReadHistory = (span: Cells.Span) => Effect.Effect<History, StoreError, Store>

/**
 * The range of new reports that a reader adds to the history. The limit is reached only if no process could roll up for
 * a while.
 */
const newReports = { ...Cells.newReports, limit: 1_024 }

/**
 * Makes a function that reads a span of one store. That function keeps the steps that it has read, up to 8 MB for a
 * span. Only a rollup changes steps, and each rollup adds to a counter. So while that counter is unchanged, the
 * function reads only the new reports.
 */
export const reader = (): ReadHistory => {
  const cachedSpans = new Map<
    Cells.Span,
    { readonly rollups: Version | undefined; readonly steps: ReadonlyArray<Report> }
  >()
  return Effect.fnUntraced(function* (span) {
    const { backend } = (yield* Store).engine
    const nowMillis = yield* storeNow(backend)
    const startMillis = Cells.firstStep(span, nowMillis)
    const keys = [Cells.rollupsKey]
    let stored = cachedSpans.get(span)
    let reply = stored && (yield* backend.read({ keys, ranges: [newReports] }))
    if (stored === undefined || reply === undefined || reply.cells[0]?.version !== stored.rollups) {
      reply = yield* backend.read({ keys, ranges: [newReports, Cells.stepsBetween(span, startMillis, Infinity)] })
      stored = {
        rollups: reply.cells[0]?.version,
        steps: reply.ranges[1]!.flatMap(({ cell }) => fromValue(cell.value) ?? [])
      }
      // Without the counter, the history is empty or is being removed. Nothing would signal the end of that removal, so
      // the steps are not cached.
      if (stored.rollups === undefined) cachedSpans.delete(span)
      else cachedSpans.set(span, stored)
    }
    const { stepMillis, steps: length } = Cells.spans[span]
    const steps = Array.from({ length: length + 1 }, (): Array<Stats> => [])
    const reports = [...stored.steps, ...reply.ranges[0]!.flatMap((entry) => Cells.newReportAt(entry, nowMillis) ?? [])]
    for (const { atMillis, stats } of reports) steps[Math.floor((atMillis - startMillis) / stepMillis)]?.push(...stats)
    return { startMillis, stepMillis, steps }
  })
}
