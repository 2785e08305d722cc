/**
 * Lets a worker *park*: wait at almost no cost while its queue has no work (`runWorker.ts`). A parked worker has no
 * ticks, no session, no scheduler role and no entry in the list of idle workers. It waits as any transaction does, and
 * its only timer is that of the next due time. So whatever a tick of `Scheduler.ts` looks for must end this wait, too.
 *
 * A new job wakes all parked workers. If jobs are frequent, they stay awake, and a job wakes only one
 * (`IdleWorkers.ts`).
 *
 * The first job starts three round trips after its `add` began: one until the worker is notified, and two for the take
 * that opens a session. To save a fourth round trip, the wait trusts the change notification, and does not read the
 * queue again.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { onCall } from "../../../data/sessions/SessionWatch.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { retryUntil } from "../../../stm/waiting/retryUntil.ts"
import type { Relay } from "../inbox/Relay.ts"
import { keysAfter } from "../stored/JobKeys.ts"
import * as Gates from "../stored/limits/gates.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { retentionKey, storedRetention } from "../stored/states/retention.ts"
import type { Cleaner } from "./Cleaner.ts"
import type { ClockRepair } from "./ClockRepair.ts"
import { type OnDead, unwantedAt } from "./OnDead.ts"
import { promoteDueJobs } from "./promoteDueJobs.ts"
import type { WakeReason } from "./runWorker.ts"

/**
 * The parked worker of a client wakes this many milliseconds before a delayed job is due. It then has its session and
 * the scheduler role in time, so parking does not delay the job.
 */
const clientLeadMillis = 1_000

/** What a parked worker needs of its queue. */
interface ParkedQueue {
  readonly base: Collection<any>
  readonly cells: JobStates
  readonly cleaner: Cleaner
  readonly limits: JobLimits
  readonly relay: Relay
  readonly repair: ClockRepair
  readonly onDead: OnDead<any> | undefined
}

interface WaitOptions {
  /** Whether the worker has just started, and whether it has stored its retention since. */
  readonly isNew?: boolean
  readonly hasStored?: boolean
  /** Set while the worker's dispatcher looks for jobs itself. */
  readonly ignoresJobs?: boolean
  readonly leadMillis?: number
}

const firstOf = (start: Key) => ({ start, end: prefixEnd(start), limit: 1 })

export class Parker {
  private readonly queue: ParkedQueue

  constructor(queue: ParkedQueue) {
    this.queue = queue
  }

  /** Whether a parked worker would wake immediately. */
  get hasWork(): Effect.Effect<boolean, StoreError, any> {
    const { cells, limits } = this.queue
    return this.operation((tx, clock) => {
      this.prefetch(tx)
      if (Math.min(this.ticksNeededAt(tx, clock), this.nextDue(tx)) <= tx.nowMillis()) return true
      return tx.range(firstOf(cells.lists.waiting)).length > 0 && limits.countStartable(tx, 1) > 0
    })
  }

  /** Runs while the worker has no ticks: relays the inbox, runs `onDead`, and takes over from dead processes. */
  get background(): Effect.Effect<never, StoreError, any> {
    const { base, onDead, relay } = this.queue
    // The relay also runs on a store without an inbox, because that store may move to a location that has one.
    const relayed = Effect.raceFirst(onCall(base.store), relay.runDespiteOutages())
    return onDead?.during(relayed) ?? relayed
  }

  /** Waits until the queue has work. `isNew` says that the worker has just started. */
  untilWork(isNew: boolean): Effect.Effect<WakeReason, StoreError, any> {
    // Each run of this effect needs a new wait, which has not been notified of a job yet.
    return Effect.suspend(() => this.wait({ isNew }))
  }

  /** Waits until the queue has work other than a waiting job. */
  get untilTimedWork(): Effect.Effect<WakeReason, StoreError, any> {
    return this.wait({ ignoresJobs: true })
  }

  /** Parks a client's worker. Runs on the server, together with `background`. */
  ofClient(isNew: boolean): Effect.Effect<WakeReason, StoreError, any> {
    return Effect.suspend(() => Effect.raceFirst(this.wait({ isNew, leadMillis: clientLeadMillis }), this.background))
  }

  /** Promotes due jobs and removes old ones. Returns `true` if work is left for the ticks, also after an error. */
  get runDue(): Effect.Effect<boolean, never, any> {
    const { cleaner } = this.queue
    const steps = Effect.all([promoteDueJobs(this.queue), cleaner.removeExcess(), cleaner.removeLapsed()], {
      concurrency: "unbounded"
    })
    return Effect.match(steps, { onFailure: () => true, onSuccess: (isMore) => isMore.includes(true) })
  }

  private wait(options: WaitOptions): Effect.Effect<WakeReason, StoreError, any> {
    const { hasStored = false, ignoresJobs = false } = options
    let { isNew = false } = options
    const { cells, cleaner, limits } = this.queue
    let isNotifiedOfJob = false
    const checkOrWait = this.operation((tx, clock): WakeReason | undefined => {
      if (isNotifiedOfJob) return "job"
      this.prefetch(tx, isNew ? [cells.scheduler] : [])
      // While all workers are parked, any process removes old jobs by the stored retention times. A worker that has
      // left may have stored them, so this worker updates them first.
      if (cleaner.mustRemind(tx, isNew && !hasStored)) {
        cleaner.remind(tx, isNew && !hasStored)
        return undefined
      }
      // The options of the newest worker apply, so it takes over from the current scheduler.
      if (isNew && cells.schedulerOf(tx) !== undefined) return "duty"
      const ticksNeededMillis = this.ticksNeededAt(tx, clock)
      if (ticksNeededMillis <= tx.nowMillis()) return "duty"
      const dueMillis = this.nextDue(tx, options.leadMillis)
      if (dueMillis <= tx.nowMillis()) return "due"
      const hasJob = !ignoresJobs && tx.range(firstOf(cells.lists.waiting)).length > 0
      const mayStart = !ignoresJobs && limits.countStartable(tx, 1) > 0
      if (hasJob && mayStart) return "job"
      isNew = false
      tx.wakeAt(Math.min(ticksNeededMillis, dueMillis))
      // No cell has this key. Its read makes the wait follow the one channel of the whole queue, instead of eight
      // narrower channels.
      tx.get(encodePart(cells.name))
      const bringsJob = (key: Key) =>
        hasJob ? key === limits.controls : mayStart && key.startsWith(cells.lists.waiting)
      return retryUntil(tx, (_, keys) => {
        isNotifiedOfJob ||= keys.some(bringsJob)
        return true
      })
    })
    return Effect.flatMap(checkOrWait, (wake) =>
      wake === undefined ? this.wait({ ...options, isNew, hasStored: true }) : Effect.succeed(wake)
    )
  }

  private operation<A>(run: (tx: TxView, clock: Clock.Clock) => A): Effect.Effect<A, StoreError, any> {
    return Effect.clockWith((clock) => this.queue.base.operation("park", (tx) => run(tx, clock)))
  }

  private prefetch(tx: TxView, keys: ReadonlyArray<Key> = []): void {
    const { cells, cleaner, limits, relay } = this.queue
    const { keepCounts, kept } = cleaner
    const counters = [cells.setAsideCounter, ...keepCounts.map(([state]) => cells.counterKey(state))]
    const lists = [cells.lists.waiting, cells.lists.delayed, cells.groups.lapses]
    tx.prefetch(
      [encodePart(cells.name), limits.controls, retentionKey(cells.name), ...counters, ...keys],
      [
        ...[...lists, ...kept.map(([state]) => cells.lists[state])].map(firstOf),
        { ...keysAfter(cells.onDeadQueue.list), limit: 1 },
        ...relay.pollRanges
      ]
    )
  }

  /** Returns the time at which the queue needs ticks again. */
  private ticksNeededAt(tx: TxView, clock: Clock.Clock): number {
    const { cells, limits, onDead, relay, repair } = this.queue
    const [firstDelayed] = tx.range(firstOf(cells.lists.delayed))
    const isDueNow =
      repair.isNeeded(tx, clock, { firstDelayed, controls: tx.get(limits.controls) }) ||
      tx.counter(cells.setAsideCounter) !== 0 ||
      relay.pollRanges.some((range) => tx.range(range).length > 0)
    if (isDueNow) return Number.NEGATIVE_INFINITY
    return onDead === undefined ? unwantedAt(tx, cells.onDeadQueue) : Infinity
  }

  /** Returns the time at which a delayed job is due, or something must be removed. That needs no ticks. */
  private nextDue(tx: TxView, leadMillis = 0): number {
    const { cells, cleaner } = this.queue
    if (cleaner.hasExcess(tx)) return Number.NEGATIVE_INFINITY
    const [lapse] = tx.range(firstOf(cells.groups.lapses))
    const timed = [["delayed", -leadMillis] as const, ...cleaner.keptUnder(storedRetention(tx, cells.name))]
    const times = timed.map(([state, afterMillis]) => {
      const [first] = tx.range(firstOf(cells.lists[state]))
      return first === undefined ? Infinity : cells.timeAt(state, first.key) + afterMillis
    })
    return Math.min(lapse === undefined ? Infinity : Gates.lapseAt(cells, lapse.key), ...times)
  }
}
