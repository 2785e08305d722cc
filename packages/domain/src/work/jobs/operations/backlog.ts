/**
 * Measures the backlog of a job queue: how many jobs are in each state, and how long the oldest has waited.
 *
 * A job of a group waits in that group's queue until it gets a permit. So the oldest job may be in the waiting list, in
 * the delayed list, or in a group.
 */
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { jsonOf } from "../../../core/values/JsonValue.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { peekWithOwnWrites } from "../../../stm/operations/ownWrites.ts"
import { mayWait } from "../../../stm/operations/waits.ts"
import { afterBody } from "../../../stm/operations/afterBody.ts"
import type { JobCells } from "../stored/JobCells.ts"
import { keysAfter } from "../stored/JobKeys.ts"
import type { Group } from "../stored/JobValue.ts"
import { type Gate, rateOf } from "../stored/limits/gates.ts"
import { headRange } from "../stored/limits/groups.ts"
import { states } from "../types/JobSchemas.ts"
import type { State } from "../types/JobTypes.ts"

type Counts = Readonly<Record<State, number>>

/** Returns the lengths of the lists, in which a due job is delayed until a worker runs. Fetches `also` with them. */
export const listLengths = (tx: TxView, cells: JobCells, also: ReadonlyArray<Range> = []): Counts => {
  cells.prefetchCounts(tx, also)
  // The cast is right, because the object has an entry for each state.
  return Object.fromEntries(states.map((state) => [state, cells.count(tx, state)])) as Record<State, number>
}

/** Counts look at this many due jobs at most. */
const maxDueJobs = 100

/**
 * The range of the due jobs ends at a multiple of this many milliseconds. A range that ended at the current time would
 * never be in the read cache, and so cost each writer another round trip.
 */
const dueStepMillis = 1_000

/** Returns what `withDueJobs` reads: the jobs that are due or about to be, and the next one if the transaction may wait. */
export const dueRanges = (tx: TxView, cells: JobCells): readonly [due: Range, ...next: ReadonlyArray<Range>] => {
  const endMillis = Math.ceil(tx.nowMillis() / dueStepMillis) * dueStepMillis
  const due = { ...cells.firstPageUntil("delayed", endMillis), limit: maxDueJobs }
  return mayWait(tx) ? [due, { start: due.end, end: prefixEnd(cells.lists.delayed), limit: 1 }] : [due]
}

/**
 * Counts the due jobs of a queue, or of one of its groups, as waiting. A due schedule stands for its next job, and also
 * stays delayed.
 *
 * A job can get another time without a change of any counter. So a transaction that waits, or a live query, must have the
 * next job in its read set. A writer must not, or it would conflict with each debounce. Likewise, a writer that counts a
 * group must not conflict with the due jobs of other groups.
 */
export const withDueJobs = <C extends Pick<Counts, "waiting" | "delayed">>(
  tx: TxView,
  cells: JobCells,
  counts: C,
  group?: string
): C => {
  if (counts.delayed === 0) return counts
  const [due, later] = dueRanges(tx, cells)
  const entries = group !== undefined && mayWait(tx) ? peekWithOwnWrites(tx, due) : tx.range(due)
  const now = tx.nowMillis()
  const timeOf = ({ key }: Item) => cells.timeAt("delayed", key)
  afterBody(tx, (root, commitsWrites) => {
    if (commitsWrites) return
    const first = root.range(due)
    const next = (first.length === maxDueJobs ? first : [...first, ...root.range(later!)]).find(
      (it) => timeOf(it) > now
    )
    if (next !== undefined) root.wakeAt(timeOf(next))
  })
  const all = entries.filter((entry) => timeOf(entry) <= now).map((entry) => cells.jobAt(entry).metadata)
  const own = all.filter((job) => group === undefined || job.group?.key === group)
  const jobs = own.filter(({ schedule }) => schedule === undefined)
  return { ...counts, waiting: counts.waiting + own.length, delayed: counts.delayed - jobs.length }
}

export const countsOf = (tx: TxView, cells: JobCells): Counts =>
  withDueJobs(tx, cells, listLengths(tx, cells, dueRanges(tx, cells)))

/**
 * The waiting list is sorted by priority first, so each priority has its own oldest job. Finding it costs a round trip,
 * so `oldestAge` checks at most this many priorities.
 */
const maxPriorities = 16

/**
 * `oldestAge` reads at most this many permits, and then the wait queues of the `maxGroups` groups whose permits are
 * held by the oldest jobs.
 */
const maxPermits = 2_048
const maxGroups = 128

/** Whether the wait of a group's jobs does not count. `options` is missing if the gate holds one of its jobs. */
type IsExcused = (key: string, options?: Group) => boolean

/**
 * Excuses the groups that wait for their own rate limit. While a job that has passed the gate runs, nothing is held. So a
 * group also counts if it has used half of its rate.
 */
const atRateLimit = (tx: TxView, { groups }: JobCells): IsExcused => {
  const cells = tx.peek({ ...keysAfter(groups.gates), limit: maxPermits })
  // The cast is right, because only `gates.ts` writes these cells.
  const gates = new Map(cells.map(({ key, value }) => [key, jsonOf(value) as Gate]))
  return (key, options) => {
    const gate = gates.get(groups.gateKey(key)) ?? {}
    if ((gate.heldUntil ?? 0) > tx.nowMillis()) return false
    if (options === undefined) return true
    const rate = rateOf(gate, options)
    if (rate === undefined) return false
    const recent = gate.starts?.times.filter(([time]) => time + rate.perMillis > tx.nowMillis()) ?? []
    return recent.reduce((sum, [, count]) => sum + count, options.concurrency) >= rate.max / 2
  }
}

/**
 * Returns since when the oldest job has waited for a permit of its group, or for the end of the group's hold or rate
 * limit.
 */
const oldestInGroups = (tx: TxView, cells: JobCells, permits: Range, isExcused: IsExcused): number => {
  const all = peekWithOwnWrites(tx, permits).map((item) => cells.groups.permitAt(item))
  // Paused groups are left out. A group, such as that of one customer, may be paused for weeks. If its jobs counted,
  // they would hide that the other jobs are late.
  const paused = new Set(
    all.flatMap(({ group, heldSince, place }) => (heldSince !== undefined && place[0] === "blocked" ? [group] : []))
  )
  const excused = new Set(all.flatMap((it) => (it.heldSince !== undefined && isExcused(it.group) ? [it.group] : [])))
  const taken = all.filter(({ group }) => !paused.has(group) && !excused.has(group))
  const groups = new Set(taken.toSorted((a, b) => a.added - b.added).map(({ group }) => group))
  const queues = [...groups].slice(0, maxGroups).map((group) => headRange(cells, group))
  tx.prefetch([], queues)
  const queued = queues
    .flatMap((queue) => peekWithOwnWrites(tx, queue))
    .map((entry) => cells.jobAt(entry).metadata)
    .flatMap(({ group, ready }) => (isExcused(group!.key, group) ? [] : [ready]))
  return Math.floor(Math.min(...queued, ...taken.flatMap(({ heldSince }) => heldSince ?? [])))
}

/**
 * Returns for how many milliseconds the oldest job has waited that could start, or 0. A delayed job that is due counts,
 * too, because it stays delayed if no worker runs. Workers change these lists all the time, so the reads stay out of
 * the read set. Otherwise the transaction would keep conflicting.
 *
 * `skipsRates` leaves out the time that a job has waited for the rate limit of its group.
 */
export const oldestAge = (tx: TxView, cells: JobCells, skipsRates = false): number => {
  const { delayed, waiting } = cells.lists
  const now = tx.nowMillis()
  const firstDelayed = { start: delayed, end: prefixEnd(delayed), limit: 1 }
  const permits = { ...keysAfter(cells.groups.permits), limit: maxPermits }
  const firstWaiting = (start: Key) => ({ start, end: prefixEnd(waiting), limit: 1 })
  tx.prefetch([], [firstDelayed, permits, firstWaiting(waiting)])
  const isExcused: IsExcused = skipsRates ? atRateLimit(tx, cells) : () => false
  const [due] = peekWithOwnWrites(tx, firstDelayed)
  let oldest = Math.min(
    now,
    due === undefined ? now : cells.timeAt("delayed", due.key),
    oldestInGroups(tx, cells, permits, isExcused)
  )
  let start = waiting
  for (let i = 0; i < maxPriorities; i++) {
    const [first] = peekWithOwnWrites(tx, firstWaiting(start))
    if (first === undefined) break
    const { group, ready, since = ready } = cells.jobAt(first).metadata
    oldest = Math.min(oldest, Math.floor(group && isExcused(group.key, group) ? ready : since))
    start = prefixEnd(first.key.slice(0, decodePart(first.key, waiting.length).next))
  }
  return now - oldest
}
