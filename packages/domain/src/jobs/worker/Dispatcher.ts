/**
 * Takes jobs for one worker, and starts their handlers. Each round is one commit: it completes
 * the jobs whose handlers have succeeded, and lets the store choose the next ones. It reads nothing that other workers
 * write, so workers don't conflict.
 *
 * If a take may find too few jobs, the same commit joins the idle workers. So no job can arrive between the two.
 *
 * A round validates the queue's controls without reading them. While they limit the queue, it reads what the limits need.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell, Entry } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import { releaseInBackground } from "../../transaction/run/eventually.ts"
import { OnWait } from "../../transaction/run/OnWait.ts"
import { type Item, retry, type TxView } from "../../transaction/run/TxView.ts"
import { versionedOf } from "../../transaction/run/withVersion.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import type { LeasedHandlers, Unreadable } from "../../collections/queue/leases/LeasedHandlers.ts"
import { interruptedByItself } from "../../collections/queue/leases/leasedRuns.ts"
import type { SharedSlots } from "./SharedSlots.ts"
import { inSmallerBatches, isTooLarge } from "./inSmallerBatches.ts"
import { keysAfter, maxTakenJobs, runSuffix } from "../stored/JobCells.ts"
import type { JobLimits } from "../stored/JobLimits.ts"
import type { JobStates } from "../stored/JobStates.ts"
import type { ActiveJob, Succeeded } from "./ActiveJob.ts"
import { startMillis } from "../stored/newJob.ts"
import { isTemporary, type Running, storeBackoff } from "./runWorker.ts"

/** What a dispatcher needs of its queue. */
export interface Dispatched<A, B> {
  readonly base: Collection<A>
  readonly cells: JobStates
  readonly limits: JobLimits
  readonly handlers: LeasedHandlers<ActiveJob<A>>
  /** Set if the worker shares its concurrency with those of other stores. */
  readonly slots: SharedSlots | undefined
  readonly handler: (job: ActiveJob<A>) => Effect.Effect<B, unknown, any>
  /** Decodes the jobs of entries that the store has moved to the active list. */
  readonly open: (
    tx: TxView,
    entries: ReadonlyArray<Item | Entry>,
    session: Sessions.Session
  ) => ReadonlyArray<ActiveJob<A> | Unreadable>
  /** Returns those that don't belong to their run any more. */
  readonly complete: (tx: TxView, succeeded: ReadonlyArray<Succeeded<A, B>>) => ReadonlyArray<Succeeded<A, B>>
  /** Ends a run in a transaction of its own. */
  readonly end: (job: ActiveJob<A>, exit: Exit.Exit<B, unknown>) => Effect.Effect<boolean, StoreError, any>
}

/** What one round does. */
interface Round<A, B> {
  readonly session: Sessions.Session
  readonly succeeded: ReadonlyArray<Succeeded<A, B>>
  /** How many jobs to take. */
  readonly count: number
  readonly joinsIdle: boolean
  /** How many handlers were running when it began. */
  readonly running: number
  /** The cell among the idle workers that it removes. */
  readonly leaves: Key | undefined
  /** When its jobs start. Set by its first attempt, so that they can be found if the commit's outcome is unknown. */
  started: number | undefined
  /** Whether its jobs belong to their handlers. Then the take must not be undone. */
  isHandedOver: boolean
}

/** What a round has committed, apart from the jobs that it took. */
interface RoundResult<A, B> {
  readonly lost: ReadonlyArray<Succeeded<A, B>>
  /** The cell of the session. `undefined` if the session has ended, or the round has not looked. */
  readonly exists: Cell | undefined
  /** How many jobs the limits let it take. */
  readonly allowed: number
}

/**
 * - `unknown`: it has not looked yet, or the last take found too few jobs
 * - `busy`: the last take found all that it wanted
 * - `idle`: it waits for a wake-up, or until the limits let a job start
 * - `woken`: it got one, and must take
 */
type DispatcherState = "unknown" | "busy" | "idle" | "woken"

export class Dispatcher<A, B> {
  readonly #queue: Dispatched<A, B>
  readonly #concurrency: number
  readonly #running: Running
  /** Runs that end in a transaction of their own. */
  readonly #ending = new Set<Fiber.Fiber<unknown, unknown>>()
  readonly #changed = Latch.makeUnsafe()
  #succeeded: Array<Succeeded<A, B>> = []
  #state: DispatcherState = "unknown"
  /** Its cell among the idle workers, if it may have one. */
  #idleKey: Key | undefined
  /** The session under which it has last taken, and that session's cell. */
  #known: { readonly session: Sessions.Session; readonly exists: Cell } | undefined
  /** The cell of the queue's controls when it last looked, unless they limited the queue. */
  #controls: Cell | undefined | "limited"
  /** When it first joined the idle workers. */
  #beganMillis: number | undefined
  #isStopping = false
  #willNotify = false
  /** The fiber that waits for a wake-up. */
  #waiter: Fiber.Fiber<unknown, unknown> | undefined
  /** Starts a fiber with the services of the worker. It outlives the rounds, for the grace. */
  readonly #fork: (self: Effect.Effect<unknown, unknown, any>) => Fiber.Fiber<unknown, unknown>

  constructor(queue: Dispatched<A, B>, concurrency: number, running: Running, context: Context.Context<any>) {
    this.#fork = Effect.runForkWith(context)
    this.#queue = queue
    this.#concurrency = concurrency
    this.#running = running
  }

  /** Runs one round, or waits until there is something to do. The worker repeats this. */
  readonly next: Effect.Effect<void, StoreError, any> = Effect.suspend(() => {
    const { slots } = this.#queue
    const wanted = this.#state === "idle" ? 0 : Math.min(maxTakenJobs, this.#concurrency - this.#running.size)
    const free = slots?.reserve(this.#notify, wanted) ?? wanted
    // Without a slot it passes its wake-up on, because another process may have one.
    if (wanted > 0 && free === 0 && this.#state === "woken") this.#state = "busy"
    const mustLeave = this.#state === "busy" && this.#idleKey !== undefined
    if (free === 0 && this.#succeeded.length === 0 && !mustLeave) {
      if (wanted > 0) slots?.wait(this.#notify)
      else slots?.leave(this.#notify)
      this.#changed.closeUnsafe()
      return this.#changed.await
    }
    slots?.leave(this.#notify)
    const round = Effect.flatMap(Sessions.current(this.#queue.base.store), (session) =>
      this.#runRound({
        session,
        succeeded: this.#succeeded.splice(0, maxTakenJobs),
        count: free,
        joinsIdle: free > 0 && (this.#state === "unknown" || (this.#state === "woken" && free > 1)),
        running: this.#running.size,
        leaves: this.#state === "idle" ? undefined : this.#idleKey,
        started: undefined,
        isHandedOver: false
      })
    )
    return slots?.during(free, round) ?? round
  })

  #runRound(round: Round<A, B>): Effect.Effect<void, StoreError, any> {
    const { base } = this.#queue
    let open = round.succeeded
    const committed = versionedOf(
      base.store,
      "worker.take",
      base.operation("worker.take", (tx) => this.#write(tx, round))
    )
    const started = Effect.flatMap(committed, ({ taken, value: { allowed, exists, lost } }) => {
      open = []
      for (const each of lost) this.#endAlone(each.job, Exit.succeed(each.result))
      if (round.leaves !== undefined) this.#idleKey = undefined
      if (round.count === 0) return Effect.void
      if (exists !== undefined && allowed === 0) return Effect.sync(() => this.#awaitLimits(round.session))
      if (exists !== undefined) return this.#startTaken(round, allowed, exists, taken?.[0])
      this.#state = "unknown"
      return Sessions.renew(base.store, round.session)
    })
    const undone = Effect.onExit(started, (exit) =>
      Exit.isSuccess(exit) ? Effect.void : this.#undo(round, open, exit)
    )
    // A result may be invalid, or several too large together. Their own transactions deal with that.
    return Effect.catch(undone, (error) => (open.length > 0 && !isTemporary(error) ? Effect.void : Effect.fail(error)))
  }

  #write(tx: TxView, round: Round<A, B>): RoundResult<A, B> {
    const { cells, complete, limits } = this.#queue
    const { count, session, succeeded } = round
    const started = (round.started ??= startMillis(tx))
    const isKnown = this.#known?.session === session
    if (isKnown && count > 0) tx.assume(session.existsKey, this.#known!.exists)
    if (count > 0 && this.#controls !== "limited") tx.assume(limits.controls, this.#controls)
    for (const { job } of succeeded) if (job.entry !== undefined) tx.assume(job.key, job.entry)
    tx.prefetch(
      [session.existsKey, limits.controls, ...succeeded.map(({ job }) => job.key)].slice(count > 0 ? 0 : 2),
      []
    )
    cells.prefetchEnds(
      tx,
      succeeded.map(({ job }) => job.record)
    )
    const value = count > 0 ? tx.get(session.existsKey) : undefined
    const exists = value && { value, version: tx.versionOf(session.existsKey) }
    const allowed = exists === undefined ? 0 : this.#admit(tx, round)
    if (allowed > 0) {
      if (!isKnown) Sessions.addCleanup(tx, session, cells.lists.active, { kind: "jobs", name: this.#queue.base.name })
      // The first take of the commit.
      cells.take(tx, allowed, session.id, started)
      if (round.joinsIdle) cells.idleWorkers.join(tx, this.#idleKeyOf(round))
    }
    if (round.leaves !== undefined) {
      cells.idleWorkers.leave(tx, round.leaves)
      if (exists === undefined || this.#state === "busy") cells.idleWorkers.wakeOne(tx)
    }
    return {
      allowed,
      exists,
      lost: complete(tx, succeeded).filter(({ job }) => !job.isCompleted)
    }
  }

  /** Returns how many jobs a round may take. */
  #admit(tx: TxView, { count, succeeded }: Round<A, B>): number {
    const { cells, limits } = this.#queue
    if (!limits.isLimited(tx)) {
      const value = tx.get(limits.controls)
      this.#controls = value && { value, version: tx.versionOf(limits.controls) }
      return count
    }
    this.#controls = "limited"
    // Completed jobs may make others ready, whose starts would not be recorded.
    const allowed = succeeded.length > 0 ? 0 : limits.countStartable(tx, count)
    const { waiting } = cells.lists
    if (allowed > 0) limits.recordStarts(tx, () => tx.range({ ...keysAfter(waiting), limit: allowed }).length)
    return allowed
  }

  /** The cell by which a round joins the idle workers. Its first attempt must have begun. */
  #idleKeyOf({ running, session, started }: Round<A, B>): Key {
    return this.#queue.cells.idleWorkers.keyOf(running, (this.#beganMillis ??= started!), started!, session.id)
  }

  /** Starts the handlers of the jobs that a round has taken. `taken` is missing if the store's first reply was lost. */
  #startTaken(
    round: Round<A, B>,
    count: number,
    exists: Cell,
    taken: ReadonlyArray<Entry> | undefined
  ): Effect.Effect<void, StoreError, any> {
    const { base, cells, handlers, open } = this.#queue
    const { joinsIdle, session, started } = round
    this.#known = { session, exists }
    if (joinsIdle) this.#idleKey = this.#idleKeyOf(round)
    let entries: ReadonlyArray<Item | Entry> = []
    const together = base.operation("worker.open", (tx) => {
      entries = taken ?? cells.activeEntries(tx, runSuffix(session.id, started!))
      return open(tx, entries, session)
    })
    // Jobs that this process cannot read are written again.
    const oneByOne = () =>
      Effect.map(
        Effect.forEach(entries, (entry) => base.operation("worker.open", (tx) => open(tx, [entry], session))),
        (jobs) => jobs.flat()
      )
    const opened = taken?.length === 0 ? Effect.succeed([]) : Effect.catchIf(together, isTooLarge, oneByOne)
    return Effect.flatMap(opened, (jobs) => {
      round.isHandedOver = true
      this.#state = entries.length === count ? "busy" : joinsIdle ? "idle" : "unknown"
      let unreadable: Unreadable | undefined
      for (const job of jobs) {
        if ("unreadable" in job) unreadable = job
        else this.#start(job)
      }
      if (this.#state === "idle") this.#awaitWakeUp(session, this.#idleKey!)
      return unreadable === undefined ? Effect.void : Effect.ignore(handlers.handleMissing(unreadable))
    })
  }

  #start(job: ActiveJob<A>): void {
    const fiber = this.#fork(Effect.suspend(() => this.#queue.handler(job))) as Fiber.Fiber<B, unknown>
    this.#running.add(fiber)
    const unsubscribe = job.session.whenLost(() => fiber.interruptUnsafe())
    fiber.addObserver((exit) => {
      unsubscribe()
      this.#running.delete(fiber)
      // A round that reads limits can conflict, and should not hold up completions.
      if (Exit.isSuccess(exit) && !this.#isStopping && this.#controls !== "limited")
        this.#succeeded.push({ job, result: exit.value })
      else {
        const isInterrupted = Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)
        const isByItself = isInterrupted && !this.#running.isGraceOver && !job.session.isLost()
        this.#endAlone(job, isByItself ? interruptedByItself : exit)
      }
      // Handlers that end in the same turn share the next round.
      if (!this.#willNotify) queueMicrotask(this.#notify)
      this.#willNotify = true
    })
    // A handler may have stopped the worker while it started.
    if (this.#running.isGraceOver) fiber.interruptUnsafe()
  }

  readonly #notify = (): void => {
    this.#willNotify = false
    this.#changed.openUnsafe()
  }

  #endAlone(job: ActiveJob<A>, exit: Exit.Exit<B, unknown>): void {
    const fiber = this.#fork(this.#queue.handlers.end(job, exit, this.#queue.end))
    this.#ending.add(fiber)
    fiber.addObserver(() => this.#ending.delete(fiber))
  }

  #awaitWakeUp(session: Sessions.Session, key: Key): void {
    let hasWaited = false
    const woken = this.#queue.base.operation("worker.idle", (tx) => {
      // The only change of this cell is its deletion, so a second read after the wait would only delay the job.
      if (!hasWaited && tx.get(key) !== undefined) throw retry
    })
    // An operation may run several times before it waits. So the engine says when the wait begins.
    const onWait = () => void (hasWaited = true)
    this.#idleUntil(session, Effect.provideService(woken, OnWait, onWait))
  }

  #awaitLimits(session: Sessions.Session): void {
    const { base, limits } = this.#queue
    const allowed = base.operation("worker.limited", (tx) => {
      if (limits.countStartable(tx, 1) === 0) throw retry
    })
    this.#state = "idle"
    this.#idleUntil(session, allowed)
  }

  #idleUntil(session: Sessions.Session, woken: Effect.Effect<void, StoreError, any>): void {
    // The next round meets the same error, if it lasts.
    const ended = Effect.catch(woken, () => Effect.sleep(storeBackoff))
    const fiber = (this.#waiter = this.#fork(ended))
    const unsubscribe = session.whenLost(() => fiber.interruptUnsafe())
    fiber.addObserver(() => {
      unsubscribe()
      this.#state = "woken"
      this.#notify()
    })
  }

  /** After a round that failed or was interrupted: requeues what it may have taken, and ends its runs one by one. */
  #undo(
    round: Round<A, B>,
    open: ReadonlyArray<Succeeded<A, B>>,
    exit: Exit.Exit<unknown, unknown>
  ): Effect.Effect<void, never, any> {
    const { base, cells } = this.#queue
    const { count, isHandedOver, session, started } = round
    for (const { job, result } of open) {
      // The round may have completed it, so it is not lost if it is gone.
      job.isCompleted = true
      this.#endAlone(job, Exit.succeed(result))
    }
    if (count === 0 || started === undefined || isHandedOver) return Effect.void
    // Its cell among the idle workers, from this round or an earlier one, is removed below.
    const keys = [this.#idleKeyOf(round), this.#idleKey ?? []].flat()
    this.#idleKey = undefined
    this.#state = "unknown"
    const requeueSome = (max: number) =>
      base.operation("worker.cancel", (tx) => {
        const entries = cells.activeEntries(tx, runSuffix(session.id, started))
        for (const { key } of entries.slice(0, max)) {
          const job = cells.activeJob(tx, key)
          if (job !== undefined) cells.endInterrupted(tx, job)
        }
        for (const key of keys) cells.idleWorkers.leave(tx, key)
        cells.idleWorkers.wakeOne(tx)
        return entries.length > max
      })
    const requeue: Effect.Effect<void, StoreError, any> = Effect.flatMap(inSmallerBatches(requeueSome), (isMore) =>
      isMore ? requeue : Effect.void
    )
    return releaseInBackground(base.store, requeue, exit)
  }

  /** Runs after the last round. Waits until all handlers have ended, and their ends are recorded. */
  readonly stop: Effect.Effect<void, never, any> = Effect.gen({ self: this }, function* () {
    const { base, cells } = this.#queue
    this.#isStopping = true
    this.#waiter?.interruptUnsafe()
    for (const { job, result } of this.#succeeded.splice(0)) this.#endAlone(job, Exit.succeed(result))
    const key = this.#idleKey
    if (key !== undefined) {
      const leave = base.operation("worker.stop", (tx) => {
        cells.idleWorkers.leave(tx, key)
        cells.idleWorkers.wakeOne(tx)
      })
      yield* releaseInBackground(base.store, leave)
    }
    while (this.#running.size + this.#ending.size > 0) yield* Fiber.awaitAll([...this.#running, ...this.#ending])
  })
}
