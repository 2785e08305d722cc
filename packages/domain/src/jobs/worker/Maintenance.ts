/**
 * Does what is due in a `DJobs` queue: makes delayed jobs ready, adds the jobs of schedules, and removes jobs that were
 * kept long enough.
 *
 * One worker of all processes, the *scheduler*, does this, so that workers don't race when a job is due. The newest
 * worker takes this role. Another one takes it over if the scheduler stops, dies, or is late.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { StoreShape } from "../../transaction/engine/StoreKey.ts"
import { releaseInBackground } from "../../transaction/run/eventually.ts"
import { retry, type TxView } from "../../transaction/run/TxView.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import { type KeepCounts, removeExcess } from "./keepCounts.ts"
import { inSmallerBatches, isTooLarge } from "./inSmallerBatches.ts"
import { maxTimedJobs, type TimedState, type WorkerName } from "../stored/JobCells.ts"
import type { JobStates } from "../stored/JobStates.ts"
import type { WorkerPart } from "./runWorker.ts"

/** Least time between two removals of old jobs, in milliseconds. */
const removalIntervalMillis = 1_000

/** While jobs wait, the scheduler looks for new delayed jobs this often, in milliseconds. */
const busyIntervalMillis = 250

/** Another worker takes over from a scheduler that is this late and makes no progress, in milliseconds. */
const maxLateMillis = 1_000

/** What a worker does after a round. */
interface NextRound {
  readonly isScheduler: boolean
  /** Whether jobs wait. Then it doesn't watch the store, which would report every commit of the busy workers. */
  readonly isBusy: boolean
  /** The entry of the first delayed job. */
  readonly firstDelayed: Key | undefined
  /** The wall time of the round. */
  readonly nowMillis: number
  /** When the next round begins at the latest. */
  readonly untilMillis: number
}

/** Least time between two rounds of `process`, in milliseconds. */
const processIntervalMillis = 60_000

/** Least time between two warnings about a job that cannot be removed, in milliseconds. */
const warningIntervalMillis = 60_000

const isSame = (one: WorkerName | undefined, other: WorkerName | undefined): boolean =>
  one !== undefined && one.session === other?.session && one.slot === other.slot

export class Maintenance {
  readonly #base: Collection<any>
  readonly #cells: JobStates
  /** The states of jobs that are done, and how long they are kept, in milliseconds. */
  readonly #kept: ReadonlyArray<readonly [TimedState, number]>
  readonly #keepCounts: KeepCounts
  /** When `process` last did this, for each engine. */
  readonly #ranMillis = new WeakMap<object, number>()
  #warnedMillis = Number.NEGATIVE_INFINITY

  constructor(
    base: Collection<any>,
    cells: JobStates,
    keepMillis: { readonly completed: number; readonly dead: number; readonly cancelled: number },
    keepCounts: KeepCounts
  ) {
    this.#base = base
    this.#cells = cells
    this.#keepCounts = keepCounts
    this.#kept = [
      ["completed", keepMillis.completed],
      ["dead", keepMillis.dead],
      ["cancelled", keepMillis.cancelled],
      ["used", 0]
    ]
  }

  /** Removes up to `max` jobs of a state that were kept long enough. Returns whether there are more. */
  #removeOld(tx: TxView, [state, keepMillis]: readonly [TimedState, number], max: number): boolean {
    if (keepMillis === Number.POSITIVE_INFINITY) return false
    const { isMore, jobs } = this.#cells.listUntil(tx, state, tx.nowMillis() - keepMillis, max)
    for (const job of jobs) this.#cells.removeFinished(tx, job)
    return isMore
  }

  /** Runs `first` and does what is due, in one transaction unless that is too large. Returns whether there may be more. */
  #doDue(first?: (tx: TxView) => void): Effect.Effect<boolean, StoreError, any> {
    const start = (tx: TxView, max: number) => (first?.(tx), this.#cells.makeDueJobsReady(tx, max).isMore)
    const removals = this.#kept.map((kept) => (tx: TxView, max: number) => this.#removeOld(tx, kept, max))
    const together = this.#base.operation("keep", (tx) =>
      [start, ...removals].map((step) => step(tx, maxTimedJobs)).includes(true)
    )
    const alone = (step: typeof start) => inSmallerBatches((max) => this.#base.operation("keep", (tx) => step(tx, max)))
    return Effect.catchIf(together, isTooLarge, () =>
      Effect.map(Effect.all([alone(start), ...removals.map((step) => this.#orWarn(alone(step)))]), (all) =>
        all.includes(true)
      )
    )
  }

  /** Removes the jobs that are too many. Returns whether there are more. */
  #removeExcess(): Effect.Effect<boolean, StoreError, any> {
    const each = (limit: KeepCounts[number]) => this.#orWarn(removeExcess(this.#base, this.#cells, limit))
    return Effect.map(Effect.forEach(this.#keepCounts, each), (all) => all.includes(true))
  }

  /** One old job must not stop the workers. */
  #orWarn(removal: Effect.Effect<boolean, StoreError, any>): Effect.Effect<boolean, StoreError, any> {
    return Effect.catchIf(removal, isTooLarge, (error) =>
      Effect.flatMap(Clock.currentTimeMillis, (now) => {
        if (Math.abs(now - this.#warnedMillis) < warningIntervalMillis) return Effect.succeed(false)
        this.#warnedMillis = now
        const message = `Job queue ${JSON.stringify(this.#base.name)} cannot remove the oldest job that is done, so newer ones stay, too. Its parents may be too large for one commit. Then remove some of them. ${error.message}`
        return Effect.as(Effect.logWarning(message), false)
      })
    )
  }

  /** Returns when something is due next. Old jobs are removed together, not before `removalMillis`. */
  #nextDue(tx: TxView, removalMillis: number): number {
    let next = this.#cells.nextTimeAfter(tx, "delayed", -1) ?? Number.POSITIVE_INFINITY
    for (const [state, keepMillis] of this.#kept) {
      const first = keepMillis < Number.POSITIVE_INFINITY ? this.#cells.nextTimeAfter(tx, state, -1) : undefined
      if (first !== undefined) next = Math.min(next, Math.max(first + keepMillis, removalMillis))
    }
    return next
  }

  #isScheduler(tx: TxView, name: WorkerName | undefined): boolean {
    return isSame(this.#cells.schedulerOf(tx), name)
  }

  /** Reads the heads of the lists. Workers change them all the time, so a transaction would have to keep up with them. */
  #look() {
    return Effect.gen({ self: this }, function* () {
      const cells = this.#cells
      const { engine }: StoreShape = yield* this.#base.store
      const timed = [["delayed", 0] as const, ...this.#kept]
      const lists = [cells.lists.waiting, cells.idleWorkers.list, ...timed.map(([state]) => cells.lists[state])]
      const ranges = lists.map((start) => ({ start, end: prefixEnd(start), limit: 1 }))
      const reply = yield* engine.backend.read({ keys: [cells.scheduler], ranges })
      const [waiting, idle, ...heads] = reply.ranges.map(([first]) => first?.key)
      const times = timed.map(([state, keepMillis], i) =>
        heads[i] === undefined ? Number.POSITIVE_INFINITY : cells.timeAt(state, heads[i]) + keepMillis
      )
      return {
        scheduler: reply.cells[0] && (jsonOf(reply.cells[0].value) as WorkerName),
        isBusy: waiting !== undefined,
        hasIdle: idle !== undefined,
        firstDelayed: heads[0],
        delayedMillis: times[0]!,
        dueMillis: Math.min(...times)
      }
    })
  }

  /** One round of a worker. `isNew`: it is the first under this name. `last` is the round before it. */
  #round(
    session: Sessions.Session,
    name: WorkerName,
    isNew: boolean,
    last: NextRound | undefined
  ): Effect.Effect<NextRound, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const cells = this.#cells
      const { delayedMillis, dueMillis, firstDelayed, hasIdle, isBusy, scheduler } = yield* this.#look()
      const nowMillis = yield* Clock.currentTimeMillis
      // A scheduler that works off many overdue jobs is late, but others would only race with it.
      const isMoving = !isSame(scheduler, name) && firstDelayed !== last?.firstDelayed
      const lateMillis = (isMoving ? Math.max(delayedMillis, nowMillis) : delayedMillis) + maxLateMillis
      const claims = !isSame(scheduler, name) && (isNew || scheduler === undefined || lateMillis <= nowMillis)
      const isScheduler = claims || isSame(scheduler, name)
      const isDue = isScheduler && dueMillis <= nowMillis
      // The worker that was woken for these jobs may be dead or blocked.
      const wakes = isBusy && hasIdle
      const prepare = (tx: TxView): void => {
        if (claims && Sessions.exists(tx, session)) {
          Sessions.addCleanup(tx, session, cells.lists.active, { kind: "jobs", name: this.#base.name })
          tx.set(cells.scheduler, jsonValue(name))
        }
        if (wakes) cells.idleWorkers.wakeOne(tx)
      }
      if (!isDue && (claims || wakes)) yield* this.#base.operation("keep", prepare)
      const isMoreDue = isDue && (yield* this.#doDue(prepare))
      const isMore = (isScheduler && (yield* this.#removeExcess())) || isMoreDue
      const until = (millis: number, limit: number) => Math.min(nowMillis + millis, limit)
      let untilMillis = until(isBusy ? maxLateMillis : session.leaseMillis / 2, lateMillis)
      if (isMore || (isScheduler && isBusy)) untilMillis = until(isMore ? 0 : busyIntervalMillis, delayedMillis)
      else if (isScheduler) untilMillis = nowMillis + session.leaseMillis / 4
      return { isScheduler, isBusy, firstDelayed, nowMillis, untilMillis }
    })
  }

  /** Waits until the next round. */
  #wait({ isBusy, isScheduler, nowMillis, untilMillis }: NextRound, name: WorkerName) {
    if (isBusy || untilMillis <= nowMillis) return Effect.sleep(Math.max(0, untilMillis - nowMillis))
    return this.#base.operation("due", (tx) => {
      if (isScheduler ? !this.#isScheduler(tx, name) : this.#cells.schedulerOf(tx) === undefined) return
      const next = Math.min(untilMillis, isScheduler ? this.#nextDue(tx, nowMillis + removalIntervalMillis) : Infinity)
      if (next <= tx.nowMillis() || tx.nowMillis() < nowMillis) return
      tx.wakeAt(next)
      throw retry
    })
  }

  /** Makes the part of a worker that is the scheduler, or stands by. */
  scheduler(): WorkerPart & { readonly begin: Effect.Effect<unknown, StoreError, any> } {
    const base = this.#base
    let name: WorkerName | undefined
    let next: NextRound | undefined
    const round = (last?: NextRound) =>
      Effect.flatMap(Sessions.current(base.store), (session) => {
        const isNew = name?.session !== session.id
        if (isNew) name = { session: session.id, slot: session.nextSlot() }
        return Effect.map(this.#round(session, name!, isNew, last), (result) => void (next = result))
      })
    const waitAndRun = Effect.suspend(() => {
      const last = next
      next = undefined
      return last === undefined ? round() : Effect.andThen(this.#wait(last, name!), round(last))
    })
    const resign = base.operation("resign", (tx) => {
      if (this.#isScheduler(tx, name)) tx.delete(this.#cells.scheduler)
    })
    return {
      begin: round(),
      loops: [waitAndRun],
      stop: Effect.suspend(() => (name === undefined ? Effect.void : releaseInBackground(base.store, resign)))
    }
  }

  /** `process` does this in case no worker runs: once a minute, or at once if more is left to do. */
  get runAtTimes(): Effect.Effect<void, StoreError, any> {
    return Effect.flatMap(this.#base.store, ({ engine }) =>
      Effect.flatMap(Clock.currentTimeMillis, (now) => {
        const before = this.#ranMillis.get(engine) ?? Number.NEGATIVE_INFINITY
        if (Math.abs(now - before) < processIntervalMillis) return Effect.void
        this.#ranMillis.set(engine, now)
        return Effect.zipWith(this.#doDue(), this.#removeExcess(), (isMoreDue, isMoreKept) => {
          if (isMoreDue || isMoreKept) this.#ranMillis.delete(engine)
        })
      })
    )
  }
}
