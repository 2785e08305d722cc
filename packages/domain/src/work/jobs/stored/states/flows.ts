/**
 * Stores *flows*, in which a job waits for other jobs, its *children*, and gets their results. `JobStates.ts` calls
 * these functions when a parent is added, and when a child ends or is retried.
 *
 * The parent's queue has a cell for each child. That cell is *pending* until the child has ended. Then it is *settled*,
 * and has the child's outcome, so the child itself may be deleted.
 *
 * A parent waits for a job, not for an id: the link is in the metadata of the job that had the id when the parent was
 * added. A job that replaces that child inherits its links.
 *
 * The metadata of a child names its parents, which may be in other queues. A user who may write the child's queue could
 * forge such a link. So a child changes only a pending cell that names this child.
 *
 * A child that ends must find out whether any sibling is still pending. A counter would make all children conflict.
 * Instead the child reads the pending cell with the highest index. Children mostly end in their order, so that cell
 * changes rarely. Children exist before their parent, so there are no cycles.
 */
import * as Schema from "effect/Schema"
import type { Range } from "../../../../core/commits/Commit.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { OnChildFailure } from "../../types/AddTypes.ts"
import * as JobSchemas from "../../types/JobSchemas.ts"
import type { JobRef } from "../../types/JobTypes.ts"
import { isDone, JobCells, marker } from "../JobCells.ts"
import { keysAfter, type StoredJob } from "../JobKeys.ts"
import type { JobMetadata, ParentLink } from "../JobValue.ts"
import { invalidJobInput, jobLimitExceeded } from "../newJob.ts"
import { Output } from "../outputs/outputCodec.ts"
import { readInSteps } from "../../../../stm/operations/pagesByBytes.ts"

/**
 * The maximum number of children of one job. One commit must be able to add them with their parent, with up to 5 writes
 * for each, and to delete all their cells. The default limits of every store allow that.
 */
const maxChildren = 10_000

/** The maximum number of parents of one job. The job's metadata names them all. */
export const maxParents = 64

/** What a parent stores of a child. */
export const StoredChild = Schema.Struct({
  ...JobSchemas.JobRef.fields,
  state: JobSchemas.ChildState,
  /** Whether the parent starts without a result of this child. */
  isOptional: Schema.optionalKey(Schema.Boolean),
  failure: Schema.optionalKey(Schema.String),
  result: Schema.optionalKey(Output)
})
export type StoredChild = typeof StoredChild.Type

export interface Children {
  readonly jobs: ReadonlyArray<JobRef>
  readonly onFailure: OnChildFailure
}

/**
 * The link to a parent whose child has just ended. If `failure` is set, the parent must not start, and this says why.
 */
export interface Settled extends ParentLink {
  readonly failure: string | undefined
}

/** How a child has ended. */
type ChildOutcome = Pick<JobMetadata, "failure" | "result"> & { readonly state: string }

const nameOf = ({ id, queue }: JobRef): string => `job ${JSON.stringify(id)} of ${JSON.stringify(queue)}`

/** Caches the key prefix of the parent that was used last. The children of one parent mostly end together. */
let last = { queue: "", id: "", prefix: encode(["", null, "children", ""]) }

const childrenPrefixOf = ({ id, queue }: JobRef): Key => {
  if (id !== last.id || queue !== last.queue) last = { queue, id, prefix: encode([queue, null, "children", id]) }
  return last.prefix
}

/** Returns the key of a job's *locator*: the cell under its id that says where the job is stored. */
const locatorOf = ({ id, queue }: JobRef): Key => encode([queue, true, id])

export const childKey = (parent: JobRef, isSettled: boolean, index: number): Key =>
  childrenPrefixOf(parent) + encodePart(isSettled) + encodePart(index)

/** Returns the range of a parent's pending children, the last one first. */
export const lastPending = (parent: JobRef, limit: number): Range => ({
  ...keysAfter(childrenPrefixOf(parent) + encodePart(false)),
  reverse: true,
  limit
})

export const hasPending = (tx: TxView, parent: JobRef): boolean => tx.range(lastPending(parent, 1)).length > 0

const byParent = <A extends JobRef>(links: ReadonlyArray<A>): Iterable<ReadonlyArray<A>> =>
  Map.groupBy(links, childrenPrefixOf).values()

/**
 * Returns what `settle` and `parentsToChange` will read when these jobs end, for a prefetch. If a parent's last pending
 * child is among the jobs, one more read is needed. The limit is 2 instead of 1, because a transaction that has written
 * in a range asks for one entry more (`readMerged.ts`).
 */
export const readsOfEnds = (jobs: ReadonlyArray<JobMetadata>) => {
  const links = jobs.flatMap(({ parents = [] }) => parents)
  const parents = Array.from(byParent(links), ([parent]) => parent!)
  return {
    keys: [...links.map((link) => childKey(link, false, link.index)), ...parents.map(locatorOf)],
    ranges: parents.map((parent) => lastPending(parent, 2))
  }
}

/**
 * Returns the parents whose state must change, each once: those that must not start, and those that have no pending
 * child left.
 */
export const parentsToChange = (tx: TxView, settled: ReadonlyArray<Settled>): ReadonlyArray<Settled> => {
  if (settled.length === 0) return settled
  return Array.from(byParent(settled)).flatMap((ended) => {
    const failed = ended.find(({ failure }) => failure !== undefined)
    if (failed !== undefined) return [failed]
    const parent = ended[0]!
    // `peek` ignores this transaction's own writes. So it finds the child that was the last pending child before these
    // writes.
    const [last] = tx.peek(lastPending(parent, 2))
    if (last === undefined || !tx.hasWritten(last.key)) return hasPending(tx, parent) ? [] : [parent]
    // This transaction has settled the last pending child, and perhaps those before it. To find another pending child,
    // the read must get past all of these, so its limit grows with their number. The parent is fetched in the same
    // round trip, because it may start now.
    const keys = new JobCells(parent.queue).keysOfBlocked(tx, parent.id)
    tx.prefetch(keys, [lastPending(parent, 2 * ended.length + 1)])
    return tx.range(lastPending(parent, ended.length + 1)).length > 0 ? [] : [parent]
  })
}

export const forgetChildren = (tx: TxView, { name }: JobCells, id: string): void => {
  const { end, start } = keysAfter(childrenPrefixOf({ queue: name, id }))
  tx.deleteRange(start, end)
}

/** A child with its position among the children of its parent, and the size of its cell. */
export interface ListedChild {
  readonly child: StoredChild
  readonly index: number
  readonly bytes: number
}

/** Yields the children of a job from the index `from` on, in the order in which they were given. Reads as it goes. */
export function* list(tx: TxView, parent: JobRef, from = 0): Generator<ListedChild> {
  const listOf = function* (isSettled: boolean): Generator<ListedChild, undefined> {
    const { end, start } = keysAfter(childrenPrefixOf(parent) + encodePart(isSettled))
    for (const { key, value } of readInSteps(tx, { start: childKey(parent, isSettled, from), end }))
      yield {
        child: jsonOf(value) as StoredChild,
        index: decodePart(key, start.length).part as number,
        bytes: value.size
      }
  }
  const pending = listOf(false)
  let next = pending.next().value
  for (const settled of listOf(true)) {
    for (; next !== undefined && next.index < settled.index; next = pending.next().value) yield next
    yield settled
  }
  if (next !== undefined) yield next
  yield* pending
}

/**
 * Stores the outcome of a child in its parent's queue. Returns why the parent must not start, or `undefined` if it may.
 */
const recordOutcome = (
  tx: TxView,
  parent: ParentLink,
  child: StoredChild,
  childOutcome: ChildOutcome
): string | undefined => {
  const { failure, result, state } = childOutcome
  const outcome = state === "completed" ? { result } : { failure }
  tx.set(childKey(parent, true, parent.index), jsonValue({ ...child, state, ...outcome }))
  if (state === "completed" || child.isOptional === true) return undefined
  return `Its child, ${nameOf(child)}, was ${state === "dead" ? "dead and is gone" : state}. \`retry\` starts it without that result`
}

/**
 * Whether a parent keeps waiting for a child that has ended. A dead child can still be retried, so the parent waits
 * as long as that child `stays` in the store, unless the child is optional.
 */
const isAwaited = ({ isOptional }: StoredChild, { state }: ChildOutcome, stays: boolean): boolean =>
  state === "dead" && stays && isOptional !== true

/**
 * Returns the pending or the settled cell that the parent `link` has for a job, but only if that cell names this job.
 * This check makes two kinds of links harmless: one to a removed parent whose id belongs to another job by now, and a
 * forged one that points into another queue.
 */
const cellOf = (tx: TxView, link: ParentLink, isSettled: boolean, { id, queue }: JobRef): StoredChild | undefined => {
  const stored = tx.get(childKey(link, isSettled, link.index))
  const child = stored && (jsonOf(stored) as StoredChild)
  return child?.queue === queue && child.id === id ? child : undefined
}

export const isSameLink = (a: ParentLink, b: ParentLink): boolean =>
  a.queue === b.queue && a.id === b.id && a.index === b.index

type Links = JobMetadata["parents"]

/** Returns the links of both lists, each once. */
export const joinLinks = (first: Links = [], second: Links = []): Links => {
  const all = [...first.filter((link) => !second.some((other) => isSameLink(link, other))), ...second]
  return all.length === 0 ? undefined : all
}

/**
 * Records in the parents' cells how a job has ended. Returns the parents that no longer wait for the job as `settled`,
 * and the links of those that still wait as `parents`.
 */
export const settle = (tx: TxView, { name }: JobCells, job: StoredJob, childOutcome: ChildOutcome, stays: boolean) => {
  const settled: Array<Settled> = []
  const waiting: Array<ParentLink> = []
  for (const link of job.metadata.parents ?? []) {
    const child = cellOf(tx, link, false, { queue: name, id: job.id })
    if (child === undefined) continue
    if (isAwaited(child, childOutcome, stays)) waiting.push(link)
    else {
      tx.delete(childKey(link, false, link.index))
      settled.push({ ...link, failure: recordOutcome(tx, link, child, childOutcome) })
    }
  }
  return { settled, parents: waiting.length === 0 ? undefined : waiting }
}

/**
 * A job's `notifiedParents` lists the parents that have received its outcome. Returns that list with more parents. It
 * keeps the latest `maxParents`.
 */
export const notifiedParentsAfter = ({ notifiedParents }: JobMetadata, added: ReadonlyArray<ParentLink>): Links =>
  joinLinks(
    notifiedParents,
    added.map(({ id, index, queue }) => ({ queue, id, index }))
  )?.slice(-maxParents)

/** Returns what `hasOutcome` reads for these jobs, for a prefetch. */
export const readsOfRetries = (jobs: ReadonlyArray<JobMetadata>): ReadonlyArray<Key> =>
  jobs.flatMap(({ notifiedParents = [] }) => notifiedParents.map((link) => childKey(link, true, link.index)))

/** Whether the parent `link` still has an outcome of this child. */
export const hasOutcome = (tx: TxView, link: ParentLink, child: JobRef): boolean =>
  cellOf(tx, link, true, child) !== undefined

/** Whether the parent `link` has no outcome of this child yet. */
export const isPending = (tx: TxView, link: ParentLink, child: JobRef): boolean =>
  cellOf(tx, link, false, child) !== undefined

/** Drops the outcome that the parent `link` has of a child, which is pending again. */
export const reopen = (tx: TxView, link: ParentLink, child: JobRef): void => {
  const { isOptional } = cellOf(tx, link, true, child)!
  tx.delete(childKey(link, true, link.index))
  tx.set(childKey(link, false, link.index), jsonValue(pendingChild(child, isOptional === true)))
}

const pendingChild = ({ id, queue }: JobRef, isOptional: boolean): StoredChild => ({
  queue,
  id,
  state: "pending",
  ...(isOptional && { isOptional })
})

export const cellsByQueue = (): ((queue: string) => JobCells) => {
  const known = new Map<string, JobCells>()
  return (queue) => known.get(queue) ?? known.set(queue, new JobCells(queue)).get(queue)!
}

/**
 * Makes existing jobs the children of the new job `id`. Returns whether any child is pending, and as `failure` why the
 * new job must not start, if a child has already ended without a result. `mayWait` says that the new job may have to
 * wait even if no child is pending. Throws `StoreError`: `InvalidInput` if a child does not exist, or `LimitExceeded`.
 */
export const link = (tx: TxView, cells: JobCells, id: string, { jobs, onFailure }: Children, mayWait: boolean) => {
  if (jobs.length > maxChildren)
    throw jobLimitExceeded("A job would have", "children", "maxChildren", maxChildren, jobs.length)
  const cellsOf = cellsByQueue()
  JobCells.prefetchJobs(
    tx,
    jobs.map(({ id, queue }) => [cellsOf(queue), id])
  )
  // Note in the child's queue that this queue keeps copies of its results, so that `migrate` finds them.
  for (const queue of new Set(jobs.map(({ queue }) => queue)))
    if (queue !== cells.name) tx.set(cellsOf(queue).parentQueues + encodePart(cells.name), marker)
  let failure: string | undefined
  const ended: Array<readonly [JobRef, ParentLink]> = []
  for (const [index, ref] of jobs.entries()) {
    const parent: ParentLink = { queue: cells.name, id, index }
    const child = pendingChild(ref, onFailure === "continue")
    if (child.queue === cells.name && child.id === id) throw cycle(parent, child)
    const childOutcome = linkChild(tx, cellsOf(child.queue), parent, child)
    if (childOutcome === undefined) continue
    const refusal = recordOutcome(tx, parent, child, childOutcome)
    failure ??= refusal
    ended.push([child, parent])
  }
  const waits = ended.length < jobs.length
  // A child that has ended may be retried before its parent has started, and the parent must then wait for it again. So
  // the parent is added to the child's `notifiedParents`, unless the parent can start immediately.
  for (const [child, parent] of waits || mayWait || failure !== undefined ? ended : []) {
    const job = cellsOf(child.queue).getJob(tx, child.id)!
    const metadata = { ...job.metadata, notifiedParents: notifiedParentsAfter(job.metadata, [parent]) }
    if (metadata.state !== "used") cellsOf(child.queue).replace(tx, job, { ...job, metadata })
  }
  return { isPending: waits, failure }
}

/** Makes a parent wait for the newest job with a child's id. If that job has ended, returns how instead. */
const linkChild = (tx: TxView, cells: JobCells, parent: ParentLink, child: StoredChild): ChildOutcome | undefined => {
  const first = cells.getJob(tx, child.id)
  if (first === undefined || first.metadata.schedule !== undefined) {
    throw invalidJobInput(
      `There is no ${nameOf(child)} to wait for. It may be done and gone, so add children in the transaction of their parent`
    )
  }
  if (first.metadata.state === "used") return { ...first.metadata, state: first.metadata.ended! }
  const job = cells.nextOf(tx, first) ?? first
  if (isDone(job.metadata) && !isAwaited(child, job.metadata, true)) return job.metadata
  const parents = [...stillWaiting(tx, child, job, parent), parent]
  if (parents.length > maxParents)
    throw jobLimitExceeded(`The ${nameOf(child)} would have`, "parents", "maxParents", maxParents, parents.length)
  tx.set(childKey(parent, false, parent.index), jsonValue(child))
  cells.replace(tx, job, { ...job, metadata: { ...job.metadata, parents } })
  // The new link is in the newer of two jobs with this id. The older job may still have an equal link, from a removed
  // parent that had the same id. It would then settle the new cell when it ends, so that link is dropped.
  const older = job === first ? [] : (first.metadata.parents ?? [])
  const others = older.filter((link) => !isSameLink(link, parent))
  if (others.length < older.length)
    cells.replace(tx, first, { ...first, metadata: { ...first.metadata, parents: others } })
  return undefined
}

/**
 * Returns the links that a job keeps when it gets the parent `added`. Links to removed parents do no harm, and finding
 * them costs reads. So they are dropped only when the job would exceed `maxParents`.
 */
const stillWaiting = (
  tx: TxView,
  child: JobRef,
  { metadata: { parents = [] } }: StoredJob,
  added: ParentLink
): ReadonlyArray<ParentLink> => {
  const others = parents.filter((link) => !isSameLink(link, added))
  if (others.length < maxParents) return others
  return others.filter((link) => isPending(tx, link, child))
}

const cycle = (parent: JobRef, child: JobRef) =>
  invalidJobInput(`The ${nameOf(parent)} cannot wait for ${nameOf(child)}, because it would then wait for itself`)

/**
 * Throws `StoreError` (`InvalidInput`) if `job` would wait for itself: one of `children` is that job, or waits for it,
 * directly or through other jobs.
 */
export const refuseCycle = (tx: TxView, job: JobRef, children: ReadonlyArray<JobRef>): void => {
  const cellsOf = cellsByQueue()
  const wanted = new Map(children.map((child) => [childrenPrefixOf(child), child]))
  const ancestors = new Map([[childrenPrefixOf(job), job]])
  for (const [key, { id, queue }] of ancestors) {
    if (wanted.has(key)) throw cycle(job, wanted.get(key)!)
    for (const link of cellsOf(queue).getJob(tx, id)?.metadata.parents ?? []) {
      if (cellOf(tx, link, false, { id, queue }) !== undefined) ancestors.set(childrenPrefixOf(link), link)
    }
  }
}
