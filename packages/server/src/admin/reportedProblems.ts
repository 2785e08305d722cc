/** Finds the problems that only the reports of processes show. */
import * as Effect from "effect/Effect"
import { add, type Stats, sumByName } from "@weft/domain/core/reports/Stats"
import { InspectCollections, type InspectHistory, InspectJobs } from "@weft/domain/internal"
import type { Problem, Queue } from "../protocol/AdminAnswers.ts"
import { manyAtOnce } from "./manyCollections.ts"
import { statsOf, hotKeysOf } from "./reports.ts"
import type { Read, Viewer } from "./Viewer.ts"
import { minutes, roughly, some } from "./words.ts"

/** What was reported longer ago is no problem any more. */
const recentMillis = 300_000

/** With fewer losses, refusals or failed runs, it may be chance. */
const least = { losses: 50, refusals: 10, failures: 10 }

/** A run is too long if it takes `millis`, and `times` the p99 of at least `runs` others on the last day. */
const longRun = { millis: 60_000, times: 10, runs: 20 }

/** Most clocks that are listed. */
const maxClocks = 10

const checkKeys = Effect.fnUntraced(function* (recent: InspectHistory.History, sums: ReadonlyArray<Stats>) {
  if (sums.reduce((all, { conflicts }) => all + conflicts, 0) < least.losses) return []
  return hotKeysOf(recent, yield* InspectCollections.kinds).flatMap(({ collection, key, losers }): Array<Problem> => {
    const worst = losers.filter(({ share }) => share > 0.5)
    if (worst.reduce((all, { lost }) => all + lost, 0) < least.losses) return []
    const shares = worst.slice(0, 3).map(({ name, share }) => `${name} loses ${Math.round(100 * share)} %`)
    const message = `most attempts lose on ${JSON.stringify(key)}`
    return [{ kind: "hotKey", level: "warning", collection, key, message, detail: shares.join(", ") }]
  })
})

const checkRefusals = (sums: ReadonlyArray<Stats>): ReadonlyArray<Problem> =>
  sums
    .filter(({ calls, kind }) => kind === "refusal" && calls >= least.refusals)
    .map(({ calls, detail, name }) => ({
      kind: "refusals",
      level: "warning",
      message: `Servers have refused ${some(calls, "call")} in ${minutes(recentMillis)} (${name})`,
      detail: `${detail === "" ? "" : `The last was of ${detail}. `}The log of the server says why`
    }))

const checkClocks = (sums: ReadonlyArray<Stats>): ReadonlyArray<Problem> =>
  sums
    .filter(({ kind }) => kind === "clock")
    .slice(0, maxClocks)
    .map(({ detail, name }) => ({
      kind: "clock",
      level: "warning",
      message: `The clock of process ${JSON.stringify(name)} is ${detail} the store's`,
      detail: "Weft uses the store's clock. Find out which of the two is wrong, and synchronize it"
    }))

/**
 * Jobs with a short backoff are hardly ever delayed. Slow runs are few in a step, so the last steps are added up. A step in
 * which at least half of the runs have succeeded ends that, so a mend shows at once.
 */
const checkRuns = ({ steps }: InspectHistory.History, { counts, name }: Queue): ReadonlyArray<Problem> => {
  if (counts.waiting + counts.active === 0) return []
  const runs = steps.map((all) => all.filter((each) => each.kind === "queue" && each.name === name))
  let last: Stats | undefined
  for (const step of runs.flatMap(sumByName).reverse()) {
    if (2 * step.errors <= step.calls) return []
    last = last === undefined ? step : add(step, last)
    if (last.errors >= least.failures) break
  }
  if (last === undefined || last.errors < least.failures) return []
  const message = `${Math.round((100 * last.errors) / last.calls)} % of the runs fail`
  return [{ kind: "failingJobs", level: "warning", collection: name, message, detail: last.detail }]
}

const checkLongRun = Effect.fnUntraced(function* (name: string, day: Read<InspectHistory.History>, nowMillis: number) {
  const job = yield* InspectJobs.longestRunning(name)
  if (job === undefined || nowMillis - job.startedMillis < longRun.millis) return []
  const { calls = 0, p99 = Infinity } = statsOf(yield* day, "queue", (each) => each === name).rows[0] ?? {}
  const millis = nowMillis - job.startedMillis
  if (calls < longRun.runs || millis < longRun.times * p99) return []
  const problem: Problem = {
    kind: "longJob",
    level: "warning",
    collection: name,
    message: `job ${JSON.stringify(job.id)} has run for ${minutes(millis)}`,
    detail: `99 % of the runs of the last day took at most ${roughly(p99)}. If it hangs, cancel it, and give the queue a timeout`
  }
  return [problem]
})

/** Needs an administrator's store. A user gets only the problems of `queues`. */
export const reportedProblems = Effect.fnUntraced(function* (
  { user }: Viewer,
  queues: ReadonlyArray<Queue>,
  read: InspectHistory.ReadHistory,
  nowMillis: number
) {
  const history = yield* read("minutes")
  const recent = { ...history, steps: history.steps.slice(-recentMillis / history.stepMillis) }
  const sums = user === undefined ? sumByName(recent.steps.flat()) : []
  const day = yield* Effect.cached(read("day"))
  // Whoever may write a queue can store anything in its cells. `status.ts` reports that.
  const long = yield* Effect.forEach(
    queues.filter(({ counts }) => counts.active > 0),
    ({ name }) => Effect.catchDefect(checkLongRun(name, day, nowMillis), () => Effect.succeed([])),
    manyAtOnce
  )
  return [
    ...queues.flatMap((queue) => checkRuns(recent, queue)),
    ...long.flat(),
    ...(yield* checkKeys(recent, sums)),
    ...checkRefusals(sums),
    ...checkClocks(sums)
  ]
})
