/**
 * Answers the first question of the person on call: is anything wrong? This is the one list of problems, for the page,
 * `weft problems` and the alerts. It costs a few reads for each collection.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import {
  InspectHistory,
  InspectInbox,
  InspectJobs,
  InspectProcesses,
  InspectTopics,
  storeNow
} from "@weft/domain/internal"
import * as Workflows from "@weft/domain/internal/Workflows"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { isStoreFailure } from "@weft/domain/internal/errors"
import type { Collection, Status, Subscription, Workflow } from "../protocol/AdminAnswers.ts"
import { maxRows, pageRows, Problem, Queue } from "../protocol/AdminAnswers.ts"
import { partsOf } from "./contents.ts"
import { summaryOf } from "./jobs.ts"
import type { LostWorkers } from "./lostWorkers.ts"
import { lockProblems } from "./lockProblems.ts"
import { manyAtOnce } from "./manyCollections.ts"
import { isSpace, maySee } from "./processes.ts"
import { reportedProblems } from "./reportedProblems.ts"
import { type EntryOf, mayRead, mayWrite, type Read, type Viewer } from "./Viewer.ts"
import { minutes, some } from "./words.ts"

/** A job that could start, or a message, is late once it has waited for this long. */
const lateMillis = 60_000

/** Unread messages that are counted for each subscription. Each is read. */
const maxUnread = 500

/** Refused jobs from SQL that are counted for each queue. Each is read. */
const maxRefused = 20

const storeTime = Effect.flatMap(Store, ({ engine }) => storeNow(engine.backend))

/** Returns how far the subscriptions of a topic are behind: the `maxRows` that are farthest. */
export const subscriptionsOf = ({ handle }: EntryOf<"DTopic">, most = maxUnread): Read<ReadonlyArray<Subscription>> =>
  Effect.zipWith(InspectTopics.lags(handle, maxRows, most), storeTime, (lags, now) =>
    lags.map(({ hasMore, oldestMillis, subscription, unread }) => ({
      name: subscription,
      unread,
      hasMore,
      lagMillis: oldestMillis === undefined ? undefined : Math.max(0, now - oldestMillis)
    }))
  )

/** The page shows a `queue` only if it is neither a `workflow` nor an unreadable `collection`. */
interface Findings {
  readonly problems: ReadonlyArray<Problem>
  readonly queue?: Queue
  readonly workflow?: Workflow
  readonly collection?: Collection
}

/** A worker would take a waiting job. Without one, the late jobs are probably blocked by their groups. */
const whyIdle = ({ blocked, waiting }: Queue["counts"]): string =>
  waiting === 0 && blocked > 0
    ? "No job runs. A group waits while its first job is between two attempts, and during a hold. See `weft job list --failed` and `weft job groups`, and check that a worker runs"
    : "No job runs. Check that a worker runs, and the limits of the queue"

/** One failure is no problem. Jobs keep failing if one has failed so often, or if so many fail at once. */
const keepsFailing = { failures: 3, jobs: 10 }

/** After so many failures of one job, it is an error. */
const manyFailures = 5

const checkFailing = Effect.fnUntraced(function* (collection: string) {
  const { count, worst } = yield* InspectJobs.failing(collection)
  if (worst === undefined || (worst.failures < keepsFailing.failures && count < keepsFailing.jobs)) return undefined
  const times = `${count === 1 ? "" : "up to "}${some(worst.failures, "time")}`
  return {
    kind: "failingJobs",
    level: worst.failures >= manyFailures ? "error" : "warning",
    collection,
    message: `${some(count, "job")} ${count === 1 ? "keeps" : "keep"} failing, ${times} so far`,
    detail: yield* InspectJobs.errorOf(collection, worst.id)
  } satisfies Problem
})

const checkJobs = Effect.fnUntraced(function* (viewer: Viewer, entry: { readonly name: string }) {
  const queue = yield* summaryOf(viewer, entry)
  const { counts, heldUntilMillis, isPaused, name: collection, oldestAgeMillis } = queue
  const problems: Array<Problem> = []
  if (counts.dead > 0) {
    const detail = yield* InspectJobs.errorOfDead(collection)
    const message = some(counts.dead, "dead job")
    problems.push({ kind: "deadJobs", level: "error", collection, message, detail })
  }
  const failing = queue.failing > 0 ? yield* checkFailing(collection) : undefined
  if (failing !== undefined) problems.push(failing)
  if (isPaused || heldUntilMillis !== undefined) {
    const message = `${isPaused ? "paused" : "on hold"}, with ${some(counts.waiting, "job")} waiting`
    problems.push({ kind: "pausedQueue", level: "warning", collection, message })
  } else if (oldestAgeMillis >= lateMillis) {
    const isIdle = counts.active === 0
    problems.push({
      kind: "lateJobs",
      level: isIdle ? "error" : "warning",
      collection,
      message: `jobs are ${minutes(oldestAgeMillis)} late`,
      detail: isIdle ? whyIdle(counts) : undefined
    })
  }
  return { queue, problems } satisfies Findings
})

/** The backoffs before this attempt have taken about a minute. An earlier stall may be a short outage. */
const lateAttempt = 9

/** A dead job of a workflow is a failed execution, and a failing job a stalled one. Its other problems are those of any queue. */
const checkWorkflow = Effect.fnUntraced(function* (viewer: Viewer, entry: EntryOf<"DJobs">, found: Workflows.Found) {
  const [{ problems: ofQueue, queue }, { counts, firstFailed, worstStall }] = yield* Effect.all([
    checkJobs(viewer, entry),
    Workflows.summaryOf(found)
  ])
  const { name: collection } = queue
  const problems = ofQueue.filter(({ kind }) => kind !== "deadJobs" && kind !== "failingJobs")
  if (firstFailed !== undefined) {
    const [message, detail] = [some(counts.failed, "failed execution"), Workflows.whyFailed(firstFailed)]
    problems.push({ kind: "failedExecutions", level: "error", collection, message, detail })
  }
  if (worstStall !== undefined) {
    problems.push({
      kind: "stalledExecutions",
      level: worstStall.attempts >= lateAttempt ? "error" : "warning",
      collection,
      message: `${counts.stalled === Workflows.maxStalled ? "at least " : ""}${some(counts.stalled, "stalled execution")}`,
      detail: Workflows.whyFailed(worstStall)
    })
  }
  const overdue = yield* Workflows.overdue(found)
  if (overdue !== undefined) {
    const message = `${some(overdue.count, "execution")} with work that does not end`
    const detail = `Execution ${overdue.id} has waited for ${overdue.what} for longer than settleTime. Nothing is undone until that ends`
    problems.push({ kind: "unsettledExecutions", level: "error", collection, message, detail })
  }
  const left = yield* Workflows.neverUndone(found)
  if (left !== undefined) {
    const message = `${some(left.count, "execution")} of the last day could not undo everything`
    const detail = `Execution ${left.id} has left ${left.what}. Undo that by hand, and put withCompensation directly around each step`
    problems.push({ kind: "neverUndone", level: "warning", collection, message, detail })
  }
  const defects = yield* Workflows.recentDefects(found)
  if (defects !== undefined) {
    const message = `${some(defects.count, "execution")} of the last ${defects.among} ended with a defect`
    const detail = `${defects.last} in execution ${defects.id}. The log of its worker has the stack`
    problems.push({ kind: "workflowDefects", level: "warning", collection, message, detail })
  }
  return { queue, workflow: { name: found.name, tag: found.tag, queue, counts }, problems } satisfies Findings
})

const problemsOf = (entry: Catalog.Entry): Read<ReadonlyArray<Problem>> => {
  const { name: collection } = entry
  if (entry.kind === "DTopic") {
    return Effect.map(subscriptionsOf(entry, 1), (found) =>
      found.flatMap(({ lagMillis = 0, name }) => {
        const message = `subscriber ${JSON.stringify(name)} is ${minutes(lagMillis)} behind`
        return lagMillis < lateMillis ? [] : [{ kind: "lateSubscription", level: "warning", collection, message }]
      })
    )
  }
  if (entry.kind !== "DQueue" && entry.kind !== "DPriorityQueue") return Effect.succeed([])
  return Effect.map(entry.handle.deadLetters({ limit: pageRows }), (dead) => {
    const message = `${dead.length === pageRows ? "at least " : ""}${some(dead.length, "dead letter")}`
    return dead.length === 0
      ? []
      : [{ kind: "deadLetters", level: "error", collection, message, detail: dead[0]!.failure }]
  })
}

const checkData = Effect.fnUntraced(function* (viewer: Viewer, entry: Catalog.Entry) {
  const { kind, name } = entry
  const actions = mayWrite(viewer, name) ? (["retry", "remove"] as const) : []
  const parts = yield* Effect.forEach(partsOf(entry), (part) =>
    Effect.map(part.count ?? Effect.undefined, (count) => ({
      name: part.name,
      count,
      actions: actions.filter((action) => part[action] !== undefined)
    }))
  )
  return { collection: { name, kind, parts }, problems: yield* problemsOf(entry) } satisfies Findings
})

/** A user who may write a collection can store anything in its cells. */
const validate = Schema.decodeUnknownEffect(
  Schema.Struct({ problems: Schema.Array(Problem), queue: Schema.optional(Queue) })
)

export const check = (
  viewer: Viewer,
  entry: Catalog.Entry | Catalog.Unreadable,
  workflow: Workflows.Found | undefined
): Read<Findings> => {
  const { name } = entry
  const unreadable = (kind: string, problem: string, isFault: boolean): Findings => ({
    collection: { name, kind, parts: [], problem },
    problems: isFault
      ? [{ kind: "unreadable", level: "error", collection: name, message: "can't be read", detail: problem }]
      : []
  })
  // A Schema with a type of the application's own is no fault. The page can't show such jobs, but it can check them.
  const checkUnreadable = ({ reason, storedKind }: Catalog.Unreadable): Read<Findings> => {
    const findings = unreadable(storedKind, reason, storedKind === "")
    if (storedKind !== "DJobs") return Effect.succeed(findings)
    return Effect.map(checkJobs(viewer, entry), (checked) => ({ ...findings, ...checked }))
  }
  const checked: Read<Findings> =
    entry.kind === "unreadable"
      ? checkUnreadable(entry)
      : entry.kind !== "DJobs"
        ? checkData(viewer, entry)
        : workflow
          ? checkWorkflow(viewer, entry, workflow)
          : checkJobs(viewer, entry)
  // What is wrong with one collection must not hide the others.
  return checked.pipe(
    Effect.tap(({ problems, queue }) => Effect.orDie(validate({ problems, queue }))),
    Effect.catchIf(
      (error) => !isStoreFailure(error),
      ({ reason }) => Effect.succeed(unreadable(entry.kind, reason.message, true))
    ),
    Effect.catchDefect((defect) => Effect.succeed(unreadable(entry.kind, String(defect), true)))
  )
}

const checkWorkers = Effect.fnUntraced(function* (queues: ReadonlyArray<Queue>, lostWorkers: Read<LostWorkers>) {
  const busy = queues.filter(({ counts }) => counts.active > 0)
  if (busy.length === 0) return []
  // A client with a user's token may not read the sessions. But then its server gives the jobs back.
  const lost = yield* Effect.catchReason(lostWorkers, "StoreError", "Denied", () => Effect.undefined)
  return busy
    .filter(({ name }) => lost?.queues.has(name))
    .map(({ counts, name }): Problem => ({
      kind: "lostWorker",
      level: "error",
      collection: name,
      message: `a worker has died, with ${some(counts.active, "job")} active`,
      detail: "It sends no heartbeat, and no other process has taken over. Start a worker"
    }))
})

/** Checks the jobs that SQL has added for a queue. Their callers have got no error, so this is where they show. */
const checkInbox = Effect.fnUntraced(function* (collection: string, isKnown: boolean) {
  const [refused, [oldest]] = yield* Effect.all(
    [InspectInbox.list(collection, maxRefused, "refused"), InspectInbox.list(collection, 1, "waiting")],
    { concurrency: 2 }
  )
  const waitedMillis = oldest === undefined ? 0 : (yield* storeTime) - oldest.addedMillis
  const problems: Array<Problem> = []
  const report = (message: string, detail: string) =>
    problems.push({ kind: "inbox", level: "error", collection, message, detail: `${detail}. See \`weft inbox list\`` })
  if (refused.length > 0) {
    const count = `${refused.length === maxRefused ? "at least " : ""}${some(refused.length, "job")}`
    report(`has refused ${count} from SQL`, refused[0]!.error ?? "The row is corrupt")
  }
  if (oldest !== undefined && !isKnown)
    report("SQL has added jobs for an unknown queue", "Check the name in the call of add_job, or start a worker")
  else if (waitedMillis >= lateMillis)
    report(`jobs from SQL are ${minutes(waitedMillis)} late`, "No worker relays them. Check that one runs")
  return problems
})

const checkInboxes = Effect.fnUntraced(function* (
  viewer: Viewer,
  entries: ReadonlyArray<Catalog.Entry | Catalog.Unreadable>,
  inboxes: Read<ReadonlyArray<string>>
) {
  const isQueue = (entry: (typeof entries)[number]) =>
    (entry.kind === "unreadable" ? entry.storedKind : entry.kind) === "DJobs"
  const known = entries.filter(isQueue).map(({ name }) => name)
  // A client with a user's token may ask only for the queues that it can name.
  const names = yield* Effect.catchReason(inboxes, "StoreError", "Denied", () => Effect.succeed(known))
  const readable = names.filter((name) => mayRead(viewer, name))
  return (yield* Effect.forEach(readable, (name) => checkInbox(name, known.includes(name)), manyAtOnce)).flat()
})

/** How long a server uses the requests for locks again, in milliseconds. There may be 100,000. */
const lockRequestsMillis = 5_000

/** Makes the means to read what only an administrator may, in the store of the context. They remember what they read. */
export const makeInsight: Effect.Effect<Insight, never, Store> = Effect.gen(function* () {
  const store = yield* Store
  const asServer = <A>(read: Read<A>) => Effect.provideService(read, Store, store)
  const lockRequests = yield* Effect.cachedWithTTL(asServer(InspectProcesses.lockRequests), lockRequestsMillis)
  return { asServer, history: InspectHistory.reader(), lockRequests }
})

export interface Insight {
  readonly asServer: <A>(read: Read<A>) => Effect.Effect<A, StoreError>
  readonly history: InspectHistory.ReadHistory
  readonly lockRequests: Effect.Effect<ReadonlyArray<InspectProcesses.LockRequest>, StoreError>
}

/** Corrupted cells must not hide the other problems. The command line with a user's token may not read them at all. */
const orUnreadable = ({ user }: Viewer, what: string, check: Read<ReadonlyArray<Problem>>) => {
  const unreadable = (why: string): Read<ReadonlyArray<Problem>> => {
    const detail = user === undefined ? why : undefined
    return Effect.succeed([{ kind: "unreadable", level: "error", message: `The ${what} can't be read`, detail }])
  }
  return check.pipe(
    Effect.catchIf(
      (error) => !isStoreFailure(error),
      ({ reason }) => (reason._tag === "Denied" ? Effect.succeed([]) : unreadable(reason.message))
    ),
    Effect.catchDefect((defect) => unreadable(String(defect)))
  )
}

const failingKinds: ReadonlyArray<Problem["kind"]> = ["failingJobs", "stalledExecutions"]

const checkProcesses = Effect.fnUntraced(function* (
  viewer: Viewer,
  queues: ReadonlyArray<Queue>,
  { asServer, history, lockRequests }: Insight
) {
  const nowMillis = yield* storeTime
  const ofLocks = Effect.map(lockRequests, (all) =>
    lockProblems(
      all.filter((request) => maySee(viewer, request)),
      nowMillis
    )
  )
  const reported = asServer(reportedProblems(viewer, queues, history, nowMillis))
  const checks = [orUnreadable(viewer, "reports", reported), orUnreadable(viewer, "locks", ofLocks)]
  return (yield* Effect.all(checks, { concurrency: 2 })).flat()
})

/**
 * Checks the given collections, and all locks and reports. `ofStore`: what is wrong with the store itself, in words.
 * Without `given`, the store of the context must be an administrator's to show everything.
 */
export const statusOf = Effect.fnUntraced(function* (
  viewer: Viewer,
  entries: ReadonlyArray<Catalog.Entry | Catalog.Unreadable>,
  ofStore: ReadonlyArray<string>,
  lostWorkers: Read<LostWorkers>,
  given?: Insight
) {
  const insight = given ?? (yield* makeInsight)
  const others = entries.filter((entry) => entry.kind !== "unreadable" || !isSpace(entry.storedKind))
  const workflows = new Map(Workflows.among(entries.map(({ name }) => name)).map((each) => [each.queue, each]))
  const findings = yield* Effect.forEach(others, (entry) => check(viewer, entry, workflows.get(entry.name)), manyAtOnce)
  const queues = findings.flatMap(({ queue }) => queue ?? [])
  const problems = [
    ...ofStore.map((message): Problem => ({ kind: "store", level: "error", message })),
    ...(yield* checkWorkers(queues, lostWorkers)),
    ...(yield* checkInboxes(viewer, entries, insight.asServer(InspectInbox.queues))),
    ...findings.flatMap((each) => each.problems)
  ]
  // The jobs themselves tell more of their failures than the reports do.
  const failing = new Set(
    problems.filter(({ kind }) => failingKinds.includes(kind)).map(({ collection }) => collection)
  )
  for (const problem of yield* checkProcesses(viewer, queues, insight))
    if (problem.kind !== "failingJobs" || !failing.has(problem.collection)) problems.push(problem)
  return {
    user: viewer.user?.name,
    mayWrite: !viewer.isReadOnly && (viewer.user === undefined || entries.some(({ name }) => mayWrite(viewer, name))),
    problems: problems.sort((a, b) => Number(a.level === "warning") - Number(b.level === "warning")),
    queues: findings.flatMap(({ collection, queue, workflow }) => ((workflow ?? collection) ? [] : (queue ?? []))),
    workflows: findings.flatMap(({ workflow }) => workflow ?? []),
    collections: findings.flatMap(({ collection }) => collection ?? []),
    hasSpaces: others.length < entries.length,
    nowMillis: yield* storeTime
  } satisfies Omit<Status, "store">
})
