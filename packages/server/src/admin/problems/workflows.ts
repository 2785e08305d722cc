/**
 * Finds the workflows that fail or are overdue. `questions.ts` has the rules. A workflow is a job queue: a dead job is
 * a failed execution, and a job that keeps failing is a stalled one.
 */
import * as Effect from "effect/Effect"
import { InspectJobs } from "@weft/domain/internal"
import * as Workflows from "@weft/domain/internal/Workflows"
import { minutes, plural } from "../words.ts"
import { failuresOf } from "./causes.ts"
import { type JobFacts, checkLongRun, checkQueue } from "./jobs.ts"
import { dayMillis, usualRun } from "./Past.ts"
import {
  problemsAbout,
  type Finding,
  isLong,
  checkStopped,
  overdue,
  tolerances,
  describeUsualRun
} from "./questions.ts"

type Summary = Effect.Success<ReturnType<typeof Workflows.summaryOf>>

/**
 * From this attempt on, a stalled execution is an error instead of a warning. Its backoffs have then taken about a
 * minute. Before that, the cause may be a short outage.
 */
const minAttemptsForError = 9

/** Nothing retries an execution that has ended. So this many defects in a row are an error, as for a transaction. */
const manyDefects = tolerances.transaction.faults

/**
 * Limits for executions that wait for a signal. Signals often come from people, whose speeds vary widely. Until `least`
 * such waits have ended, the usual time is unknown, and a wait may take up to `firstMillis`: a long weekend.
 */
const signalWaits = { least: 5, firstMillis: 3 * dayMillis }

const delayedWithoutTimeout = ({ sample }: JobFacts) =>
  sample.delayed.filter(({ metadata }) => metadata.ready > Number.MAX_SAFE_INTEGER)

/** Reports an execution that waits without a time limit, and for far longer than other executions did. */
const checkLongWait = Effect.fnUntraced(function* (
  { nowMillis, past, queue }: JobFacts,
  found: Workflows.Found,
  withoutTimeout: JobFacts["sample"]["delayed"]
) {
  const track = past.of("signal", queue.name)
  const usual = (track?.total.calls ?? 0) < signalWaits.least ? undefined : usualRun(track)
  const [job] = withoutTimeout.toSorted((a, b) => a.metadata.added - b.metadata.added)
  if (job === undefined || !isLong(nowMillis - job.metadata.added, usual, signalWaits.firstMillis)) return undefined
  // Ignore waits for child workflows, which may sleep for a month. A stuck child is reported under its own workflow.
  const waits = (yield* Workflows.waitsFor(found, job.id)).filter(({ kind }) => kind !== "child")
  if (waits.length === 0) return undefined
  const what = waits.map(({ kind, name }) => `${kind} ${JSON.stringify(name)}`).join(", ")
  return overdue(`an execution has waited ${minutes(nowMillis - job.metadata.added)} for ${what}`, {
    list: "suspended",
    item: job.id,
    detail: `Execution ${job.id}. ${usual === undefined ? "It has no timeout" : describeUsualRun(usual)}`
  })
})

/**
 * Counts a run's time from the end of its last sleep, because a run that sleeps in its worker is not stuck. The job's
 * progress has that time (`RunStorage.ts`).
 */
const sinceLastSleep = ({ id, metadata }: JobFacts["sample"]["active"][number]) => {
  const { progress, started = 0 } = metadata
  return {
    id,
    metadata: { ...metadata, started: Math.max(started, Workflows.isSleep(progress) ? progress.untilMillis : 0) }
  }
}

const whyFailed = Effect.fnUntraced(function* (
  found: Workflows.Found,
  list: "failed" | "stalled",
  jobs: ReadonlyArray<InspectJobs.FailedJob>,
  total: number
) {
  // The error of a stall ends with the command that releases it. With its id, no two stalls would have the same cause.
  const { describe, examples } = failuresOf(jobs, ({ metadata }) =>
    Workflows.whyFailed(metadata)?.replace(/(weft workflow release .*?) \S+ (--gone|with) /, "$1 --all $2 ")
  )
  const stacks = (yield* Effect.forEach(examples, ({ id }) => Workflows.stackOf(found, id))).flatMap((it) => it ?? [])
  return { list, ...describe(plural(total, `${list} execution`), total), ...(stacks.length > 0 && { stacks }) }
})

const failedJobs = (queue: string) =>
  Effect.zipWith(InspectJobs.ended(queue, "dead"), InspectJobs.ended(queue, "cancelled"), (dead, cancelled) => [
    ...dead.found,
    ...cancelled.found
  ])

const failures = Effect.fnUntraced(function* (
  { sample }: JobFacts,
  found: Workflows.Found,
  { counts, retrying }: Summary
) {
  const defects = yield* Workflows.recentDefects(found)
  const failed = counts.failed === 0 ? [] : yield* failedJobs(found.queue)
  const stalled = [...sample.failing, ...retrying]
  const findings: ReadonlyArray<Omit<Finding, "kind"> | false | undefined> = [
    failed.length > 0 && { level: "error", ...(yield* whyFailed(found, "failed", failed, counts.failed)) },
    Math.min(stalled.length, counts.stalled) > 0 && {
      level: stalled.some(({ metadata }) => InspectJobs.attemptsOf(metadata) >= minAttemptsForError)
        ? "error"
        : "warning",
      ...(yield* whyFailed(found, "stalled", stalled, counts.stalled))
    },
    defects && {
      level: defects.streak >= manyDefects ? "error" : "warning",
      list: "ended",
      cause: defects.last,
      message: `${plural(defects.count, "execution")} of the last ${defects.among} ended with a defect`,
      detail: `Execution ${defects.id}${defects.step === undefined ? "" : `, in the step ${JSON.stringify(defects.step)}`}. Its worker's log has the stack trace`
    }
  ]
  return findings.map((finding): Finding | undefined => (finding ? { kind: "failing", ...finding } : undefined))
})

type Blocker = Effect.Success<ReturnType<typeof Workflows.blockedKeys>>["blocked"][number]

const advice: Readonly<Record<Blocker["state"], string>> = {
  failed: "has failed. Resume or interrupt it",
  stalled: "has stalled",
  ended: "has ended in an older release. Start a worker of this release, which frees the key"
}

/** Reports the open keys under which no further execution can start. */
const checkKeys = (blocked: ReadonlyArray<Blocker>): Finding | undefined => {
  const worst = blocked.find(({ state }) => state !== "stalled") ?? blocked[0]
  return (
    worst &&
    overdue(`${plural(blocked.length, "blocked key")}, such as ${JSON.stringify(worst.key)}`, {
      level: worst.state === "stalled" ? "warning" : "error",
      list: worst.state === "ended" ? "suspended" : worst.state,
      detail: `No further execution with this key can start, because execution ${worst.id} ${advice[worst.state]}`
    })
  )
}

export const workflowProblems = Effect.fnUntraced(function* (
  facts: JobFacts,
  found: Workflows.Found,
  summary: Summary
) {
  const { nowMillis, past, queue, sample } = facts
  const subject = { subject: "workflow", collection: queue.name, name: found.name } as const
  const overdueWork = yield* Workflows.overdue(found)
  const suspended = delayedWithoutTimeout(facts)
  const { blocked, waiting } = yield* Workflows.blockedKeys(
    found,
    suspended.map(({ id }) => id)
  )
  const executionFindings = [
    checkKeys(blocked),
    ...(yield* failures(facts, found, summary)),
    overdueWork &&
      overdue(`${plural(overdueWork.count, "execution")} with work that does not end`, {
        level: "error",
        item: overdueWork.id,
        detail: `Execution ${overdueWork.id} has waited for ${overdueWork.what} for longer than settleTime. Nothing is undone until that ends`
      }),
    yield* checkLongRun(facts, sample.active.map(sinceLastSleep), "execution"),
    // One that waits for its key is not at fault, and must not hide the one that has the key.
    yield* checkLongWait(
      facts,
      found,
      suspended.filter(({ id }) => !waiting.includes(id))
    )
  ]
  return [
    ...problemsAbout(
      subject,
      ...(yield* checkQueue(facts, "execution")),
      checkStopped(past.of("queue", queue.name), nowMillis)
    ),
    ...executionFindings.flatMap((finding) => problemsAbout(subject, finding))
  ]
})
