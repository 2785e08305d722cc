/**
 * Chooses the delayed jobs that one transaction makes ready, for `JobStates.makeDueJobsReady`. The delayed list is
 * sorted by time, so after an outage an urgent job may be behind 100,000 others that are due. An index by priority
 * (`JobKeys.urgentKey`) lets it overtake them.
 */
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decode, decodePart } from "../../../../core/keys/KeyDecode.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { JobCells } from "../JobCells.ts"
import { entryOf, mayOvertake, type StoredJob } from "../JobKeys.ts"

/** Each priority costs a round trip, so a batch checks at most this many priorities. */
const maxPriorities = 16

/**
 * Jobs of the default priority are not in the index. To find some, this many of the most recently due jobs are
 * searched.
 */
const maxLatestJobs = 64

/**
 * A batch ends before it may add this many bytes to the store. A full Redis takes only commits that add at most 64 KiB.
 * If it refused the batch, no job would start and make room.
 */
const maxGrowthBytes = 48 * 1024

/** Returns at most how many bytes the store gains when a job becomes ready. An entry that only moves gains none. */
const growthOf = ({ name }: JobCells, job: StoredJob): number => {
  const { group, isHeld, schedule, valueBytes = 0 } = job.metadata
  if (group === undefined && schedule === undefined) return 0
  const cellBytes = 160 + 3 * (name.length + job.id.length + (group?.key.length ?? 0))
  if (schedule !== undefined) return 3 * cellBytes + entryOf(job).size + valueBytes
  // A job that its group's hold or rate limit has delayed also kept the jobs behind it blocked. Up to `concurrency` of
  // these may become ready with it.
  return isHeld === true ? group!.concurrency * cellBytes : cellBytes
}

/**
 * Returns the keys of up to `max` due jobs whose priority `overtakes` accepts, the most urgent first. The keys are read
 * outside the read set, so they are only hints.
 */
const urgentKeys = (tx: TxView, cells: JobCells, overtakes: (priority: number) => boolean, max: number): Array<Key> => {
  const { lists, urgent } = cells
  const end = encodePart(tx.nowMillis() + 1)
  const found: Array<{ readonly priority: number; readonly key: Key }> = []
  for (let i = 0, start = urgent; i < maxPriorities && found.length < max; i++) {
    const [first] = tx.peek({ start, end: prefixEnd(urgent), limit: 1 })
    const priority = first && (decodePart(first.key, urgent.length).part as number)
    if (priority === undefined || !overtakes(priority)) break
    const prefix = urgent + encodePart(priority)
    const due =
      first!.key < prefix + end ? tx.peek({ start: prefix, end: prefix + end, limit: max - found.length }) : []
    for (const { key } of due) {
      const [ready, id] = decode(key.slice(prefix.length)) as [number, string]
      found.push({ priority, key: cells.keyAt(id, ["delayed", ready]) })
    }
    start = prefixEnd(prefix)
  }
  if (overtakes(0)) {
    const latest = tx.peek({ start: lists.delayed, end: lists.delayed + end, reverse: true, limit: maxLatestJobs })
    for (const entry of latest.toReversed()) {
      const { metadata } = cells.jobAt(entry)
      if (metadata.priority === 0 && mayOvertake(metadata)) found.push({ priority: 0, key: entry.key })
    }
  }
  return found.toSorted((a, b) => a.priority - b.priority).map(({ key }) => key)
}

/** Returns the due jobs that should come before the `head` of the delayed list, and then the jobs of that head. */
const withUrgent = (tx: TxView, cells: JobCells, head: ReadonlyArray<StoredJob>): ReadonlyArray<StoredJob> => {
  const priorities = head.map(({ metadata }) => metadata.priority)
  const [best, worst] = [Math.min(...priorities), Math.max(...priorities)]
  const known = new Set(head.map(({ id, metadata }) => cells.listKey(id, metadata)))
  const overtakes = (priority: number) => priority <= best && priority < worst
  const keys = urgentKeys(tx, cells, overtakes, head.length).slice(0, head.length)
  const unknown = keys.filter((key) => !known.has(key))
  if (unknown.length === 0) return head
  tx.prefetch(keys, [])
  const rest = head.filter(({ id, metadata }) => !keys.includes(cells.listKey(id, metadata)))
  return [...keys.flatMap((key) => cells.jobWithKey(tx, key) ?? []), ...rest].slice(0, head.length)
}

/**
 * Returns up to `max` due jobs, and whether more may be due. `pageSize` is the number of jobs that each schedule among
 * them may add. With `skipsSchedules`, it leaves schedules out.
 */
export const dueJobs = (tx: TxView, cells: JobCells, max: number, skipsSchedules: boolean) => {
  const { isMore, jobs: head } = cells.listUntil(tx, "delayed", tx.nowMillis(), max)
  const sorted = isMore ? withUrgent(tx, cells, head) : head
  const all = skipsSchedules ? sorted.filter(({ metadata }) => metadata.schedule === undefined) : sorted
  let bytes = 0
  const end = all.findIndex((job, i) => (bytes += growthOf(cells, job)) > maxGrowthBytes && i > 0)
  if (end >= 0) return { jobs: all.slice(0, end), isMore: true, pageSize: 1 }
  return { jobs: all, isMore, pageSize: Math.max(1, Math.floor(Math.min(maxGrowthBytes / bytes, max / all.length))) }
}
