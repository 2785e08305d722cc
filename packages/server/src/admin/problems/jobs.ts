/**
 * Finds what fails or is overdue in a job queue: the queue itself, each name of its jobs, and its schedules.
 * `questions.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import { InspectJobs } from "@weft/domain/internal"
import type { Problem, Queue } from "../../protocol/operators/AdminResponses.ts"
import { minutes, plural } from "../words.ts"
import { unreadable } from "./items.ts"
import type { CheckContext } from "./CheckContext.ts"
import { deadJobProblems, whyJobsFailed } from "./deadJobs.ts"
import { hourMillis, recentMillis, usualRun, usualWait } from "./Past.ts"
import {
  problemsAbout,
  type Finding,
  causeOf,
  checkFailing,
  isLate,
  isLong,
  checkStopped,
  isOngoing,
  keepFailing,
  overdue,
  checkRecurring,
  tolerances,
  describeUsualRun,
  withLatency,
  withoutCulprit
} from "./questions.ts"

type Jobs = ReadonlyArray<InspectJobs.Job>

export interface JobFacts extends CheckContext {
  readonly queue: Queue
  readonly sample: InspectJobs.Sample
}

/** This many recent crashes of workers are a problem. Fewer are normal, because a deploy may kill a worker or two. */
const manyCrashes = 3

/**
 * A job that is at least an hour old is overdue if its handlers have postponed it this many times. A younger job needs
 * ten times as many postponements.
 */
const manyPostponements = 10

const jobsNamed = (jobs: Jobs, name: string | undefined) => jobs.filter(({ metadata }) => metadata.name === name)

/** Returns the list of the dashboard that has a job. */
const listOf = ({ metadata: { failure, state } }: InspectJobs.Job): string =>
  state !== "delayed" ? state : failure === undefined ? "planned" : "failing"

/**
 * Finds the jobs with one name that need a retry too often. The sample may have only some of them. A job also counts
 * while its retry is next or runs, or the problem would come and go.
 */
const checkRetries = Effect.fnUntraced(function* ({ queue, sample }: JobFacts, name: string | undefined) {
  const delayed = jobsNamed(sample.failing, name)
  const retrying = jobsNamed([sample.next ?? [], sample.active].flat(), name).filter(
    ({ id, metadata }) => metadata.failure !== undefined && !delayed.some((each) => each.id === id)
  )
  const failing = [...delayed, ...retrying].sort((a, b) => (b.metadata.logged ?? 0) - (a.metadata.logged ?? 0))
  const isWholeList = name === undefined && delayed.length === sample.failing.length
  const total = Math.max(isWholeList ? queue.failing : 0, delayed.length) + retrying.length
  const subject = () =>
    `${!isWholeList && sample.failing.length < queue.failing ? "at least " : ""}${plural(total, "job")}`
  const finding = keepFailing(failing.length, failing[0]?.metadata.logged ?? 0, subject)
  if (finding === undefined) return undefined
  const list = delayed.length > 0 ? "failing" : listOf(failing[0]!)
  return { ...finding, list, ...(yield* whyJobsFailed(queue.name, failing, finding.message, total)) }
})

/** Finds failures in the statistics that processes report. They count only if the stored jobs show no problem. */
const checkReports = ({ nowMillis, past, queue, sample }: JobFacts, name: string | undefined): Finding | undefined => {
  const reported = checkFailing(past.of("queue", queue.name, name), tolerances.job, nowMillis)
  if (reported === undefined) return undefined
  const failed = jobsNamed([sample.failing, sample.next ?? [], sample.active].flat(), name).find(
    ({ metadata }) => metadata.failure
  )
  if (failed === undefined) return withoutCulprit(reported, "unfinished job")
  return { ...reported, cause: causeOf(failed.metadata.failure).cause, level: "warning", list: listOf(failed) }
}

const processOf = ({ processNames }: CheckContext, { metadata }: InspectJobs.Job) =>
  Effect.map(processNames, (nameOf) => nameOf?.(metadata.session!) ?? "a process")

/**
 * Reports the oldest of these active jobs if it has run for unusually long. `noun` is the word for a job in the
 * message.
 */
export const checkLongRun = Effect.fnUntraced(function* (facts: JobFacts, jobs: Jobs, noun: string) {
  const [job] = jobs.toSorted((a, b) => a.metadata.started! - b.metadata.started!)
  if (job === undefined) return undefined
  const millis = facts.nowMillis - job.metadata.started!
  const usual = usualRun(facts.past.of("queue", facts.queue.name, job.metadata.name))
  if (!isLong(millis, usual)) return undefined
  const detail = `In ${yield* processOf(facts, job)}. ${describeUsualRun(usual)}. If it is stuck, stop it and give it a timeout`
  return overdue(`${noun} ${JSON.stringify(job.id)} has run for ${minutes(millis)}`, { list: "active", detail })
})

const checkPostponed = ({ nowMillis }: CheckContext, job: InspectJobs.Job) => {
  const [{ id }, { added, postponements = 0 }] = [job, job.metadata]
  const millis = nowMillis - added
  if (!isLate(millis) || postponements < manyPostponements * (millis < hourMillis ? 10 : 1)) return undefined
  return overdue(`job ${JSON.stringify(id)} was postponed ${plural(postponements, "time")} in ${minutes(millis)}`, {
    list: listOf(job),
    item: id
  })
}

/**
 * Explains why no job runs although some are late. If all late jobs are blocked, their groups are the probable cause.
 * Otherwise some job is ready, so either no worker is running or a limit of the queue applies.
 */
const whyIdle = ({ nowMillis, past, queue: { counts, name } }: JobFacts): string => {
  if (past.breakdown("maxBusy", name).some((track) => isOngoing(track, nowMillis)))
    return "No tenant is waking, because the processes are at maxBusy"
  return counts.waiting === 0 && counts.blocked > 0
    ? "No job is running. A group waits while its first job is between two attempts, and during a hold. See `weft job list --failed` and `weft job groups`, and check that a worker is running"
    : "No job is running. Check that a worker is running, and check the queue's limits"
}

/** Returns the list with the late jobs. A job that is due stays delayed until a worker runs. */
const lateListOf = ({ nowMillis, queue: { counts }, sample }: JobFacts): string => {
  const late = [sample.next, sample.delayed[0]].find((job) => job && isLate(nowMillis - job.metadata.ready))
  return late !== undefined ? listOf(late) : counts.blocked > 0 ? "blocked" : "waiting"
}

const isStopped = ({ heldUntilMillis, isPaused }: Queue): boolean => isPaused || heldUntilMillis !== undefined

export const usualWaitIn = ({ nowMillis, past }: CheckContext, queue: string): number =>
  Math.max(0, ...past.breakdown("queue", queue).map((track) => usualWait(track, nowMillis)))

/** Finds the problems of a queue as a whole, and of its workers. */
export const checkQueue = Effect.fnUntraced(function* (facts: JobFacts, noun: string) {
  const { nowMillis, past, queue, sample } = facts
  const { counts, isPaused, name, oldestAgeMillis } = queue
  const paused = (message: string, list?: string): Finding => ({ kind: "paused", level: "warning", list, message })
  const groups = sample.pausedGroups.slice(0, 3).map((group) => JSON.stringify(group))
  const backlog = `${plural(counts.waiting + counts.blocked, noun)} waiting, ${counts.active} active`
  const isLost = sample.active.length > 0 && (yield* facts.lostWorkers)?.queues.has(name) === true
  const usualMillis = usualWaitIn(facts, name)
  const lateMillis = !isStopped(queue) && isLate(oldestAgeMillis, usualMillis) ? yield* InspectJobs.lateMillis(name) : 0
  return [
    isStopped(queue) && {
      ...paused(
        `${isPaused ? "paused" : "on hold"}, with ${plural(counts.waiting, noun)} waiting`,
        counts.waiting > 0 ? "waiting" : undefined
      ),
      ...(isLate(oldestAgeMillis) && { detail: `The oldest has waited for ${minutes(oldestAgeMillis)}` })
    },
    groups.length > 0 &&
      paused(
        `jobs are waiting in ${plural(sample.pausedGroups.length, "paused group")}: ${groups.join(", ")}`,
        "blocked"
      ),
    isLost &&
      overdue(`a worker has died, with ${plural(counts.active, noun)} active`, {
        level: "error",
        list: "active",
        detail: `${yield* processOf(facts, sample.active[0]!)} sends no heartbeat, and no other process has taken over. Start a worker`
      }),
    isLate(lateMillis, usualMillis) &&
      overdue(`${noun}s are ${minutes(lateMillis)} late`, {
        list: lateListOf(facts),
        detail: withLatency(backlog, past.breakdown("queue", name), nowMillis),
        ...(counts.active === 0 && { level: "error", detail: whyIdle(facts) })
      }),
    unreadable(facts, name, noun, counts.delayed + counts.waiting > 0),
    checkRecurring(past.of("crash", name), manyCrashes, (count) => ({
      message: `workers have died ${count} times in ${minutes(recentMillis)}`,
      detail:
        "They crashed or stopped sending heartbeats. Check their memory, and whether a handler blocks the event loop"
    }))
  ]
})

const activeJobOfSchedule = ({ sample }: JobFacts, schedule: string) =>
  sample.active.find(
    ({ id, metadata }) => metadata.scheduled !== undefined && id.slice(0, id.lastIndexOf("@")) === schedule
  )

/**
 * A schedule is overdue if no worker adds its job, or if it has been skipping its scheduled times for longer than its
 * jobs usually take.
 */
const checkSchedule = Effect.fnUntraced(function* (facts: JobFacts, { id, metadata }: InspectJobs.Job) {
  const { nowMillis, past, queue } = facts
  const { last = metadata.added, skipped = 0 } = metadata.schedule ?? {}
  const waitMillis = usualWaitIn(facts, queue.name)
  if (isStopped(queue)) return undefined
  if (isLate(nowMillis - metadata.ready, waitMillis))
    return overdue(`was due ${minutes(nowMillis - metadata.ready)} ago`, {
      level: "error",
      detail: "Check that a worker is running"
    })
  const runMillis = usualRun(past.of("queue", queue.name, metadata.name)) ?? 0
  const { backlog } = metadata
  if ((skipped === 0 && backlog === undefined) || !isLate(nowMillis - last, waitMillis + runMillis)) return undefined
  // After an outage, the times were missed before the job started.
  const active = activeJobOfSchedule(facts, id)
  const job = active && isLate(nowMillis - active.metadata.started!, runMillis) ? active : undefined
  // A schedule that catches up is behind for a good reason, as long as its jobs end.
  if (skipped === 0 && job === undefined) return undefined
  const detail = job
    ? `Job ${JSON.stringify(job.id)} has run for ${minutes(nowMillis - job.metadata.started!)} in ${yield* processOf(facts, job)}. If it is stuck, cancel it and give the schedule a timeout`
    : "Its last job had not finished, or no worker ran in time"
  return overdue(
    skipped === 0 ? `is ${minutes(nowMillis - backlog!.next)} behind` : `has skipped ${plural(skipped, "time")}`,
    {
      level: job ? "error" : "warning",
      list: job && "active",
      detail
    }
  )
})

/**
 * Reports the oldest job in the queue's outbox, which has the jobs sent to other partitions, if that job is late. A job
 * that can't be relayed stays there forever.
 */
const checkOutbox = ({ nowMillis, sample }: JobFacts): Finding | undefined => {
  const late = sample.sent.filter(({ sentMillis }) => isLate(nowMillis - sentMillis))
  const [job] = late.toSorted((a, b) => a.sentMillis - b.sentMillis)
  if (job === undefined) return undefined
  const others = late.length > 1 ? ` Jobs for ${plural(late.length - 1, "other partition")} are late, too.` : ""
  const waited = minutes(nowMillis - job.sentMillis)
  return overdue(`job ${JSON.stringify(job.id)} has waited for ${waited} to be sent to partition ${job.target}`, {
    level: "error",
    detail: `It is not lost.${others} Check that a worker is running, and that the partition responds. A worker that can't read the job logs why`
  })
}

export const jobProblems = Effect.fnUntraced(function* (facts: JobFacts) {
  const { nowMillis, past, queue, sample } = facts
  const { name: collection } = queue
  const problems: Array<Problem> = []
  for (const schedule of sample.schedules)
    problems.push(
      ...problemsAbout({ subject: "schedule", collection, name: schedule.id }, yield* checkSchedule(facts, schedule))
    )
  // Avoid reporting the same cause twice. `reportedJobs` has the active jobs that the problem of a schedule names
  // already.
  const reportedJobs = new Set(
    problems.flatMap(({ list, name }) => (list === "active" ? [activeJobOfSchedule(facts, name!)] : []))
  )
  // If nothing but schedules is late, their own problems say so, and the queue needs no line about late jobs.
  const isOnlySchedules = problems.length > 0 && queue.counts.waiting + queue.counts.blocked === 0
  const queueLevelProblems = problemsAbout({ subject: "job", collection }, ...(yield* checkQueue(facts, "job")))
  problems.push(
    ...queueLevelProblems.filter(({ kind, list }) => !isOnlySchedules || kind !== "overdue" || list === "active")
  )
  // If the queue or a schedule has a problem, that is probably also why some jobs have stopped running.
  const explainsSilence = problems.length > 0
  problems.push(...problemsAbout({ subject: "job", collection }, checkOutbox(facts)))
  const dead: ReadonlyArray<Problem> = yield* deadJobProblems(queue)
  problems.push(...dead)
  const names = new Set([
    ...[sample.failing, sample.next ?? [], sample.active, sample.delayed].flat().map(({ metadata }) => metadata.name),
    ...past.breakdown("queue", collection).map(({ total }) => total.job || undefined)
  ])
  for (const name of names) {
    const subject = { subject: "job", collection, name } as const
    const active = jobsNamed(sample.active, name).filter((job) => !reportedJobs.has(job))
    problems.push(
      ...problemsAbout(
        subject,
        yield* checkRetries(facts, name),
        !dead.some((each) => each.name === name) && checkReports(facts, name),
        yield* checkLongRun(facts, active, "job"),
        ...jobsNamed(sample.delayed, name).map((job) => checkPostponed(facts, job)),
        !explainsSilence &&
          jobsNamed(sample.schedules, name).length === 0 &&
          checkStopped(past.of("queue", collection, name), nowMillis)
      )
    )
  }
  return problems
})
