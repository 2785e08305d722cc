/**
 * Decides which worker does the timed work of a `DJobs` queue, such as promoting delayed jobs, and when.
 * `Maintenance.ts` lists that work.
 *
 * If every worker did it, all would race for each due job. So one worker of all processes has the role of the
 * *scheduler*. Each new worker takes over that role when it starts. The others stand by, and take over if the scheduler
 * stops, parks, dies, or is late. While no worker has ticks, the queue has no scheduler (`Parker.ts`).
 *
 * On each tick of its timer, a worker checks whether it must take over or has work as the scheduler. It also looks for
 * jobs that another process could not read, and has *set aside* (`SetAsideJobs.ts`).
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import type { Version } from "../../../core/commits/Version.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { releaseInBackground } from "../../../stm/run/eventually.ts"
import * as Sessions from "../../../data/sessions/Sessions.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import type { Relay } from "../inbox/Relay.ts"
import type { WorkerName } from "../stored/JobCells.ts"
import { controlsKey } from "../stored/limits/controls.ts"
import * as Gates from "../stored/limits/gates.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { type Kept, retentionKey, retentionOf } from "../stored/states/retention.ts"
import { addCleanup } from "./addCleanup.ts"
import type { Cleaner } from "./Cleaner.ts"
import type { ClockRepair } from "./ClockRepair.ts"
import { type OnDead, removeUnwanted } from "./OnDead.ts"
import { promoteDueJobs } from "./promoteDueJobs.ts"
import type { Taker, WorkerLoops } from "./runWorker.ts"
import { maxSearchedJobs, type SetAsideJobs } from "./SetAsideJobs.ts"

/**
 * The minimum time between two removals of old jobs, in milliseconds. So jobs that expire one after the other share a
 * commit.
 */
const removalIntervalMillis = 1_000

/**
 * A job that has waited for this many milliseconds shows a backlog. A younger job may just be waiting for a worker's
 * `TakeDelay`.
 */
const backlogMillis = 100

/** During a backlog, the scheduler looks for new delayed jobs this often, in milliseconds. */
const busyIntervalMillis = 250

/**
 * A worker takes over from the scheduler if the first delayed job is overdue by this many milliseconds, and was also
 * the first in its previous tick.
 */
const maxLateMillis = 1_000

/** What a tick has found, and how the worker waits for the next tick. */
interface NextTick {
  readonly isScheduler: boolean
  /**
   * Whether jobs have been waiting for a while. Busy workers then commit all the time, and watching the store would report each of their
   * commits. So the worker just sleeps until the next tick. Never set by a first tick, which runs concurrently with the
   * first take: the job that has woken the worker still waits then, and is no sign of a backlog.
   */
  readonly hasBacklog: boolean
  /** The key of the first delayed job's entry. If it differs in the next tick, the scheduler is making progress. */
  readonly firstDelayed: Key | undefined
  /** The version of the counter of the jobs that are set aside. */
  readonly setAsideVersion: Version
  /** How long finished jobs are kept. */
  readonly kept: ReadonlyArray<Kept>
  /** The store's time at the tick. */
  readonly nowMillis: number
  /** When the next tick begins at the latest. */
  readonly untilMillis: number
}

const isSame = (one: WorkerName | undefined, other: WorkerName | undefined): boolean =>
  one !== undefined && one.session === other?.session && one.id === other.id

/** What the scheduler needs of its queue. */
interface SchedulerQueue {
  readonly base: Collection<any>
  readonly cells: JobStates
  readonly cleaner: Cleaner
  readonly relay: Relay
  readonly repair: ClockRepair
  readonly setAside: SetAsideJobs
  readonly onDead: OnDead<any> | undefined
}

export class Scheduler {
  private readonly queue: SchedulerQueue

  constructor(queue: SchedulerQueue) {
    this.queue = queue
  }

  /** Passes to a worker the set-aside jobs that it can read. Returns whether the search must continue. */
  private findSetAside(taker: Taker, session: string): Effect.Effect<boolean, StoreError, any> {
    const { base, setAside } = this.queue
    const find = (limit: number) => base.operation("keep", (tx) => setAside.find(tx, limit, session))
    return Effect.map(inSmallSteps(maxSearchedJobs, find), ({ isMore, keys }) => {
      taker.recall(keys)
      return isMore
    })
  }

  /**
   * Returns the time at which the scheduler has work next. Removals of old jobs count no earlier than `removalMillis`,
   * so that several are done together.
   */
  private nextDue(tx: TxView, kept: ReadonlyArray<Kept>, removalMillis: number): number {
    const { cells } = this.queue
    let next = cells.nextTimeAfter(tx, "delayed", -1) ?? Number.POSITIVE_INFINITY
    for (const [state, keepMillis] of kept) {
      const first = keepMillis < Number.POSITIVE_INFINITY ? cells.nextTimeAfter(tx, state, -1) : undefined
      if (first !== undefined) next = Math.min(next, Math.max(first + keepMillis, removalMillis))
    }
    return next
  }

  private isScheduler(tx: TxView, name: WorkerName | undefined): boolean {
    return isSame(this.queue.cells.schedulerOf(tx), name)
  }

  /**
   * Reads the scheduler's cell and the first entry of each list. Workers change these all the time, so a transaction
   * would keep conflicting. The result is only a hint, so this reads the store directly.
   */
  private readHints() {
    return Effect.gen({ self: this }, function* () {
      const { base, cells, cleaner, relay } = this.queue
      const { engine }: StoreShape = yield* base.store
      const timed = [["delayed", 0] as const, ...cleaner.kept]
      const lists = [
        cells.lists.waiting,
        cells.idleWorkers.list,
        cells.groups.lapses,
        ...timed.map(([state]) => cells.lists[state])
      ]
      const ranges = [...lists.map((start) => ({ start, end: prefixEnd(start), limit: 1 })), ...relay.pollRanges]
      const keys = [
        cells.scheduler,
        controlsKey(cells.name),
        cells.onDeadQueue.wanted,
        cells.setAsideCounter,
        retentionKey(cells.name)
      ]
      const reply = yield* engine.backend.read({ keys, ranges })
      // `lapse` is the first expiry time of a group's gate (`limits/gates.ts`). `heads` are the first keys of the other
      // ranges.
      const [waiting, idle, lapse, ...heads] = reply.ranges.map(([first]) => first?.key)
      const delayed = reply.ranges[3]![0]
      const kept = cleaner.keptUnder(retentionOf(reply.cells[4]?.value))
      const times = [timed[0]!, ...kept].map(([state, keepMillis], i) =>
        heads[i] === undefined ? Number.POSITIVE_INFINITY : cells.timeAt(state, heads[i]) + keepMillis
      )
      return {
        scheduler: reply.cells[0] && (jsonOf(reply.cells[0].value) as WorkerName),
        kept,
        recordsDeaths: reply.cells[2] !== undefined,
        hasSetAside: reply.cells[3] !== undefined && toCounter(reply.cells[3].value) !== 0,
        setAsideVersion: reply.cells[3]?.version ?? 0,
        isBusy: waiting !== undefined,
        readyMillis: waiting === undefined ? Number.POSITIVE_INFINITY : cells.readyAt(waiting),
        hasIdle: idle !== undefined,
        firstDelayed: heads[0],
        inboxRow: heads.slice(timed.length).find((key) => key !== undefined),
        seen: {
          firstDelayed: delayed && { key: delayed.key, value: delayed.cell.value },
          controls: reply.cells[1]?.value
        },
        delayedMillis: times[0]!,
        dueMillis: Math.min(...times),
        lapseMillis: lapse === undefined ? Number.POSITIVE_INFINITY : Gates.lapseAt(cells, lapse)
      }
    })
  }

  /**
   * One tick of a worker: takes the role of the scheduler if needed, and does the scheduler's work if the worker has
   * that role. `isNew` is set in the worker's first tick under this name. `last` is the result of the previous tick.
   */
  private tick(
    session: Sessions.Session,
    name: WorkerName,
    isNew: boolean,
    last: NextTick | undefined,
    { claimsRole, taker }: { readonly claimsRole: boolean; readonly taker: Taker | undefined }
  ): Effect.Effect<NextTick, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { base, cells, cleaner, onDead, relay, repair } = this.queue
      const readHints = yield* this.readHints()
      const { delayedMillis, dueMillis, firstDelayed, hasIdle, inboxRow, isBusy, lapseMillis, scheduler, seen } =
        readHints
      const nowMillis = yield* base.now
      const { engine }: StoreShape = yield* base.store
      repair.notice(engine, yield* Clock.Clock, seen)
      // A scheduler that works off many overdue jobs is late, but taking over would only make two workers race. So the
      // scheduler doesn't count as late if the first delayed job has changed since the last tick.
      const isProgressing = !isSame(scheduler, name) && firstDelayed !== last?.firstDelayed
      const lateMillis = (isProgressing ? Math.max(delayedMillis, nowMillis) : delayedMillis) + maxLateMillis
      const takesOver =
        !isSame(scheduler, name) && ((isNew && claimsRole) || scheduler === undefined || lateMillis <= nowMillis)
      const isScheduler = takesOver || isSame(scheduler, name)
      const isDue = isScheduler && dueMillis <= nowMillis
      // Jobs are waiting although workers are idle. The worker that was woken for these jobs may be dead or blocked, so
      // this wakes another.
      const wakes = isBusy && hasIdle
      const prepare = (tx: TxView): void => {
        if (takesOver) tx.prefetch([session.existsKey, retentionKey(cells.name)], [])
        if (takesOver && Sessions.exists(tx, session)) {
          addCleanup(tx, session, cells)
          tx.set(cells.scheduler, jsonValue(name))
          cleaner.remind(tx, false)
          cells.onDeadQueue.announce(tx)
        }
        if (wakes) cells.idleWorkers.wakeOne(tx)
      }
      if (!isDue && (takesOver || wakes)) yield* base.operation("keep", prepare)
      // A new worker relays the inbox before its first take. Otherwise it could take jobs that are less urgent than
      // those in the inbox.
      if (isNew && inboxRow !== undefined) yield* relay.step
      if (isScheduler) yield* relay.notice(inboxRow)
      if (isScheduler && readHints.recordsDeaths && onDead === undefined) yield* removeUnwanted(base, cells.onDeadQueue)
      const isMoreDue = isDue && (yield* promoteDueJobs(this.queue, prepare))
      const isMoreLapsed = isScheduler && lapseMillis <= nowMillis && (yield* cleaner.removeLapsed())
      const hasRepaired = isScheduler && (yield* repair.step(engine, seen, nowMillis))
      const isMore = (isScheduler && (yield* cleaner.removeExcess())) || isMoreDue || isMoreLapsed || hasRepaired
      // Plan the next tick: immediately if work is left, soon while jobs wait, and otherwise after a part of the lease.
      // A worker that stands by also checks again at the moment when the scheduler would count as late.
      const until = (millis: number, limit: number) => Math.min(nowMillis + millis, limit)
      let untilMillis = until(isBusy ? maxLateMillis : session.leaseMillis / 2, lateMillis)
      if (isMore || (isScheduler && isBusy)) untilMillis = until(isMore ? 0 : busyIntervalMillis, delayedMillis)
      else if (isScheduler) untilMillis = nowMillis + session.leaseMillis / 4
      if (readHints.hasSetAside && taker !== undefined && (yield* this.findSetAside(taker, session.id)))
        untilMillis = nowMillis
      const hasBacklog = nowMillis - readHints.readyMillis >= backlogMillis && !isNew
      const { kept, setAsideVersion } = readHints
      return { isScheduler, hasBacklog, firstDelayed, kept, setAsideVersion, nowMillis, untilMillis }
    })
  }

  /**
   * Waits until the next tick. Without a backlog, the wait also ends when the role of the scheduler or the
   * jobs that are set aside change, and for the scheduler when work is due.
   */
  private wait({ hasBacklog, isScheduler, kept, nowMillis, setAsideVersion, untilMillis }: NextTick, name: WorkerName) {
    const { base, cells } = this.queue
    const sleep = Effect.sleep(Math.max(0, untilMillis - nowMillis))
    if (hasBacklog || untilMillis <= nowMillis) return sleep
    const changed = base.operation("due", (tx) => {
      const { scheduler, setAsideCounter } = cells
      tx.prefetch([scheduler, setAsideCounter], [])
      if (tx.versionOf(setAsideCounter) !== setAsideVersion) return
      if (isScheduler ? !this.isScheduler(tx, name) : cells.schedulerOf(tx) === undefined) return
      const next = isScheduler ? this.nextDue(tx, kept, nowMillis + removalIntervalMillis) : Infinity
      // The wait is over if the time has come, or if the clock was set back since the tick.
      if (next <= tx.nowMillis() || tx.nowMillis() < nowMillis) return
      if (next < untilMillis) tx.wakeAt(next)
      throw retry
    })
    // The timeout is outside the transaction. If the transaction ended normally, it would validate its reads with the
    // store, which would cost an idle worker a call.
    return Effect.raceFirst(changed, sleep)
  }

  /**
   * Makes the loops that run a worker's ticks, as the scheduler or standing by. `claimsRole` is set for a new worker,
   * and not for one that was parked.
   */
  loops(claimsRole: boolean, taker?: Taker): WorkerLoops & { readonly begin: Effect.Effect<unknown, StoreError, any> } {
    const { base, cells, onDead, relay } = this.queue
    let name: WorkerName | undefined
    let next: NextTick | undefined
    const [isScheduler, standsBy] = [Latch.makeUnsafe(false), Latch.makeUnsafe(true)]
    const noteRole = (result: NextTick): void => {
      const [opened, closed] = result.isScheduler ? [isScheduler, standsBy] : [standsBy, isScheduler]
      next = result
      closed.closeUnsafe()
      opened.openUnsafe()
    }
    const tick = (last?: NextTick) =>
      Effect.flatMap(Sessions.ofWorker(base.store), (session) => {
        const isNew = name?.session !== session.id
        if (isNew) name = { session: session.id, id: session.uniqueName() }
        return Effect.map(this.tick(session, name!, isNew, last, { claimsRole, taker }), noteRole)
      })
    const waitAndRun = Effect.suspend(() => {
      const last = next
      next = undefined
      return last === undefined ? tick() : Effect.andThen(this.wait(last, name!), tick(last))
    })
    const resign = base.operation("resign", (tx) => {
      if (this.isScheduler(tx, name)) tx.delete(cells.scheduler)
    })
    // Each of these tasks runs only while this worker is the scheduler, and is interrupted when it loses that role.
    const tasks = [relay.run(taker?.expectJobs), ...(onDead === undefined ? [] : [onDead.run])]
    return {
      begin: tick(),
      loops: [
        waitAndRun,
        ...tasks.map((duty) => isScheduler.whenOpen(Effect.raceFirst(duty, standsBy.await))),
        ...(onDead === undefined ? [] : [standsBy.whenOpen(onDead.standBy)])
      ],
      stop: Effect.suspend(() => (name === undefined ? Effect.void : releaseInBackground(base.store, resign)))
    }
  }
}
