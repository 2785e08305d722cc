/**
 * Limits how many jobs of a group run concurrently. At most `concurrency` jobs of a group have a permit, and only these
 * are in the waiting list, from which workers take jobs. So workers know nothing of groups, and a large group can't
 * crowd out a small group. The other jobs are in the group's *blocked queue*, in the order of their commits.
 *
 * A job keeps its permit until it is done, also between its attempts. Then it hands the permit to the first blocked
 * job, which goes to the end of the waiting list. So groups are served round-robin.
 *
 * A follow-up job (`JobCells.nextOf`) was added while a job with the same id ran. It joins its group when it is added.
 * If it gets a permit before that earlier job is done, it keeps the permit and stays blocked.
 *
 * A job with a permit must still pass the group's gate, which applies the group's pause and rate limit (`gates.ts`). A
 * job that the gate stops is *held* back.
 *
 * `join` reads the end of the group's blocked queue, and `leave` reads its beginning. So the two conflict only while
 * that queue is almost empty.
 *
 * The groups of workflows have another order, which `byPriority.ts` describes.
 */
import type { Range } from "../../../../core/commits/Commit.ts"
import { successor } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { JobCells } from "../JobCells.ts"
import { keysAfter, type StoredJob } from "../JobKeys.ts"
import type { Group, JobMetadata } from "../JobValue.ts"
import { startMillis } from "../newJob.ts"
import { keepingPermits } from "../TakenPermits.ts"
import { missesDeadline } from "../times/deadlines.ts"
import { passTurn, rankOf, takeOverPermit } from "./byPriority.ts"
import * as Gates from "./gates.ts"

/** The maximum number of jobs in the first read of a blocked queue, when several permits may be free. */
const maxInitialPageSize = 16

/** Spread this into a job's metadata to clear the fields of its membership in a group. */
export const noGroupFields = { position: undefined, permit: undefined, isHeld: undefined, since: undefined }

const blockedRange = (cells: JobCells, key: string): Range => keysAfter(cells.lists.blocked + encodePart(key))
export const headRange = (cells: JobCells, key: string, limit = 1): Range => ({ ...blockedRange(cells, key), limit })
const tailRange = (cells: JobCells, key: string): Range => ({ ...blockedRange(cells, key), limit: 1, reverse: true })
const initialPageSize = ({ concurrency }: Group): number => Math.min(concurrency, maxInitialPageSize)

/**
 * Returns what `join` and the gates will read, for a prefetch. The last job is also fetched with a limit of 2, because
 * a transaction that has written in a range asks for one entry more (`readMerged.ts`).
 */
export const readsForJoin = (cells: JobCells, groups: Iterable<string>) => {
  const all = [...new Set(groups)]
  return {
    keys: all.map((key) => cells.groups.gateKey(key)),
    ranges: all.flatMap((key) => [
      tailRange(cells, key),
      { ...tailRange(cells, key), limit: 2 },
      cells.groups.permitRange(key)
    ])
  }
}

/** Returns what is read of the groups when `jobs` return to the waiting list, for a prefetch. */
export const readsForRequeue = (cells: JobCells, jobs: ReadonlyArray<JobMetadata>) => {
  const grouped = jobs.filter(({ group }) => group !== undefined)
  const joins = readsForJoin(
    cells,
    grouped.flatMap(({ group, permit }) => (permit === undefined ? [group!.key] : []))
  )
  const held = grouped.flatMap(({ group, isHeld }) => (isHeld === true ? [group!] : []))
  return {
    keys: [...new Set(grouped.map(({ group }) => cells.groups.gateKey(group!.key)))],
    ranges: [
      ...joins.ranges,
      ...held.flatMap((group) => [
        headRange(cells, group.key, initialPageSize(group)),
        cells.groups.permitRange(group.key)
      ])
    ]
  }
}

/** Returns what `leave` reads, for a prefetch. */
export const readsForLeave = (cells: JobCells, groups: ReadonlyArray<Group>) => ({
  keys: groups.map(({ key }) => cells.groups.gateKey(key)),
  ranges: groups.flatMap(({ key, rateLimit }) =>
    rateLimit === undefined ? [headRange(cells, key)] : [headRange(cells, key), cells.groups.permitRange(key)]
  )
})

/**
 * Lets a job that could start join its group. Returns its metadata with a permit, or as blocked at the end of the
 * group's blocked queue.
 */
export const join = (tx: TxView, cells: JobCells, metadata: JobMetadata): JobMetadata => {
  const { byPriority, concurrency, key } = metadata.group!
  if (byPriority && metadata.follows !== undefined) return metadata
  const { keys, ranges } = readsForJoin(cells, [key])
  tx.prefetch(keys, ranges)
  const range = tailRange(cells, key)
  const [last] = tx.range(range)
  let permit = last === undefined ? cells.groups.freePermit(tx, key, concurrency) : undefined
  // No job that waits with a permit is less urgent than the last blocked one, so most joins need not read the permits.
  if (byPriority && (last === undefined || rankOf(metadata.priority) < rankOf(cells.jobAt(last).metadata.priority)))
    permit ??= takeOverPermit(tx, cells, metadata)
  if (permit !== undefined) return { ...metadata, permit }
  // In a group by priority, the position only says that the job is in the blocked queue.
  const position = last === undefined || byPriority ? 0 : (decodePart(last.key, range.start.length).part as number) + 1
  return { ...metadata, state: "blocked", position }
}

/**
 * Gives a permit to a job of the blocked queue. A job that has missed its deadline keeps its original position in
 * the waiting list, so that a worker soon fails it. At the end of that list, it would block its group until all jobs
 * ahead of it had been taken.
 */
const admit = (tx: TxView, cells: JobCells, job: StoredJob, permit: number): void => {
  const since = job.metadata.ready
  const ready = missesDeadline(job.metadata, tx.nowMillis()) ? since : startMillis(tx)
  const metadata = { ...job.metadata, since, ready, position: undefined, permit }
  const isFollowUp = metadata.follows !== undefined
  cells.replace(tx, job, {
    ...job,
    metadata: isFollowUp ? metadata : Gates.pass(tx, cells, { ...metadata, state: "waiting" })
  })
}

/**
 * Gives the free permits of a group to the first jobs in its blocked queue. The caller has read the beginning of that
 * queue, `first`, with the limit `firstLimit`.
 */
const admitAll = (
  tx: TxView,
  cells: JobCells,
  key: string,
  first: ReadonlyArray<StoredJob>,
  firstLimit: number
): void => {
  const free = (limit: number) => cells.groups.freePermit(tx, key, limit)
  for (let [page, limit] = [first, firstLimit]; ;) {
    for (const job of page) {
      const permit = free(job.metadata.group!.concurrency)
      if (permit === undefined) return
      admit(tx, cells, job, permit)
    }
    // The blocked queue is empty now. The cell that counts its length would otherwise stay forever, at 0.
    if (page.length < limit) return tx.delete(cells.groups.lengthKey(key))
    if (free(Number.POSITIVE_INFINITY) === undefined) return
    const { id, metadata } = page.at(-1)!
    limit *= 4
    page = cells.listJobs(tx, "blocked", {
      ...headRange(cells, key, limit),
      start: successor(cells.listKey(id, metadata))
    })
  }
}

/**
 * Gives the free permits of a group to the first jobs in its blocked queue, after a job is no longer held.
 */
export const admitBlockedJobs = (tx: TxView, cells: JobCells, group: Group): void => {
  const limit = initialPageSize(group)
  const first = cells.listJobs(tx, "blocked", headRange(cells, group.key, limit))
  const admitFirst = () => admitAll(tx, cells, group.key, first, limit)
  // A rate limit reads all permits for each job anyway.
  if (Gates.hasRate(tx, cells, group)) admitFirst()
  else keepingPermits(tx, admitFirst)
}

/**
 * Takes a job out of its group, and gives the free permits to the first blocked jobs. The caller passes `remove`, which
 * deletes or replaces the cells of the job.
 */
export const leave = (tx: TxView, cells: JobCells, job: StoredJob, remove: (job: StoredJob) => void): void => {
  const { group, isHeld, position, permit, state } = job.metadata
  if (group === undefined || (permit ?? position) === undefined) return remove(job)
  const { keys, ranges } = readsForLeave(cells, [group])
  tx.prefetch(keys, ranges)
  if (state === "active") Gates.recordStart(tx, cells, job.metadata)
  remove(job)
  if (state === "active" && group.byPriority) passTurn(tx, cells, job.metadata)
  const first = cells.listJobs(tx, "blocked", headRange(cells, group.key))
  const headOptions = first[0]?.metadata.group
  // Usually the first job in the blocked queue has the same concurrency, and simply inherits the permit. The other
  // permits need not be read then.
  const inherits = permit !== undefined && isHeld !== true && headOptions?.concurrency === group.concurrency
  if (inherits && !Gates.hasRate(tx, cells, headOptions)) admit(tx, cells, first[0]!, permit)
  else keepingPermits(tx, () => admitAll(tx, cells, group.key, first, 1))
}
