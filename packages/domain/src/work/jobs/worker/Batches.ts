/**
 * Implements `batchWorker`: runs many jobs in one call of a handler. Clients of a server use this too, so it imports
 * nothing of the engine.
 *
 * Each job keeps its own run and its own fiber, which waits for the call. So leases, cancels, limits, groups and the
 * ends of runs know nothing of batches. A job whose fiber is interrupted during the call waits until the call has
 * ended, because the next job of its group must not run concurrently with it. The call itself is interrupted only when
 * all its jobs have been interrupted.
 *
 * The queue's pause, its limits and the job's deadline were checked when the job was taken. But the job may then wait
 * for its call. So each job that waits is *rechecked* (`recheckBeforeStart.ts`), twice. The first recheck comes soon
 * after the take, and may show that the call must begin earlier. The second comes just before the call.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { inMillis } from "../../../backend/input/durations.ts"
import { requireKnownOptions } from "../../../backend/input/knownOptions.ts"
import { wholeNumber } from "../../../backend/input/numbers.ts"
import { isPromise, returnedPromise } from "../../../backend/input/promises.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"
import { asHandler, batchAnnotations, type NamedAttempt } from "../../../data/leases/asHandler.ts"
import { inTimeSlices } from "../../../data/sessions/TimeSlices.ts"
import { type HolderSession, HolderSessions } from "../../../stm/client/cutOff.ts"
import type { BatchHandler, BatchOptions } from "../types/BatchTypes.ts"
import { logOnFailure, workerOptionNames } from "../../../data/leases/workerLifecycle.ts"
import type { RunObserver } from "./observeRun.ts"
import { type AnyPolicy, policyOptionNames } from "../../../data/leases/WorkerPolicy.ts"
import { WorkerStopping } from "./runWorker.ts"
import { SharedPermits } from "./SharedPermits.ts"
import { withTimeLimit } from "./timeLimit.ts"
import { snapshotForks } from "../../../stm/interop/asyncContext.ts"
import type { Definition } from "../../../stm/interop/Definition.ts"

/** The maximum number of jobs in one call. The active list has them all, and `counts` reads that list. */
const maxBatchJobs = 1_000

/**
 * For this many milliseconds after its take or a recheck, a job may start without another recheck. That is long enough
 * for all jobs of one take to arrive.
 */
const freshMillis = 20

/**
 * Rechecks a job that has waited `waitedMillis` for its call. Returns how many more milliseconds it may wait, or `null`
 * if it must not start.
 */
type Recheck = (waitedMillis: number) => Effect.Effect<number | null, StoreError, any>

/** A job in a batch. It is *gathered* while it waits for its call. */
interface BatchedJob<A, B, Run> {
  readonly value: A
  readonly run: Run
  readonly recheck: Recheck
  /** When it was gathered, when it was last rechecked, and when its call must begin, by the monotonic clock. */
  readonly gatheredMillis: number
  recheckedMillis?: number
  dueMillis: number
  readonly timeoutMillis: number
  /**
   * The sessions of the job's fiber. Once they have ended, that fiber stops waiting for the store, and so must the
   * call.
   */
  readonly sessions: ReadonlyArray<HolderSession>
  /** Opens when the job's worker stops. */
  readonly stopping: Latch.Latch
  readonly end: (exit: Exit.Exit<B, unknown>) => void
  /** The call that has this job, and how many of its jobs still want their outcome. */
  call?: { readonly fiber: Fiber.Fiber<unknown, unknown>; wanted: number }
}

interface Limits {
  readonly size: number
  readonly waitMillis: number
  readonly calls: number
}

const noOutcome = (why: string) =>
  Exit.die(new TypeError(`The handler of a batch must return an Exit for each of its jobs, but ${why}`))

/**
 * Returns the outcome of one job of a call. If the handler has returned too few or too many outcomes, nothing tells
 * which belongs to which job, so all jobs fail.
 */
const outcomeAt = <B>(exit: Exit.Exit<ReadonlyArray<Exit.Exit<B, unknown>>, unknown>, index: number, count: number) => {
  if (Exit.isFailure(exit)) return Exit.failCause(exit.cause)
  const { value } = exit
  if (value?.length !== count) return noOutcome(`it returned ${value?.length ?? "none"} for ${count}`)
  const outcome = value[index]
  if (!Exit.isExit(outcome)) return noOutcome(`its outcome at index ${index} is not an Exit`)
  return Exit.isSuccess(outcome) && isPromise(outcome.value) ? returnedPromise.handler() : outcome
}

export class Batches<A, B, Run extends NamedAttempt> {
  /**
   * Limits how many jobs the worker takes. A *gathered* job, which waits for a call, holds one permit. A call holds
   * `size` permits, even if it is not full.
   */
  readonly permits: SharedPermits
  readonly limits: Limits
  private readonly handler: BatchHandler<A, B, Run, unknown, any>
  private readonly fork: <C>(self: Effect.Effect<C, unknown, any>) => Fiber.Fiber<C, unknown>
  /** The jobs that wait for a call, in their order. */
  private readonly gathered = new Set<BatchedJob<A, B, Run>>()
  private calls = 0
  /** The fiber that waits until the next call is due, and then runs that call. */
  private next: Fiber.Fiber<unknown, unknown> | undefined
  /** Opens when a job is gathered. */
  private readonly hasGrown = Latch.makeUnsafe()
  private readonly clock: Clock.Clock

  /** Fails with `InvalidInput` for a bad option. The calls get the services of the caller. */
  static readonly make = Effect.fnUntraced(
    function* <A, B, Run extends NamedAttempt>(
      observer: RunObserver,
      definition: Definition,
      handler: BatchHandler<A, B, Run, unknown, any>,
      options: BatchOptions & AnyPolicy
    ) {
      const names = { ...workerOptionNames, ...policyOptionNames, size: true, wait: true }
      yield* requireKnownOptions("A batch worker", options, names)
      const { concurrency = 1, size, wait = 0 } = options
      const counts = yield* Effect.try({
        try: () => ({
          size: wholeNumber("The size of a batch", size, 1, maxBatchJobs),
          calls: wholeNumber("The concurrency of a worker", concurrency, 1)
        }),
        // The cast is right, because `wholeNumber` throws only `StoreError`.
        catch: (error) => error as StoreError
      })
      const waitMillis = yield* inMillis("The wait of a batch", wait)
      const observed: typeof handler = (jobs) => {
        const annotations = batchAnnotations(
          observer.queue,
          jobs.map(({ run }) => run)
        )
        const call = Effect.suspend(() => asHandler(handler(jobs), annotations))
        return observer.observeBatch(jobs.length, definition.around(call))
      }
      return new Batches(observed, { ...counts, waitMillis }, yield* Effect.context<any>())
    },
    (made, observer) => logOnFailure(observer.label, made)
  )

  private constructor(handler: BatchHandler<A, B, Run, unknown, any>, limits: Limits, context: Context.Context<any>) {
    this.permits = new SharedPermits(limits.size * limits.calls)
    this.handler = handler
    this.limits = limits
    this.fork = snapshotForks()(context)
    this.clock = Context.get(context, Clock.Clock)
  }

  /** Runs a job in the next call, and ends with the `Exit` that the handler returns for that job. */
  run(value: A, run: Run, recheck: Recheck, timeoutMillis = Number.POSITIVE_INFINITY): Effect.Effect<B, unknown> {
    return Effect.withFiber((fiber) =>
      Effect.callback<B, unknown>((end) => {
        const [sessions, stopping] = [fiber.getRef(HolderSessions), fiber.getRef(WorkerStopping)]
        const gatheredMillis = monotonicMillis(this.clock)
        const dueMillis = gatheredMillis + this.limits.waitMillis
        const member = { value, run, recheck, gatheredMillis, dueMillis, timeoutMillis, sessions, stopping, end }
        this.gathered.add(member)
        this.permits.occupy(1)
        this.hasGrown.openUnsafe()
        this.updateNextCall()
        return Effect.suspend(() => this.leave(member))
      })
    )
  }

  /**
   * Called when the fiber of a job is interrupted. A job that is in a call waits for the end of that call. The last job
   * to leave interrupts the call.
   */
  private leave(member: BatchedJob<A, B, Run>): Effect.Effect<void> {
    const { call } = member
    if (call === undefined) {
      if (this.gathered.delete(member)) this.permits.release(1)
      this.updateNextCall()
      return Effect.void
    }
    return --call.wanted === 0 ? Fiber.interrupt(call.fiber) : Effect.asVoid(Fiber.await(call.fiber))
  }

  /** Starts or ends the wait for the next call, after the gathered jobs or the number of calls have changed. */
  private updateNextCall(): void {
    const isWanted = this.gathered.size > 0 && this.calls < this.limits.calls
    const before = this.next
    if (isWanted === (before !== undefined)) return
    this.next = isWanted ? this.fork(this.callWhenDue) : undefined
    before?.interruptUnsafe()
  }

  private readonly callWhenDue: Effect.Effect<unknown, unknown, any> = Effect.gen({ self: this }, function* () {
    const { size } = this.limits
    for (;;) {
      // Even a full call yields first. The worker may be stopping, and about to interrupt these jobs.
      yield* Effect.yieldNow
      // A stop would wait for the rest of `wait`, and then cut off a job whose handler has not begun.
      for (const member of this.gathered) if (member.stopping.isOpen()) this.drop(member, Exit.interrupt())
      if (this.gathered.size === 0) return this.updateNextCall()
      const [members, now] = [[...this.gathered].slice(0, size), monotonicMillis(this.clock)]
      const dueMillis = members.length === size ? now : Math.min(...members.map((each) => each.dueMillis))
      const unrechecked = members.filter(({ recheckedMillis }) => recheckedMillis === undefined)
      const recheckMillis = (unrechecked[0]?.gatheredMillis ?? Number.POSITIVE_INFINITY) + freshMillis
      if (dueMillis <= now) {
        yield* this.recheck(members.filter((each) => now - (each.recheckedMillis ?? each.gatheredMillis) > freshMillis))
        const admitted = members.filter((each) => this.gathered.has(each))
        if (admitted.length > 0) return yield* this.call(admitted)
      } else if (recheckMillis <= now) yield* this.recheck(unrechecked)
      else {
        this.hasGrown.closeUnsafe()
        const changed = Effect.raceFirst(this.hasGrown.await, members[0]!.stopping.await)
        yield* Effect.timeoutOption(changed, Math.ceil(Math.min(dueMillis, recheckMillis) - now))
      }
    }
  })

  /** Rechecks these jobs. The run of a job that must not start is interrupted, as by a cancel. */
  private recheck(members: ReadonlyArray<BatchedJob<A, B, Run>>): Effect.Effect<void, never, any> {
    const began = monotonicMillis(this.clock)
    // An error costs the job an attempt, although its handler has not begun. So a recheck whose outcome is unknown is
    // repeated. If it has postponed the job, the next one also returns `null`.
    const ask = (each: BatchedJob<A, B, Run>) =>
      Effect.retry(each.recheck(began - each.gatheredMillis), {
        while: ({ reason }) => reason._tag === "CommitUnknown"
      })
    const asked = Effect.forEach(members, (each) => Effect.exit(ask(each)), { concurrency: "unbounded" })
    return Effect.map(asked, (results) => {
      for (const [i, member] of members.entries()) {
        const result = results[i]!
        if (Exit.isSuccess(result) && result.value !== null) {
          member.recheckedMillis = monotonicMillis(this.clock)
          member.dueMillis = Math.min(member.dueMillis, began + result.value)
        } else this.drop(member, Exit.isFailure(result) ? Exit.failCause(result.cause) : Exit.interrupt())
      }
      this.updateNextCall()
    })
  }

  /** Ends the run of a gathered job without a call. */
  private drop(member: BatchedJob<A, B, Run>, exit: Exit.Exit<never, unknown>): void {
    if (!this.gathered.delete(member)) return
    this.permits.release(1)
    member.end(exit)
  }

  private call(members: ReadonlyArray<BatchedJob<A, B, Run>>): Effect.Effect<unknown, unknown, any> {
    const { size } = this.limits
    const call = { fiber: this.next!, wanted: members.length }
    for (const member of members) {
      this.gathered.delete(member)
      member.call = call
    }
    this.next = undefined
    this.calls++
    this.updateNextCall()
    this.permits.occupy(size - members.length)
    call.fiber.addObserver((exit) => {
      this.calls--
      // The cast is right, because this fiber ends with the handler's exit.
      const ended = exit as Exit.Exit<ReadonlyArray<Exit.Exit<B, unknown>>, unknown>
      for (const [i, { end }] of members.entries()) end(outcomeAt(ended, i, members.length))
      this.permits.release(size)
      this.updateNextCall()
    })
    const strictest = members.reduce((a, b) => (b.timeoutMillis < a.timeoutMillis ? b : a))
    const handled = this.handler(members.map(({ run, value }) => ({ value, run })))
    const timed = inTimeSlices(withTimeLimit(handled, strictest.run.id, strictest.timeoutMillis))
    return Effect.provideService(timed, HolderSessions, members[0]!.sessions)
  }
}
