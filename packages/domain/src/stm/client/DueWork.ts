/**
 * Schedules the background cleanup tasks that this process runs in one store. docs/internals/CLEANUP.md has the whole
 * picture.
 *
 * A cleanup task, such as the removal of a collection's expired values, runs in bounded steps. Any process
 * may run a step at any time. This process runs a task when it is due, and when the store closes. It drops a task once
 * no further time is scheduled for it.
 */
import type * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { endsWaits } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { isTestClock } from "../../backend/time/StoreClock.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import type { Key, KeySpan } from "../../core/keys/Key.ts"
import type { StoreClient } from "./StoreClient.ts"
import { type Alarm, Alarms } from "./Alarms.ts"

export interface CleanupTask {
  /** Identifies the task within its store. The key of a collection's task begins with the collection's name. */
  readonly key: Key
  /** The `StoreKey` of the store. Naming that type here would be circular. */
  readonly store: Context.Key<any, any>
  /**
   * Does some of the work. Returns the time at which the next step is due, in milliseconds since 1970. That is in the
   * past if work is left now, and `undefined` if nothing more is due.
   */
  readonly step: Effect.Effect<number | undefined, StoreError, any>
  /** Makes the same task without a reference to the collection's handle. */
  readonly withoutHandle?: (() => CleanupTask) | undefined
}

/** Whether this process or another one wrote the value that expires. */
export type EvictionCause = "ownWrite" | "foreignWrite"

/** Minimum time between two runs of a task, in milliseconds. Values that expire within it are removed together. */
const intervalMillis = 20

/**
 * Extra delay for values that another process wrote, in milliseconds. The writer then usually removes them first, and
 * the two evictions don't conflict.
 */
const foreignDelayMillis = 50

/** Backoff after a failed step, in milliseconds. */
const retryMillis = 1_000

/**
 * A waiting task keeps the handle of its collection in memory, with kilobytes of codecs, even if another process has
 * dropped the collection. So after this many milliseconds, it is replaced by `withoutHandle`. The time is short enough
 * that the estimate of the store's clock is still fresh, so that alarm needs no call to the store.
 */
const keepHandleMillis = 300_000

/** The maximum time that a closing store spends on its tasks, in milliseconds. */
export const closeMillis = 2_000

/**
 * A store that closes runs this many steps of each task, and one more for each `writesPerStep` expiring values that it
 * has written. So short-lived processes remove more than they add.
 */
const stepsAtClose = 4
const writesPerStep = 16

const neverMillis = Number.POSITIVE_INFINITY

interface Entry {
  /**
   * The task as the most recently used handle has made it. After a drop or a `migrate` of the collection, an earlier
   * handle may no longer write.
   */
  task: CleanupTask
  dueMillis: number
  delayMillis: number
  /** Whether a step should run now, or is running. */
  isPending: boolean
  readonly alarms: Alarms<Entry>
  /** The alarm for its next run. `undefined` while a fiber is running the task, or is about to. */
  alarm: Alarm<Entry> | undefined
}

export class DueWork {
  /** Runs after the tasks when the store closes, and has its own time limit. `SessionWatch.ts` sets it. */
  lastStep: Effect.Effect<void> = Effect.void
  /** Set in a store that only observes, and so must not write. Other processes then do the work. */
  isDisabled = false
  private readonly engine: StoreClient
  private readonly entries = new Map<Key, Entry>()
  /** The alarms for each `Clock`. There are several only in tests. */
  private readonly alarms = new WeakMap<Clock.Clock, Alarms<Entry>>()
  private ownWrites = 0

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** The number of tasks that this process knows. */
  get size(): number {
    return this.entries.size
  }

  /**
   * Records that a task is due at a time of the store. Processes that have ended may have left work for it. So a task
   * that is new to this process also runs immediately.
   */
  schedule(task: CleanupTask, dueMillis: number, clock: Clock.Clock, cause: EvictionCause): void {
    if (this.isDisabled) return
    const entry = this.entries.get(task.key) ?? this.add(task, clock)
    // If the task has its handle again, the alarm must be set anew, so that it lets go of that handle in time.
    const regainsHandle = entry.task.withoutHandle === undefined && task.withoutHandle !== undefined
    entry.task = task
    if (cause === "ownWrite") {
      entry.delayMillis = 0
      this.ownWrites++
    }
    if (dueMillis >= entry.dueMillis && !regainsHandle) return
    entry.dueMillis = Math.min(entry.dueMillis, dueMillis)
    if (entry.alarm !== undefined) this.setAlarm(entry, this.engine.nowMillis(clock))
  }

  /** Cancels the tasks whose keys are in a range. */
  cancel({ end, start }: KeySpan): void {
    for (const [key, { alarm, alarms }] of this.entries) {
      if (key < start || key >= end) continue
      this.entries.delete(key)
      if (alarm !== undefined) alarms.cancel(alarm)
    }
  }

  private add(task: CleanupTask, clock: Clock.Clock): Entry {
    const alarms = this.alarms.get(clock) ?? new Alarms(this.engine, clock, this.onTime)
    this.alarms.set(clock, alarms)
    const entry = {
      task,
      dueMillis: neverMillis,
      delayMillis: foreignDelayMillis,
      isPending: true,
      alarms,
      alarm: undefined
    }
    this.entries.set(task.key, entry)
    alarms.fork(Effect.delay(this.run(entry), intervalMillis))
    return entry
  }

  /** Sets the alarm of a task, or drops the task if it is never due again. */
  private setAlarm(entry: Entry, nowMillis: number): void {
    const { alarm, alarms, task, delayMillis, dueMillis } = entry
    if (dueMillis === neverMillis) return void this.entries.delete(task.key)
    const releaseHandleMillis = task.withoutHandle === undefined ? neverMillis : nowMillis + keepHandleMillis
    entry.alarm = alarms.set(entry, Math.min(dueMillis + delayMillis, releaseHandleMillis))
    if (alarm !== undefined) alarms.cancel(alarm)
  }

  private readonly onTime = (entry: Entry, nowMillis: number): void => {
    entry.alarm = undefined
    // The task is not due yet, so this alarm is the one for letting go of the handle (`keepHandleMillis`).
    if (nowMillis < entry.dueMillis) {
      entry.task = entry.task.withoutHandle?.() ?? entry.task
      return this.setAlarm(entry, nowMillis)
    }
    entry.dueMillis = neverMillis
    entry.isPending = true
    entry.alarms.fork(this.run(entry))
  }

  private run(entry: Entry): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      const isWanted = () => !this.engine.isClosing && this.entries.get(entry.task.key) === entry
      // On a store in memory, the steps would block all other fibers without the yield.
      while (isWanted() && (yield* this.step(entry))) yield* Effect.yieldNow
      if (entry.dueMillis < neverMillis) yield* Effect.sleep(intervalMillis)
      const now = yield* Effect.clockWith((clock) => Effect.succeed(this.engine.nowMillis(clock)))
      if (isWanted()) this.setAlarm(entry, now)
    })
  }

  /** Runs one step. Returns whether more is due already. */
  private step(entry: Entry): Effect.Effect<boolean> {
    return Effect.gen({ self: this }, function* () {
      const { backend } = this.engine
      const shape = { capabilities: backend.capabilities, engine: this.engine }
      const now = yield* storeNow(backend)
      // The cast is right: a step needs no service but the store.
      const step = Effect.provideService(entry.task.step, entry.task.store, shape) as Effect.Effect<
        number | undefined,
        StoreError
      >
      const next = yield* step.pipe(
        // After an error, try again later. But give the task up if a retry can't help, as when the user may only read,
        // or when the collection was dropped or migrated. Other processes then do the work.
        Effect.catch((error) =>
          Effect.succeed(endsWaits(error) || error.reason._tag === "SchemaMismatch" ? neverMillis : now + retryMillis)
        ),
        Effect.catchDefect((defect) =>
          Effect.as(Effect.logWarning("A cleanup failed. No data is lost", defect), neverMillis)
        ),
        Effect.map((millis) => millis ?? neverMillis)
      )
      entry.isPending = next <= now
      if (!entry.isPending) entry.dueMillis = Math.min(entry.dueMillis, next)
      return entry.isPending
    })
  }

  /**
   * Runs some steps of each task that is due. Otherwise a process that lives for milliseconds would never clean up.
   */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    const { backend, clock, grace } = this.engine
    // A `TestClock` stands still while a store closes, so no time limit would end a wait.
    if (backend.capabilities.reach === "process" || isTestClock(clock)) return Effect.void
    const now = this.engine.nowMillis()
    const due = [...this.entries.values()].filter(({ dueMillis, isPending }) => isPending || dueMillis <= now)
    if (due.length === 0) return this.lastStep
    const times = stepsAtClose - 1 + Math.floor(this.ownWrites / writesPerStep)
    const someSteps = (entry: Entry) => Effect.repeat(this.step(entry), { while: (isMore) => isMore, times })
    const all = Effect.forEach(due, someSteps, { concurrency: 64, discard: true })
    return Effect.flatMap(grace.waitUnlessDown(Effect.timeoutOption(all, closeMillis)), () => this.lastStep)
  })
}
