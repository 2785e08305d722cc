/** Shows workflows and their executions to tools for operators, which have no code and no Schema of a workflow. */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type * as DJobs from "../jobs/DJobs.ts"
import { isUnseenById } from "../jobs/operations/isUnseen.ts"
import { isAfter, SeenAt } from "../../stm/context/SeenAt.ts"
import { innermostOf } from "../../stm/reports/faults.ts"
import * as Tx from "../../stm/Tx.ts"
import { backoffsOf } from "./stored/backoffs.ts"
import { choiceOf, type Entry, type Ref, splitLabel, unnamedFinalizers, withPayload } from "./stored/entries.ts"
import {
  codeDefect,
  Executions,
  inCommitOrder,
  maxBackoffMillis,
  now,
  sleepOf,
  suspendedOn,
  type Suspension,
  together,
  waitsForKey
} from "./stored/Executions.ts"
import { Journal } from "./stored/Journal.ts"
import { interruptLine } from "./stored/openLimits.ts"
import { unknownStep } from "./stored/progress.ts"
import { checkRelease, type Release, shownStall, tryRelease } from "./stored/release.ts"
import { removeExecution } from "./stored/remove.ts"
import * as Resume from "./stored/resume.ts"
import { checkedKey } from "./stored/scheduling.ts"
import { awaited, describe, maxWaitsFor, resultOf, timelineOf, notUndone } from "./stored/timeline.ts"
import { listLengthsOf, retriesOf } from "../jobs/inbox/countJobs.ts"

export { isSleep } from "./stored/Executions.ts"
export type { Release }

/**
 * `ready`: it waits for a worker or for its group. `stalled`: its last run has failed, and is retried. `failed`: it
 * waits for `resume` or `interrupt`. `ended`: it has a result, which may be an error.
 */
export type State = "ready" | "running" | "suspended" | "stalled" | "failed" | "ended"

type Job = DJobs.Job<Suspension>

/** What tells whether and why the runs of a job fail. */
interface Run {
  readonly state: string
  readonly failure?: string | undefined
  readonly startedMillis?: number | undefined
}

/** A workflow of which an execution was started in this store. */
export interface Found {
  /** The workflow's tag, or `ENGINE/TAG` if its engine has a `name` other than the default. */
  readonly name: string
  readonly tag: string
  /** The name of the job queue of its runs. */
  readonly queue: string
  readonly executions: Executions
}

/** Describes the workflow with this tag. */
export const of = (executions: Executions, tag: string): Found => ({
  name: Resume.nameOf(executions.name, tag),
  tag,
  queue: `${executions.name}/runs/${tag}`,
  executions
})

/** Finds the workflows among the names of a store's collections. */
export const among = (names: ReadonlyArray<string>): ReadonlyArray<Found> =>
  names.flatMap((journal) => {
    if (!journal.endsWith("/journal")) return []
    const engine = journal.slice(0, -"/journal".length)
    const prefix = `${engine}/runs/`
    return names.flatMap((queue) =>
      queue.startsWith(prefix) ? of(new Executions(engine), queue.slice(prefix.length)) : []
    )
  })

/** Returns the names of the maps in which the engines of these workflows keep their executions. */
export const mapsOf = (workflows: ReadonlyArray<Found>): ReadonlySet<string> =>
  new Set(
    workflows.flatMap(({ executions }) =>
      ["journal", "inbox", "overdue", "results", "ended", "open", "watchers", "waits"].map(
        (map) => `${executions.name}/${map}`
      )
    )
  )

/**
 * Whether an execution counts as stalled. Its job is delayed between retries, but active during each retry, and the
 * execution must not look healthy then. So an active job whose last run has failed counts, too, unless the current run
 * has lasted longer than the longest backoff. Such a run has probably overcome the cause.
 */
const isStalled = ({ failure, startedMillis = 0, state }: Run, nowMillis: number): boolean =>
  failure !== undefined && (state === "delayed" || (state === "active" && nowMillis - startedMillis < maxBackoffMillis))

/** An interrupt during a run adds a job, which is blocked until that run ends. Any other waits for its group. */
const followsRun = ({ group, isHeld, state }: Job): boolean =>
  state === "blocked" && group?.position === undefined && isHeld !== true

const stateOf = (job: Job, nowMillis: number): State => {
  if (isStalled(job, nowMillis)) return "stalled"
  if (job.state === "dead" || job.state === "cancelled") return "failed"
  if (job.state === "active" || followsRun(job)) return "running"
  return job.state === "delayed" ? "suspended" : "ready"
}

/**
 * For each state, a filter that finds all its jobs. It may find jobs of other states, too, so callers check `stateOf`.
 */
const filters: Readonly<Record<Exclude<State, "ended">, DJobs.Filter<Suspension>>> = {
  ready: { state: ["waiting", "blocked"] },
  running: { state: "active" },
  suspended: { state: "delayed" },
  stalled: { state: ["active", "delayed"], error: true },
  failed: { state: ["dead", "cancelled"] }
}

/** A search among blocked or overdue executions looks at this many. */
const maxSearched = 1_000

/**
 * Counts the executions in each state. Also returns the jobs of the stalled ones that are in a retry now.
 *
 * Stalled and suspended executions both have delayed jobs. The queue counts those that have failed.
 */
export const summaryOf = Effect.fnUntraced(function* ({ executions, tag }: Found) {
  const [queue, nowMillis] = [executions.queue(tag), yield* now]
  const [jobs, { active, failing }] = yield* Effect.all([listLengthsOf(queue), retriesOf(queue)], together)
  const retrying = active.filter(({ metadata }) =>
    isStalled({ ...metadata, startedMillis: metadata.started }, nowMillis)
  )
  // The jobs that follow a run come before the blocked queues of the groups.
  const blocked = jobs.blocked > 0 && jobs.active > 0 ? yield* queue.list("blocked", { limit: maxSearched }) : []
  const counts = {
    ready: jobs.waiting + jobs.blocked - blocked.filter(followsRun).length,
    running: Math.max(0, jobs.active - retrying.length),
    suspended: Math.max(0, jobs.delayed - failing),
    stalled: failing + retrying.length,
    failed: jobs.dead + jobs.cancelled
  }
  return { counts, retrying }
})

/**
 * `recentDefects` looks at the latest `maxLatest` executions, and only at those that have ended within `defectMillis`
 * before the very last one.
 */
const [maxLatest, defectMillis] = [200, 3_600_000]

const latestEnded = ({ executions, tag }: Found) =>
  executions.ended.entries({ prefix: [tag], reverse: true, limit: maxLatest })

/** Counts the failures and defects among the last `maxLatest` executions that have ended. */
export const recentErrors = (found: Found) =>
  Effect.map(latestEnded(found), (all) => ({
    count: all.filter(([, kind]) => kind === "failure" || kind === "defect").length,
    among: all.length
  }))

/** How many steps of an execution are searched for its defect. */
const maxSteps = 50

/** Counts the defects among the executions that have ended last, and describes the latest. `undefined` if there is none. */
export const recentDefects = Effect.fnUntraced(function* (found: Found) {
  const [{ executions, tag }, all] = [found, yield* latestEnded(found)]
  const latest = all.filter(([[, endedMillis]]) => endedMillis >= all[0]![0][1] - defectMillis)
  const ids = latest.flatMap(([[, , id], kind]) => (kind === "defect" ? [id] : []))
  const result = ids[0] === undefined ? Option.none() : yield* executions.results.get([tag, ids[0]])
  if (Option.isNone(result)) return undefined
  const last = innermostOf(resultOf(result.value.value).value)
  const steps = yield* executions.journal.entries({ prefix: [tag, ids[0]!, "step"], limit: maxSteps })
  const step = timelineOf(steps, [], 0).findLast(
    ({ outcome, value }) => outcome === "defect" && innermostOf(value) === last
  )
  const streak = Arr.takeWhile(latest, ([, kind]) => kind === "defect").length
  return { count: ids.length, among: latest.length, streak, id: ids[0]!, last, step: step?.name }
})

/**
 * Counts the executions that have waited longer than `settleTime` for a step, a child or an item to stop, up to
 * `maxSearched`, and describes the oldest wait.
 */
export const overdue = Effect.fnUntraced(function* ({ executions, tag }: Found) {
  const nowMillis = yield* now
  const all = yield* executions.overdue.entries({ prefix: [tag], limit: maxSearched })
  const late = all.filter(([, { at }]) => at <= nowMillis).sort(([, a], [, b]) => a.at - b.at)
  // The cast is right, because the kind of an entry says what it has.
  return late[0] && { count: late.length, id: late[0][0][1], what: describe(late[0][1].value as string) }
})

const waitsOf = (job: Job | undefined, nowMillis: number): ReadonlyArray<string> =>
  waitsForKey(job) ? [] : (suspendedOn(job) ?? sleepOf(job, nowMillis)?.waitsFor ?? [])

const shownWaitsOf = (job: Job | undefined, nowMillis: number) =>
  waitsOf(job, nowMillis).slice(0, maxWaitsFor).map(awaited)

/** Returns what a suspended execution waits for. */
export const waitsFor = ({ executions, tag }: Found, id: string) =>
  Effect.zipWith(executions.queue(tag).get(id), now, (job, nowMillis) =>
    shownWaitsOf(Option.getOrUndefined(job), nowMillis)
  )

/**
 * Matches the beginning of the engine's error messages, which names the execution and its state. `whyFailed` removes
 * it, because in a list it would push the cause out of sight.
 */
const preamble = /^\w+: Execution \S+ of workflow ".*?" (has failed, and waits [^.]*\. |has stalled, because |has )?/

/** Returns the cause of a stall or a failure. */
export const whyFailed = (job: Run | undefined): string | undefined =>
  job === undefined || job.state === "cancelled"
    ? `Its job was ${job ? "cancelled" : "removed"}. Resume or interrupt the execution`
    : job.failure?.replace(preamble, "")

/** Returns the error of the last run with its stacks, if a defect has stalled the execution or made it fail. */
export const stackOf = Effect.fnUntraced(function* ({ executions, tag }: Found, id: string) {
  const [failures, halt] = yield* Effect.all(
    [executions.queue(tag).failures(id), executions.entry([tag, id], "halt")],
    together
  )
  const last = failures.at(-1)
  return last?.message.split(":")[0] === codeDefect || halt?.value.isDefect ? last?.cause : undefined
}, Tx.transact)

const rowOfJob = (id: string, job: Job | undefined, nowMillis: number) => ({
  id,
  state: job === undefined ? "failed" : stateOf(job, nowMillis),
  waitsFor: shownWaitsOf(job, nowMillis),
  ...(waitsForKey(job) && { waitsForKey: true }),
  failure: whyFailed(job),
  // 8.64e15 is the latest time that a `Date` can have. A job that is due even later only waits for a signal.
  nextMillis:
    job?.state === "delayed" && job.readyMillis <= 8.64e15
      ? Math.floor(job.readyMillis)
      : sleepOf(job, nowMillis)?.untilMillis
})

const fieldsOfStart = (start: Entry | undefined) => ({
  payload: start && withPayload(start).value,
  startedMillis: start?.at,
  ...(start?.scheduling?.open && { key: start.scheduling.open.key })
})

/** Adds the payload, the open key and the time of its start to each execution. */
const withStarts = <A extends { readonly id: string }>({ executions, tag }: Found, rows: ReadonlyArray<A>) =>
  Effect.map(executions.journal.getMany(rows.map(({ id }) => [tag, id, "start", ""] as const)), (starts) =>
    rows.map((row, i) => ({ ...row, ...fieldsOfStart(Option.getOrUndefined(starts[i]!)) }))
  )

/** Returns a page of the executions that have not ended, and the job after which the next page begins. */
export const unended = Effect.fnUntraced(function* (
  found: Found,
  state: keyof typeof filters,
  page: { readonly after: DJobs.Job<any> | undefined; readonly limit: number }
) {
  const [queue, nowMillis] = [found.executions.queue(found.tag), yield* now]
  const jobs: Array<Job> = []
  // Fetch one job more than the page holds, to learn whether there is a next page.
  for (let { after } = page, limit = page.limit + 1; jobs.length <= page.limit; limit = Math.min(8 * limit, 1_000)) {
    const some = yield* queue.list(filters[state], { after, limit })
    if (some.length === 0) break
    jobs.push(...some.filter((job) => stateOf(job, nowMillis) === state))
    after = some.at(-1)
  }
  const shown = jobs.slice(0, page.limit)
  const rows = yield* withStarts(
    found,
    shown.map((job) => rowOfJob(job.id, job, nowMillis))
  )
  return { rows, last: jobs.length > shown.length ? shown.at(-1) : undefined }
})

/** Returns a page of the executions that have ended, the latest first. */
export const ended = Effect.fnUntraced(function* (found: Found, page: { cursor: string | undefined; limit: number }) {
  const { entries, next } = yield* found.executions.ended.page({ ...page, prefix: [found.tag], reverse: true })
  const rows = entries.map(([[, endedMillis, id], outcome]) => ({ id, state: "ended" as const, outcome, endedMillis }))
  return { rows: yield* withStarts(found, rows), next }
})

/** How many jobs `failureIds` reads at a time. */
const jobsPerPage = 500

/**
 * Returns the ids of all executions in a state, each with the id of its failure. Read all before you change any. An
 * execution that fails again goes to the end of its list, so a caller that resumes each as it reads would never finish.
 */
export const failureIds = Effect.fnUntraced(function* (found: Found, state: keyof typeof filters, error?: string) {
  const [queue, nowMillis] = [found.executions.queue(found.tag), yield* now]
  const filter = { ...filters[state], ...(error !== undefined && { error }) }
  const ids = new Map<string, string>()
  for (let page = yield* queue.list(filter, { limit: jobsPerPage }); page.length > 0;) {
    for (const job of page)
      if (stateOf(job, nowMillis) === state && !ids.has(job.id)) ids.set(job.id, Resume.failureIdOf(job))
    page = yield* queue.list(filter, { after: page.at(-1), limit: jobsPerPage })
  }
  return ids
})

/** Returns the step that an interrupt, a failure or a race waits for, if there is one. */
const finishingStep = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  const label = (yield* executions.entry(ref, "overdue"))?.value
  // The entry `overdue` may briefly outlive its step, so check that the step has not ended.
  const started = label && (yield* executions.entry(ref, "started", splitLabel(label)[1]))?.value
  return started === "running" || started === "waiting" ? [{ kind: "step" as const, name: choiceOf(label!) }] : []
})

/** Returns one row of `unended` or `ended`. `undefined` if there is no such execution. */
export const rowOf = Effect.fnUntraced(function* ({ executions, tag }: Found, id: string) {
  const ref: Ref = [tag, id]
  const [{ job, result }, start] = yield* Effect.all([executions.find(ref), executions.entry(ref, "start")], together)
  if (start === undefined && result === undefined) return undefined
  const ofStart = fieldsOfStart(start)
  if (result !== undefined)
    return { id, state: "ended" as const, outcome: resultOf(result.value).outcome, endedMillis: result.at, ...ofStart }
  const nowMillis = yield* now
  const row = rowOfJob(id, job, nowMillis)
  const [finishing, backoffs] = yield* Effect.all(
    [finishingStep(executions, ref), backoffsOf(executions, ref, waitsOf(job, nowMillis))],
    together
  )
  return { ...row, waitsFor: [...finishing, ...row.waitsFor], ...(backoffs.length > 0 && { backoffs }), ...ofStart }
}, Tx.transact)

const lineOf = ({ tag }: Found, key: string) =>
  // The cast is right, because `checkedKey` throws nothing else.
  Effect.try({ try: () => [tag, checkedKey(key)] as const, catch: (error) => error as StoreError })

/** Returns a page of the executions of an open key that have not ended, in the order of their starts. */
export const ofKey = Effect.fnUntraced(function* (
  found: Found,
  key: string,
  page: { cursor: string | undefined; limit: number }
) {
  const { entries, next } = yield* found.executions.places.map.page({ ...page, prefix: yield* lineOf(found, key) })
  const rows = yield* Effect.forEach(entries, ([, { id }]) => rowOf(found, id), { concurrency: 100 })
  return { rows: rows.flatMap((row) => (row === undefined || row.state === "ended" ? [] : [row])), next }
})

/** Whether an execution has started after an operator has looked. */
const isNew = Effect.fnUntraced(function* ({ journal }: Executions, ref: Ref) {
  const seenAt = yield* SeenAt
  if (seenAt === undefined) return false
  const start = yield* journal.getVersioned([...ref, "start", ""])
  return Option.exists(start, ({ value, version }) => isAfter(seenAt, value.at, version))
})

/** Interrupts the executions of an open key, and returns their ids. */
export const interruptKey = (found: Found, key: string) =>
  Effect.flatMap(lineOf(found, key), (line) =>
    interruptLine(found.executions, line, (ref) => isNew(found.executions, ref))
  )

/** How many failed and stalled executions are searched for blocked keys. */
const maxSuspects = 100

/** Returns the first execution of a key that is full, if none of its admitted executions can end by itself. */
const blockerOf = Effect.fnUntraced(function* (found: Found, key: string) {
  const [{ places }, line] = [found.executions, [found.tag, key] as const]
  const front = yield* places.front(line)
  if (front.length === 0 || !(yield* places.look(line, front.at(-1)![1].max)).isFull) return undefined
  let first
  for (const [, { id }] of front) {
    const { state } = (yield* rowOf(found, id)) ?? ({ state: "ended" } as const)
    if (state !== "failed" && state !== "stalled" && state !== "ended") return undefined
    first ??= { key, id, state }
  }
  return first
}, Tx.transact)

/**
 * Finds open keys that are blocked, among those of the first failed and stalled executions, and those of the `suspended`
 * ones. Also returns which of the latter wait for their keys.
 */
export const blockedKeys = Effect.fnUntraced(function* (found: Found, suspended: ReadonlyArray<string>) {
  const [{ executions, tag }, queue] = [found, found.executions.queue(found.tag)]
  if (Option.isNone(yield* executions.places.map.first({ prefix: [tag] }))) return { blocked: [], waiting: [] }
  const waiting = yield* Effect.filter(
    suspended,
    (id) => Effect.map(queue.get(id), Option.exists(waitsForKey)),
    together
  )
  const ready = { before: (yield* now) + 2 * maxBackoffMillis }
  const stuck = [filters.failed, { ...filters.stalled, ready }].map((it) => queue.list(it, { limit: maxSuspects }))
  const suspects = [...(yield* Effect.all(stuck, together)).flat(), ...waiting.map((id) => ({ id }))]
  const keys = new Set((yield* withStarts(found, suspects)).flatMap(({ key }) => key ?? []))
  const blockers = yield* Effect.forEach(keys, (key) => blockerOf(found, key), together)
  return { blocked: blockers.filter((it) => it !== undefined), waiting }
})

const entriesOf = ({ inbox, journal }: Executions, ref: Ref) =>
  Effect.map(Effect.all([inCommitOrder(journal, ref), inbox.entries({ prefix: ref })], together), (both) => both.flat())

/** Returns an execution with its time line and its failed runs, all of one moment. `undefined` if there is none. */
export const show = Effect.fnUntraced(function* (found: Found, id: string) {
  const { executions, tag } = found
  const ref: Ref = [tag, id]
  const [row, { job, result }, entries, failures] = yield* Effect.all(
    [rowOf(found, id), executions.find(ref), entriesOf(executions, ref), executions.queue(tag).failures(id)],
    together
  )
  if (row === undefined) return undefined
  const journal = new Journal(entries)
  const end = result && resultOf(result.value)
  const halt = result === undefined ? journal.get("halt")?.value : undefined
  return {
    ...row,
    failureId: Resume.failureIdOf(job),
    result: end?.value,
    steps: halt && Resume.needsStep(halt) ? Resume.stepsOf(halt) : undefined,
    stall: row.state === "stalled" ? shownStall(journal) : undefined,
    canKeepPayload: halt?.refused && true,
    isInterrupting: journal.has("interrupt") && result === undefined,
    owed:
      end?.outcome === "success"
        ? []
        : [...notUndone(journal), ...(journal.has("finalizers") ? [unnamedFinalizers] : [])].map(describe),
    session: job?.state === "active" ? job.session : undefined,
    parents: (journal.get("parents")?.value.all ?? []).map(([workflow, id]) => ({ workflow, id })),
    timeline: timelineOf(entries, waitsOf(job, yield* now), job?.addedMillis ?? 0),
    failures
  }
}, Tx.transact)

/**
 * Interrupts or aborts an execution. Returns `false` if the execution has ended or does not exist.
 *
 * `abort` ends the execution immediately, as interrupted. That needs no worker, and no code that can read the
 * execution. But it runs no compensation. `show` then lists the work that was not compensated, as `owed`.
 */
export const stop = Effect.fnUntraced(function* (
  { executions, tag }: Found,
  id: string,
  action: "interrupt" | "abort"
) {
  const ref: Ref = [tag, id]
  if (action === "interrupt") return yield* executions.resume(ref, "safe")
  const [{ job, result }, start] = yield* Effect.all([executions.find(ref), executions.entry(ref, "start")], together)
  if (start === undefined || result !== undefined) return false
  const journal = new Journal(yield* entriesOf(executions, ref))
  // A run may be in a step that has no journal entry. Record an unknown started step, in case a parent restarts this
  // child.
  const isSuspended = journal.has("halt") || (job?.state === "delayed" && job.failure === undefined)
  if (!isSuspended && journal.has("parents"))
    yield* executions.journal.set([...ref, "started", unknownStep], { at: yield* now, value: "interrupted" })
  for (const [name, { value }] of journal.all("owned"))
    if (value.state !== "stopped" && !journal.has("signal", name)) yield* executions.release(ref, name, value)
  if (journal.has("overdue")) yield* executions.overdue.remove(ref)
  yield* executions.endAsInterrupted(ref, start)
  return true
}, Tx.transact)

/** Lets a failed or stalled execution run again. */
export const resume = ({ executions, tag }: Found, id: string, request?: Resume.Request) =>
  Resume.resume(executions, [tag, id], request)

/** Lets an execution continue that has stalled at work which its code has passed over. */
export const release = Effect.fnUntraced(function* ({ executions, tag }: Found, id: string, request: Release) {
  yield* checkRelease(request)
  const why = yield* tryRelease(executions, [tag, id], request)
  if (why !== undefined)
    return yield* invalidInput(`Execution ${id} of workflow ${JSON.stringify(tag)} was not released, because ${why}`)
})

/** Releases all stalled executions to which `request` applies, and returns how many. */
export const releaseAll = Effect.fnUntraced(function* (found: Found, request: Release) {
  yield* checkRelease(request)
  const seenAt = yield* SeenAt
  const one = Effect.fnUntraced(function* (id: string) {
    if (seenAt !== undefined && (yield* isUnseenById(found.queue, id, seenAt, "delayed"))) return false
    return (yield* tryRelease(found.executions, [found.tag, id], request, true)) === undefined
  })
  const outcomes = yield* Effect.forEach((yield* failureIds(found, "stalled")).keys(), one, { concurrency: 32 })
  return outcomes.filter((isReleased) => isReleased).length
})

/**
 * Returns the id of the execution's current failure. A later `resume` with that `failureId` repeats no newer failure.
 */
export const readFailureId = ({ executions, tag }: Found, id: string) => Resume.readFailureId(executions, [tag, id])

/**
 * Resumes the failed executions whose error contains `error`. They start within the queue's limits. Returns how many
 * were resumed. `left` has the ids of the executions for which an operator must name a step.
 */
export const resumeFailed = Effect.fnUntraced(function* (found: Found, error?: string, keepPayload = false) {
  const { executions, tag } = found
  const [queue, seen] = [executions.queue(tag), yield* failureIds(found, "failed", error)]
  const ids = [...seen.keys()]
  const seenAt = yield* SeenAt
  const resumeOne = Effect.fnUntraced(function* (id: string) {
    if (seenAt !== undefined && (yield* isUnseenById(queue.name, id, seenAt))) return false
    if ((yield* readFailureId(found, id)) !== seen.get(id)) return false
    const halt = yield* executions.entry([tag, id], "halt")
    if (halt && Resume.needsStep(halt.value)) return "left"
    if (halt && keepPayload) yield* Resume.keepPayloads(executions, [tag, id], halt)
    yield* executions.markResumed([tag, id])
    return yield* queue.retry(id)
  }, Tx.transact)
  const outcomes = yield* Effect.forEach(ids, resumeOne, { concurrency: 32 })
  return { resumed: outcomes.filter((it) => it === true).length, left: ids.filter((_, i) => outcomes[i] === "left") }
})

/** Deletes an execution that has ended, so that its idempotency key is free. Returns `false` if there is none. */
export const remove = ({ executions, tag }: Found, id: string, payload?: Schema.Top) =>
  removeExecution(executions, [tag, id], payload)
