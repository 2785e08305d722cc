/**
 * Enforces the pause, the *hold* (a pause until a time) and the rate limit of one group of jobs. Workers take jobs
 * without knowing of groups, so these controls act earlier: a job of a group enters the waiting list only through the
 * group's *gate*. A job comes to the gate when it has a permit (`groups.ts`). If it may not start, it keeps its permit
 * and is *held*. A held job is in the state `blocked` during a pause. During a hold or at the rate limit, it is
 * `delayed` until the gate may open. Then it tries the gate again.
 *
 * A gate is one cell, which most groups don't have. Each transaction that lets a job through reads that cell. And a
 * change of the controls takes the group's jobs back out of the waiting list (`JobStates.applyGate`). So no job of the
 * group starts once a pause is committed.
 *
 * For the rate limit, the gate records when jobs have started. A worker's take can't write the gate, so a start is
 * recorded only when its run ends. Until then, a waiting or active job is counted through its permit. A job passes only
 * if the starts within the last period and the starts still to come are together fewer than `max`. So no period gets
 * more than `max` starts, whenever the workers take these jobs.
 */
import * as Schema from "effect/Schema"
import type { Range } from "../../../../core/commits/Commit.ts"
import { type Key, prefixEnd, successor } from "../../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decode } from "../../../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import { fromCounter } from "../../../../core/values/Value.ts"
import { nowMillisAfter } from "../../../../data/expiry/FutureTimes.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { Rate } from "../../types/JobSchemas.ts"
import type { Permit } from "../GroupCells.ts"
import type { JobCells } from "../JobCells.ts"
import type { Group, JobMetadata } from "../JobValue.ts"
import { finiteMillis, startMillis } from "../newJob.ts"
import { missesDeadline } from "../times/deadlines.ts"

export const Gate = Schema.Struct({
  isPaused: Schema.optional(Schema.Literal(true)),
  heldUntil: Schema.optional(Schema.Finite),
  /** Replaces the rate limit that the group's jobs were added with. `null` is no limit. */
  rateLimit: Schema.optional(Schema.NullOr(Rate)),
  /** When the runs that have ended were started: pairs of a time and a number of starts, the oldest first. */
  starts: Schema.optional(
    Schema.Struct({
      keepMillis: Schema.Finite,
      times: Schema.Array(Schema.Tuple([Schema.Finite, Schema.Int])).check(Schema.isMinLength(1))
    })
  ),
  /**
   * The gate's expiry time: a time by which its hold and its recorded starts are over. An index by that time lets
   * `removeLapsed` find the gate.
   */
  lapse: Schema.optional(Schema.Finite),
  /** When the hold or the starts were written. The gate's time is never before this (`nowOf`). */
  written: Schema.optional(Schema.Finite)
})
export type Gate = typeof Gate.Type

type Starts = NonNullable<Gate["starts"]>["times"]

/**
 * The maximum number of start times that a gate stores. Beyond that, two neighbouring times are merged into the later
 * one. The limit still holds then, and jobs are held back for about 3 % of the period longer at most.
 */
const maxTimes = 64

/**
 * A gate's expiry time (`lapse`) is set this many milliseconds later than needed. So a busy group need not update it at
 * each start.
 */
const lapseStepMillis = 2_000

const gatesPerRead = 4_096

const openGate: Gate = Object.freeze({})
const marker = fromCounter(0)

/**
 * Returns the current time as this gate sees it. All times in the gate are compared with this. It follows the fastest
 * clock that has written the gate. So the limit holds if clocks differ, and a clock that is set back does not stop the
 * group.
 */
export const nowOf = (tx: TxView, { groups }: JobCells, group: string, { written }: Gate): number =>
  nowMillisAfter(tx, groups.gateKey(group), written)

/** Reads the gate of a group. The result leaves out a hold that is over, and starts that are too old to count. */
export const read = (tx: TxView, cells: JobCells, group: string): Gate => {
  const stored = tx.get(cells.groups.gateKey(group))
  if (stored === undefined) return openGate
  // The cast is right, because only `write` writes this cell.
  const { heldUntil, starts, ...gate } = jsonOf(stored) as Gate
  const now = nowOf(tx, cells, group, gate)
  const times = starts?.times.filter(([time]) => time + starts.keepMillis > now) ?? []
  return {
    ...gate,
    heldUntil: (heldUntil ?? now) > now ? heldUntil : undefined,
    starts: times.length === 0 ? undefined : { ...starts!, times }
  }
}

const lapseKey = ({ groups }: JobCells, time: number, group: string): Key => groups.lapses + encode([time, group])

/** Stores a gate that `read` has returned, with changes. Deletes the cell if the gate is empty. */
export const write = (tx: TxView, cells: JobCells, group: string, gate: Gate): void => {
  const key = cells.groups.gateKey(group)
  const { heldUntil, lapse: before, starts } = gate
  const startsEnd = starts === undefined ? 0 : starts.times.at(-1)![0] + starts.keepMillis
  const end = finiteMillis(Math.ceil(Math.max(heldUntil ?? 0, startsEnd)))
  const isKept = before !== undefined && before >= end && before <= end + lapseStepMillis
  const lapse = (heldUntil ?? starts) === undefined ? undefined : isKept ? before : end + lapseStepMillis
  if (lapse !== before && before !== undefined) tx.delete(lapseKey(cells, before, group))
  if (lapse !== before && lapse !== undefined) tx.set(lapseKey(cells, lapse, group), marker)
  const written = lapse === undefined ? undefined : nowOf(tx, cells, group, gate)
  if ((lapse ?? gate.isPaused) === undefined && gate.rateLimit === undefined) tx.delete(key)
  else tx.set(key, jsonValue({ ...gate, lapse, written }))
}

export const rateOf = ({ rateLimit }: Gate, group: Group) =>
  rateLimit === undefined ? group.rateLimit : (rateLimit ?? undefined)

export const hasRate = (tx: TxView, cells: JobCells, group: Group): boolean =>
  rateOf(read(tx, cells, group.key), group) !== undefined

/**
 * Returns the range of the active list in which a permit's job is if it runs. Returns no range if the job became ready
 * after `millis`, or is neither waiting nor active.
 */
const runsBefore = (cells: JobCells, { id, place }: Permit, millis: number): ReadonlyArray<Range> =>
  place[0] === "waiting" && Math.floor(place[2]) <= millis ? [cells.runsOf(cells.keyAt(id, place))] : []

/** Fetches what the rate limits of these groups read, after their gates were fetched. Most groups have none. */
export const prefetchRates = (tx: TxView, cells: JobCells, groups: ReadonlyArray<Group>): void => {
  const limited = new Map<string, number>()
  for (const group of groups) {
    const rate = rateOf(read(tx, cells, group.key), group)
    if (rate !== undefined) limited.set(group.key, tx.nowMillis() - rate.perMillis)
  }
  if (limited.size === 0) return
  tx.prefetch(
    [],
    Array.from(limited.keys(), (key) => cells.groups.permitRange(key))
  )
  tx.prefetch(
    [],
    [...limited].flatMap(([key, begin]) =>
      cells.groups.permitsOf(tx, key).flatMap((permit) => runsBefore(cells, permit, begin))
    )
  )
}

/** Returns the earliest time at which the rate limit may let a job start, or `undefined` if it does so now. */
const limitedUntil = (tx: TxView, cells: JobCells, gate: Gate, { group, permit }: JobMetadata): number | undefined => {
  const rate = rateOf(gate, group!)
  if (rate === undefined) return undefined
  const now = tx.nowMillis()
  const begin = now - rate.perMillis
  const aheadMillis = nowOf(tx, cells, group!.key, gate) - now
  const recorded: Starts = gate.starts?.times.map(([time, count]) => [time - aheadMillis, count]) ?? []
  const others = cells.groups
    .permitsOf(tx, group!.key)
    .filter((each) => each.permit !== permit && each.place[0] === "waiting")
  // Returns until when the limit is reached, if the jobs with the other permits start at the times `unrecorded`.
  const limitEndIf = (unrecorded: ReadonlyArray<number>): number | undefined => {
    const all: Starts = [...recorded, ...unrecorded.map((time) => [time, 1] as const)]
    let count = 0
    const oldest = all.toSorted(([a], [b]) => b - a).find(([, more]) => (count += more) >= rate.max)
    return oldest === undefined || oldest[0] <= begin ? undefined : oldest[0] + rate.perMillis
  }
  // First assume the worst case: all other jobs start now. Only if that reaches the limit are their real start times
  // read, because these reads conflict with their workers.
  if (limitEndIf(others.map(() => now)) === undefined) return undefined
  tx.prefetch(
    [],
    others.flatMap((other) => runsBefore(cells, other, begin))
  )
  const earliestStart = (other: Permit): number => {
    const [runs] = runsBefore(cells, other, begin)
    if (runs === undefined) return Math.min(now, Math.floor(other.place[2]!))
    const [run] = tx.range(runs)
    return run === undefined ? now : Math.min(now, startOf(cells.jobAt(run).metadata))
  }
  return limitEndIf(others.map(earliestStart))
}

/**
 * Returns when a run has started. A worker sets `started` before it sends its take, and the job may have become ready
 * only after that. So the later of the two times counts.
 */
const startOf = ({ ready, started }: JobMetadata): number => Math.floor(Math.max(started!, ready))

/** Returns when the hold of a gate ends, by the time of the transaction. */
export const endOfHold = (tx: TxView, cells: JobCells, group: string, gate: Gate): number | undefined =>
  gate.heldUntil === undefined ? undefined : gate.heldUntil - (nowOf(tx, cells, group, gate) - tx.nowMillis())

/**
 * Lets a job that has a permit try the gate. Returns its metadata as waiting if the gate is open, and as held
 * otherwise.
 */
export const pass = (tx: TxView, cells: JobCells, given: JobMetadata): JobMetadata => {
  // A job that was held gets a new `ready` from `startMillis`, as do the jobs that get a permit after it. So these
  // can't sort before it in the waiting list.
  const metadata = given.isHeld === undefined ? given : { ...given, isHeld: undefined, ready: startMillis(tx) }
  const { key } = metadata.group!
  const gate = read(tx, cells, key)
  const held = { isHeld: true, since: metadata.since ?? metadata.ready }
  if (gate.isPaused === true) return { ...metadata, ...held, state: "blocked" }
  const until = endOfHold(tx, cells, key, gate) ?? limitedUntil(tx, cells, gate, metadata)
  if (until === undefined) return metadata
  // The fraction keeps jobs that are held until the same time in their order.
  return {
    ...metadata,
    ...held,
    state: "delayed",
    delayedAt: tx.nowMillis(),
    ready: finiteMillis(Math.ceil(until) + (startMillis(tx) % 1))
  }
}

/** Records the start of a run that ends now, if its group has a rate limit. */
export const recordStart = (tx: TxView, cells: JobCells, run: JobMetadata): void => {
  // A job that was taken after its deadline never reached a handler, so it does not count as a start.
  if (missesDeadline(run, run.started!)) return
  const group = run.group!
  const gate = read(tx, cells, group.key)
  const rate = rateOf(gate, group)
  const ageMillis = Math.max(0, tx.nowMillis() - startOf(run))
  if (rate === undefined || ageMillis >= rate.perMillis) return
  // The process that has let the job pass may have a faster clock than this process. A start time by the slower clock
  // would look old to it, and no longer count. So the start is recorded by the faster clock.
  const written = Math.max(gate.written ?? 0, Math.floor(run.ready))
  const start = nowOf(tx, cells, group.key, { written }) - ageMillis
  const times = [...(gate.starts?.times ?? []), [start, 1] as const].toSorted(([a], [b]) => a - b)
  const keepMillis = Math.max(rate.perMillis, gate.starts?.keepMillis ?? 0)
  write(tx, cells, group.key, { ...gate, written, starts: { keepMillis, times: mergeExcess(times) } })
}

/**
 * If there are more than `maxTimes` times, merges one into the next. It picks the pair for which the number of moved
 * starts times their distance is least.
 */
const mergeExcess = (times: Starts): Starts => {
  if (times.length <= maxTimes) return times
  const costs = times.slice(1).map(([time], i) => (time - times[i]![0]) * times[i]![1])
  const at = costs.indexOf(Math.min(...costs))
  return times.toSpliced(at, 2, [times[at + 1]![0], times[at]![1] + times[at + 1]![1]])
}

/**
 * Returns the first groups that are paused, are held, or have a limit of their own. Workers keep changing the gates of
 * other groups, so the reads stay out of the read set.
 */
export const controlled = (tx: TxView, { groups: { gates } }: JobCells, limit: number): ReadonlyArray<string> => {
  const found: Array<string> = []
  for (let start = gates, length = Math.min(limit, gatesPerRead); found.length < limit; length = gatesPerRead) {
    const page = tx.peek({ start, end: prefixEnd(gates), limit: length })
    for (const { key, value } of page) {
      const { heldUntil = 0, isPaused, rateLimit } = jsonOf(value) as Gate
      if (isPaused === true || rateLimit !== undefined || heldUntil > tx.nowMillis())
        found.push(decode(key.slice(gates.length))[0] as string)
    }
    if (page.length < length) break
    start = successor(page.at(-1)!.key)
  }
  return found.slice(0, limit)
}

/** Returns the expiry time in a key of the index of gates (`GroupCells.lapses`). */
export const lapseAt = ({ groups }: JobCells, key: Key): number => decode(key.slice(groups.lapses.length))[0] as number

/**
 * Cleans up to `max` gates whose expiry time has come, so that an idle group leaves no cells. Returns whether more are
 * due.
 */
export const removeLapsed = (tx: TxView, cells: JobCells, max: number): boolean => {
  const { lapses } = cells.groups
  const due = tx.range({ start: lapses, end: lapses + encodePart(tx.nowMillis() + 1), limit: max })
  const groups = due.map(({ key }) => decode(key.slice(lapses.length))[1] as string)
  tx.prefetch(
    groups.map((group) => cells.groups.gateKey(group)),
    []
  )
  for (const { key } of due) tx.delete(key)
  for (const group of groups) write(tx, cells, group, { ...read(tx, cells, group), lapse: undefined })
  return due.length === max
}
