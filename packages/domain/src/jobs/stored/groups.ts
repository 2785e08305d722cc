/**
 * Limits how many jobs of a group run at once. At most `concurrency` jobs of a group have a *slot*, and only these are
 * in the waiting list. So workers take jobs without knowing of groups, and a large group can't crowd out a small group.
 * The other jobs are blocked in the group's wait queue, in the order of their commits.
 *
 * A job keeps its slot until it is done, also between its attempts. Then it hands the slot to the first blocked job, which
 * goes to the end of the waiting list. So groups take turns.
 *
 * A next job joins its group when it is added. If its turn comes while the job with its id is not done, it has the slot
 * and stays blocked.
 *
 * `join` reads the end of the group's wait queue, and `leave` reads its beginning. So the two conflict only while that
 * queue is almost empty.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { toCounter } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobCells } from "./JobCells.ts"
import { keysAfter, type StoredJob } from "./JobKeys.ts"
import type { Group, JobRecord } from "./JobValue.ts"
import { startMillis } from "./newJob.ts"

const queueOf = (cells: JobCells, key: string): Range => keysAfter(cells.lists.blocked + encodePart(key))
/**
 * Returns the range of a group's slots. It is read in reverse for the sake of the prefetch. In a second forward read,
 * the journal would skip the empty beginning of the range. That would be another range than the one that was fetched.
 */
const slotsOf = (cells: JobCells, key: string): Range => ({
  ...keysAfter(cells.slots + encodePart(key)),
  reverse: true
})
const firstOf = (cells: JobCells, key: string): Range => ({ ...queueOf(cells, key), limit: 1 })
const lastOf = (cells: JobCells, key: string): Range => ({ ...queueOf(cells, key), limit: 1, reverse: true })

/**
 * Returns what `join` will read, for a prefetch. The last job is also fetched with a limit of 2, because a transaction
 * that has written in a range asks for one entry more (`readMerged.ts`).
 */
export const readsOfJoin = (cells: JobCells, key: string): ReadonlyArray<Range> => [
  lastOf(cells, key),
  { ...lastOf(cells, key), limit: 2 },
  slotsOf(cells, key)
]

/** What `leave` reads, for a prefetch. */
export const readsOfEnds = (cells: JobCells, records: ReadonlyArray<JobRecord>): ReadonlyArray<Range> =>
  records.flatMap(({ group }) => (group === undefined ? [] : [firstOf(cells, group.key)]))

/**
 * Returns the number of a free slot of a group, or `undefined` if the group is full. Jobs of one group may give
 * different limits. The lowest limit counts, among the new job and the jobs that have a slot.
 */
const freeSlot = (tx: TxView, cells: JobCells, { concurrency, key }: Group): number | undefined => {
  const slots = slotsOf(cells, key)
  const taken = tx.range(slots).toReversed()
  if (taken.length >= Math.min(concurrency, ...taken.map(({ value }) => toCounter(value)!))) return undefined
  const gap = taken.findIndex((each, slot) => each.key !== slots.start + encodePart(slot))
  return gap < 0 ? taken.length : gap
}

/**
 * Lets a job that could start join its group. Returns its record with a slot, or as blocked at the end of the group's
 * wait queue.
 */
export const join = (tx: TxView, cells: JobCells, record: JobRecord): JobRecord => {
  const group = record.group!
  tx.prefetch([], readsOfJoin(cells, group.key))
  const range = lastOf(cells, group.key)
  const [last] = tx.range(range)
  const slot = last === undefined ? freeSlot(tx, cells, group) : undefined
  if (slot !== undefined) return { ...record, slot }
  const position = last === undefined ? 0 : (decodePart(last.key, range.start.length).part as number) + 1
  return { ...record, state: "blocked", position }
}

/**
 * Takes a job out of its group, and gives the free slots to the next blocked jobs. The caller passes `remove`, which
 * deletes or replaces the cells of the job. It gets the job as it should be removed, which may be without its slot.
 */
export const leave = (tx: TxView, cells: JobCells, job: StoredJob, remove: (job: StoredJob) => void): void => {
  const { group, position, slot: freed } = job.record
  if (group === undefined) return remove(job)
  const first = (): StoredJob | undefined => cells.listJobs(tx, "blocked", firstOf(cells, group.key))[0]
  const admit = (next: StoredJob, slot: number): void => {
    const state = next.record.follows === undefined ? "waiting" : "blocked"
    const record: JobRecord = { ...next.record, state, ready: startMillis(tx), position: undefined, slot }
    cells.replace(tx, next, { ...next, record })
  }
  const heir = freed === undefined ? undefined : first()
  // In the usual case the next job has the same limit, and simply inherits the slot. The slot's cell is then neither
  // read nor written. `withSlot` hides the change from `replace`, which would delete and set that cell.
  if (freed !== undefined && heir?.record.group!.concurrency === group.concurrency) {
    remove(withSlot(job, undefined))
    return admit(withSlot(heir, freed), freed)
  }
  remove(job)
  for (let next = position === undefined ? heir : first(); next !== undefined; next = first()) {
    const slot = freeSlot(tx, cells, next.record.group!)
    if (slot === undefined) return
    admit(next, slot)
  }
}

const withSlot = (job: StoredJob, slot: number | undefined): StoredJob => ({ ...job, record: { ...job.record, slot } })
