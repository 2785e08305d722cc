/** Implements `get` and `list` of a job queue. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { wholeNumber } from "../../../backend/input/numbers.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { successor } from "../../../core/keys/Key.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { attemptsOf, listPositionOf } from "../stored/JobCells.ts"
import { isWaitingOrActive, type StoredJob } from "../stored/JobKeys.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import { copy, decodeProgress } from "../stored/outputs/outputCodec.ts"
import { optionOf, type Outputs } from "../stored/outputs/Outputs.ts"
import type { ListFilter } from "../types/BulkTypes.ts"
import { states } from "../types/JobSchemas.ts"
import type { Job, State } from "../types/JobTypes.ts"
import { searchOf } from "./bulkSteps.ts"
import { findJobs } from "./findJobs.ts"
import { findAddedJob, type JobQueue, lookAtJobs, shownValue } from "./JobQueue.ts"

/** How many jobs or schedules a list has by default. */
export const defaultPageJobs = 100

/** The maximum number of jobs or schedules in one list. They must fit into one response of the store. */
export const maxPageJobs = 10_000

const toJob = <A, B>(queue: JobQueue<A>, results: Outputs<B> | undefined, tx: TxView, stored: StoredJob): Job<A, B> => {
  const { id, metadata } = stored
  const { added, failure, finished, priority, progress, ready, session, started } = metadata
  return {
    id,
    ...(metadata.name !== undefined && { name: metadata.name }),
    // The cast is right, because callers never pass a `used` entry, which only reserves the id of a job that is gone.
    state: metadata.state as State,
    ...shownValue(queue, tx, stored),
    result: optionOf(tx, results, id, metadata.result),
    priority,
    attempts: attemptsOf(metadata),
    failure,
    progress: progress === undefined ? undefined : decodeProgress(id, progress),
    ...(metadata.checkpoint && { checkpoint: copy(metadata.checkpoint.value) }),
    addedMillis: Math.floor(added),
    readyMillis: ready,
    startedMillis: started,
    finishedMillis: finished,
    repeats: metadata.schedule !== undefined,
    maxAttempts: metadata.maxAttempts,
    isCancelling: metadata.cancel !== undefined,
    timeoutMillis: metadata.timeout,
    session,
    group: metadata.group && { ...metadata.group, position: metadata.position },
    // Workflows must tell a job whose group is paused from a follow-up job. Both are blocked without a position.
    ...(metadata.group?.byPriority && { isHeld: metadata.isHeld }),
    children: metadata.children ?? 0,
    parents: (metadata.parents ?? []).map(({ id, queue }) => ({ queue, id }))
  }
}

export const getJob = <A, B>(queue: JobQueue<A>, results: Outputs<B> | undefined, id: string) =>
  queue.base.operation("get", (tx): Option.Option<Job<A, B>> => {
    const first = lookAtJobs(queue, tx, () => findAddedJob(queue, tx, id))
    if (first === undefined || first.metadata.state === "used") return Option.none()
    // If a second job with this id waits to run after the first, the caller gets that newer one.
    return Option.some(toJob(queue, results, tx, queue.cells.nextOf(tx, first) ?? first))
  })

/** Whether a job waits or is active. Unlike `getJob`, this reads one small cell, and no range. */
export const isUnderWay = <A>({ base, cells, ids }: JobQueue<A>, id: string) =>
  base.operation("get", (tx): boolean => {
    // Encoding the id validates it.
    ids.encodeOwn(cells.jobs, id)
    const state = cells.locatedState(tx, id)
    return state !== undefined && isWaitingOrActive(state)
  })

/** Reaches `isUnderWay` from a public handle, whose type hides it. It knows only jobs that were added with an id. */
export const isUnderWayIn = (handle: object, id: string): Effect.Effect<boolean, StoreError, Store> =>
  (handle as { readonly isUnderWay: (id: string) => Effect.Effect<boolean, StoreError, Store> }).isUnderWay(id)

export const listJobs = <A, B>(
  queue: JobQueue<A>,
  results: Outputs<B> | undefined,
  filter: State | ListFilter<A>,
  {
    after,
    limit = defaultPageJobs
  }: { readonly after?: Job<A, B> | undefined; readonly limit?: number | undefined } = {}
) => {
  const { base, catchUp, cells } = queue
  const checkLimit = () => wholeNumber("The limit", limit, 1, maxPageJobs)
  const show = (tx: TxView, jobs: ReadonlyArray<StoredJob>) =>
    base.values.convertAll(jobs, (job) => toJob(queue, results, tx, job))
  if (typeof filter !== "string") {
    const checked = Effect.andThen(
      base.operation("list", (tx) => lookAtJobs(queue, tx, () => catchUp.observe(tx, checkLimit))),
      searchOf("list", filter)
    )
    return Effect.flatMap(checked, (search) => findJobs(queue, search, { after, limit }, show))
  }
  return base.operation("list", (tx): ReadonlyArray<Job<A, B>> => {
    checkLimit()
    if (!states.includes(filter)) throw invalidJobInput(`Jobs have no state ${JSON.stringify(filter)}`)
    const start =
      after === undefined ? cells.lists[filter] : successor(cells.listKey(after.id, listPositionOf(after, filter)))
    const jobs = lookAtJobs(queue, tx, () => catchUp.observe(tx, () => cells.listPage(tx, filter, start, limit)))
    tx.prefetch(cells.valueKeys(jobs), [])
    return show(tx, jobs)
  })
}
