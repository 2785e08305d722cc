/**
 * Limits how many jobs of a group run concurrently. At most `concurrency` jobs of a group have a permit, and only these
 * are in the waiting list. So workers take jobs without knowing of groups, and a large group can't crowd out a small
 * group. The other jobs are blocked in the group's wait queue, in the order of their commits.
 *
 * A job keeps its permit until it is done, also between its attempts. Then it hands the permit to the first blocked
 * job, which goes to the end of the waiting list. So groups are served round-robin.
 *
 * A *next* job is one that was added while a job with the same id ran. It joins its group when it is added. If it gets
 * a permit before that earlier job is done, it keeps the permit and stays blocked.
 *
 * A job with a permit must still pass the group's gate, which applies the group's pause and rate limit (`gates.ts`). A
 * job that the gate stops is *held*.
 *
 * `join` reads the end of the group's wait queue, and `leave` reads its beginning. So the two conflict only while that
 * queue is almost empty.
 */
import type { Range } from "../../../../core/commits/Commit.ts"
import { successor } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { Permit } from "../GroupCells.ts"
import type { JobCells } from "../JobCells.ts"
import { keysAfter, type StoredJob } from "../JobKeys.ts"
import type { Group, JobMetadata } from "../JobValue.ts"
import { startMillis } from "../newJob.ts"
import { missesDeadline } from "../times/deadlines.ts"
import * as Gates from "./gates.ts"

/** The maximum number of jobs in the first read of a wait queue, when several permits may be free. */
const maxFirstRead = 16

/** Spread this into a job's metadata to clear the fields of its membership in a group. */
export const outside = { position: undefined, permit: undefined, isHeld: undefined, since: undefined }

const queueOf = (cells: JobCells, key: string): Range => keysAfter(cells.lists.blocked + encodePart(key))
export const firstOf = (cells: JobCells, key: string, limit = 1): Range => ({ ...queueOf(cells, key), limit })
const lastOf = (cells: JobCells, key: string): Range => ({ ...queueOf(cells, key), limit: 1, reverse: true })
const firstReadOf = ({ concurrency }: Group): number => Math.min(concurrency, maxFirstRead)

/**
 * Returns what `join` and the gates will read, for a prefetch. The last job is also fetched with a limit of 2, because
 * a transaction that has written in a range asks for one entry more (`readMerged.ts`).
 */
export const readsOfJoins = (cells: JobCells, groups: Iterable<string>) => {
  const all = [...new Set(groups)]
  return {
    keys: all.map((key) => cells.groups.gateKey(key)),
    ranges: all.flatMap((key) => [
      lastOf(cells, key),
      { ...lastOf(cells, key), limit: 2 },
      cells.groups.permitRange(key)
    ])
  }
}

/** Returns the cells of their groups that are read when these jobs become waiting again, for a prefetch. */
export const readsOfStarts = (cells: JobCells, jobs: ReadonlyArray<JobMetadata>) => {
  const grouped = jobs.filter(({ group }) => group !== undefined)
  const joins = readsOfJoins(
    cells,
    grouped.flatMap(({ group, permit }) => (permit === undefined ? [group!.key] : []))
  )
  const held = grouped.flatMap(({ group, isHeld }) => (isHeld === true ? [group!] : []))
  return {
    keys: [...new Set(grouped.map(({ group }) => cells.groups.gateKey(group!.key)))],
    ranges: [
      ...joins.ranges,
      ...held.flatMap((group) => [firstOf(cells, group.key, firstReadOf(group)), cells.groups.permitRange(group.key)])
    ]
  }
}

/** Returns what `leave` reads, for a prefetch. */
export const readsOfEnds = (cells: JobCells, groups: ReadonlyArray<Group>) => ({
  keys: groups.map(({ key }) => cells.groups.gateKey(key)),
  ranges: groups.flatMap(({ key, rateLimit }) =>
    rateLimit === undefined ? [firstOf(cells, key)] : [firstOf(cells, key), cells.groups.permitRange(key)]
  )
})

/**
 * Returns the number of a free permit, or `undefined` if the group is full. Jobs of one group may give different
 * limits. The lowest limit counts, among the new job and the jobs that have a permit.
 *
 * A group with a held job counts as full. Further jobs would only be held, too. They would all try the gate again each
 * time that the rate limit allows one start.
 */
const freePermit = (taken: ReadonlyArray<Permit>, limit: number): number | undefined => {
  if (taken.length >= limit) return undefined
  if (taken.some(({ concurrency, heldSince }) => taken.length >= concurrency || heldSince !== undefined))
    return undefined
  const gap = taken.findIndex(({ permit }, i) => permit !== i)
  return gap < 0 ? taken.length : gap
}

/**
 * Lets a job that could start join its group. Returns its metadata with a permit, or as blocked at the end of the
 * group's wait queue.
 */
export const join = (tx: TxView, cells: JobCells, metadata: JobMetadata): JobMetadata => {
  const { concurrency, key } = metadata.group!
  const { keys, ranges } = readsOfJoins(cells, [key])
  tx.prefetch(keys, ranges)
  const range = lastOf(cells, key)
  const [last] = tx.range(range)
  const permit = last === undefined ? freePermit(cells.groups.permitsOf(tx, key), concurrency) : undefined
  if (permit !== undefined) return { ...metadata, permit }
  const position = last === undefined ? 0 : (decodePart(last.key, range.start.length).part as number) + 1
  return { ...metadata, state: "blocked", position }
}

/**
 * Gives a permit to a job of the wait queue. A job that has missed its deadline keeps its time, so that a worker soon
 * ends it. If it went to the end of the waiting list, it would block its group until all jobs ahead of it had been
 * taken.
 */
const admit = (tx: TxView, cells: JobCells, job: StoredJob, permit: number): void => {
  const since = job.metadata.ready
  const ready = missesDeadline(job.metadata, tx.nowMillis()) ? since : startMillis(tx)
  const metadata = { ...job.metadata, since, ready, position: undefined, permit }
  const isNext = metadata.follows !== undefined
  cells.replace(tx, job, {
    ...job,
    metadata: isNext ? metadata : Gates.pass(tx, cells, { ...metadata, state: "waiting" })
  })
}

/**
 * Gives the free permits of a group to the first jobs in its wait queue. The caller has read the beginning of that
 * queue, `first`, with the limit `firstLimit`.
 */
const admitAll = (
  tx: TxView,
  cells: JobCells,
  key: string,
  first: ReadonlyArray<StoredJob>,
  firstLimit: number
): void => {
  const free = (limit: number) => freePermit(cells.groups.permitsOf(tx, key), limit)
  for (let [page, limit] = [first, firstLimit]; ;) {
    for (const job of page) {
      const permit = free(job.metadata.group!.concurrency)
      if (permit === undefined) return
      admit(tx, cells, job, permit)
    }
    // The wait queue is empty now. Its counter would stay forever, at 0.
    if (page.length < limit) return tx.delete(cells.groups.lengthKey(key))
    if (free(Number.POSITIVE_INFINITY) === undefined) return
    const { id, metadata } = page.at(-1)!
    limit *= 4
    page = cells.listJobs(tx, "blocked", {
      ...firstOf(cells, key, limit),
      start: successor(cells.listKey(id, metadata))
    })
  }
}

/**
 * Gives the free permits of a group to the first jobs in its wait queue. Called when one of its jobs is no longer held.
 */
export const fill = (tx: TxView, cells: JobCells, group: Group): void => {
  const limit = firstReadOf(group)
  admitAll(tx, cells, group.key, cells.listJobs(tx, "blocked", firstOf(cells, group.key, limit)), limit)
}

/**
 * Takes a job out of its group, and gives the free permits to the next blocked jobs. The caller passes `remove`, which
 * deletes or replaces the cells of the job.
 */
export const leave = (tx: TxView, cells: JobCells, job: StoredJob, remove: (job: StoredJob) => void): void => {
  const { group, isHeld, position, permit, state } = job.metadata
  if (group === undefined || (permit ?? position) === undefined) return remove(job)
  const { keys, ranges } = readsOfEnds(cells, [group])
  tx.prefetch(keys, ranges)
  if (state === "active") Gates.recordStart(tx, cells, job.metadata)
  remove(job)
  const first = cells.listJobs(tx, "blocked", firstOf(cells, group.key))
  const successorGroup = first[0]?.metadata.group
  // Usually the first job in the wait queue has the same concurrency, and simply inherits the permit. The other permits
  // need not be read then.
  const inherits = permit !== undefined && isHeld !== true && successorGroup?.concurrency === group.concurrency
  if (inherits && !Gates.hasRate(tx, cells, successorGroup)) admit(tx, cells, first[0]!, permit)
  else admitAll(tx, cells, group.key, first, 1)
}
