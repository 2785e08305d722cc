/**
 * Runs the option `onDead` of a queue or a worker for each *death*: the stored note that a job has become dead
 * (`stored/states/OnDeadQueue.ts`). The *scheduler* normally does this: the one worker that does the queue's scheduled
 * maintenance (`Scheduler.ts`).
 *
 * One transaction runs `onDead` and removes the death. So `onDead` takes effect once, and needs no lease.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Fiber from "effect/Fiber"
import * as Semaphore from "effect/Semaphore"
import { causeWithoutSecrets } from "../../../backend/withoutSecrets.ts"
import { untraced } from "../../../backend/untraced.ts"
import { isOutage } from "../../../backend/errors.ts"
import { withoutPromise } from "../../../backend/input/promises.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { outsideLocks } from "../../../stm/run/eventually.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { outsideTransactions } from "../../../stm/context/outsideTransactions.ts"
import { retryWhole } from "../../../stm/context/outageRetries.ts"
import { transactWith } from "../../../stm/Tx.ts"
import type { Death, OnDeadQueue } from "../stored/states/OnDeadQueue.ts"
import { onDeadMillis } from "../../../data/leases/WorkerPolicy.ts"
import { tracked } from "../../../data/leases/LocalWork.ts"
import type { Definition } from "../../../stm/interop/Definition.ts"
import { withFramesOf } from "../../../stm/interop/stackFrames.ts"

/** The option `onDead`. */
export type DeathHandler<A, R> = (value: A, job: Death["job"]) => Effect.Effect<unknown, unknown, R>

/** The maximum number of deaths in one step. */
const maxDeaths = 16

/** How long `process` waits for `onDead` to handle earlier deaths, before it takes a job anyway. In milliseconds. */
const beforeTakeMillis = 2_000

/** The backoff doubles from one second to one hour. */
export const backoffMillis = (failures: number): number => Math.min(3_600_000, 1_000 * 2 ** failures)

/** How often a worker that is not the scheduler looks for deaths, in milliseconds. */
const standByMillis = 60_000

/**
 * How long a death is kept while the scheduler has no `onDead`, in milliseconds. A week outlasts a deploy and its
 * rollback.
 */
const unwantedMillis = 7 * 24 * 3_600_000

/** The maximum number of deaths that one commit removes without a run. */
const maxUnwanted = 1_000

/** Returns the time from which `removeUnwanted` has work. */
export const unwantedAt = (tx: TxView, onDeadQueue: OnDeadQueue): number => {
  const [first] = onDeadQueue.first(tx, 1)
  return first === undefined ? Infinity : Math.max(first.diedMillis, first.dueMillis) + unwantedMillis
}

/**
 * Called by a scheduler that has no `onDead`. If the first death has waited for `unwantedMillis`, this removes deaths
 * without handling them. Once none is left, it stops the recording of new ones. They would otherwise pile up after the
 * application has given up the option.
 */
export const removeUnwanted = (
  base: Collection<any>,
  onDeadQueue: OnDeadQueue
): Effect.Effect<void, StoreError, any> => {
  const remove = base.operation("keep", (tx) => {
    if (unwantedAt(tx, onDeadQueue) > tx.nowMillis()) return 0
    const found = onDeadQueue.first(tx, maxUnwanted)
    for (const death of found) onDeadQueue.remove(tx, death)
    if (found.length < maxUnwanted) tx.delete(onDeadQueue.wanted)
    return found.length
  })
  const warning = (count: number) =>
    `Job queue ${JSON.stringify(base.name)} had an \`onDead\`, which has not run for a week. It will not run for ${count} dead jobs. If you still need it, give it to all workers`
  return Effect.flatMap(remove, (count) => (count === 0 ? Effect.void : Effect.logWarning(warning(count))))
}

/** Waits until a death is due, and returns it. Returns `undefined` while deaths are not recorded. */
export const awaitDeath = (tx: TxView, queue: OnDeadQueue): Death | undefined => {
  if (tx.get(queue.wanted) === undefined) return undefined
  const [first] = queue.first(tx, 1)
  if (first !== undefined && first.dueMillis <= tx.nowMillis()) return first
  if (first !== undefined) tx.wakeAt(first.dueMillis)
  throw retry
}

export class OnDead<A> {
  private readonly base: Collection<A>
  private readonly queue: OnDeadQueue
  private readonly handler: DeathHandler<A, any>
  private readonly definition: Definition
  /**
   * One mutex for each engine. Without it, concurrent calls of `process` would all run the handler for the same death,
   * and only one of them would commit.
   */
  private readonly mutexes = new WeakMap<object, Semaphore.Semaphore>()

  constructor(base: Collection<A>, onDeadQueue: OnDeadQueue, handler: DeathHandler<A, any>, definition: Definition) {
    this.base = base
    this.queue = onDeadQueue
    this.handler = handler
    this.definition = definition
  }

  /** Handles some deaths that are due. Returns whether more may be due. */
  get step(): Effect.Effect<boolean, StoreError, any> {
    const due = this.base.operation("deaths", (tx) => {
      this.queue.announce(tx)
      return this.queue.first(tx, maxDeaths).filter(({ dueMillis }) => dueMillis <= tx.nowMillis())
    })
    const handleAll = Effect.flatMap(due, (all) =>
      Effect.forEach(all, (death) => tracked(this.base.store, "running", this.handle(death)))
    )
    return Effect.flatMap(this.base.store, ({ engine }) => {
      if (!this.mutexes.has(engine)) this.mutexes.set(engine, Semaphore.makeUnsafe(1))
      const oneAtATime = this.mutexes.get(engine)!.withPermit(outsideLocks(outsideTransactions(handleAll)))
      return Effect.map(oneAtATime, ({ length }) => length === maxDeaths)
    })
  }

  /**
   * Runs a step before `process` takes a job, but waits for it only for `beforeTakeMillis`. After that the step
   * continues in the background. Otherwise, if `onDead` hangs, a short-lived process might end without ever getting a
   * job.
   */
  get stepBeforeTake(): Effect.Effect<boolean, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { engine }: StoreShape = yield* this.base.store
      const isMore = Deferred.makeUnsafe<boolean, StoreError>()
      const step = Effect.flatMap(Effect.exit(this.step), (exit) => Deferred.done(isMore, exit))
      engine.forkWith(yield* Effect.context<any>(), step)
      const ended = Effect.raceFirst(Deferred.await(engine.closed), Deferred.await(isMore))
      return yield* Effect.timeoutOrElse(ended, { duration: beforeTakeMillis, orElse: () => Effect.succeed(false) })
    })
  }

  /** Handles each death when it is due. */
  get run(): Effect.Effect<never, StoreError, any> {
    const wait = this.base.operation("deaths", (tx) => awaitDeath(tx, this.queue))
    return Effect.forever(Effect.andThen(wait, this.step))
  }

  /**
   * Waits for `standByMillis`, and handles the deaths that are due. Workers that are not the scheduler repeat this,
   * because the scheduler may belong to a release without an `onDead`, and then leaves the deaths alone.
   */
  get standBy(): Effect.Effect<unknown, StoreError, any> {
    return Effect.delay(Effect.repeat(this.step, { while: (isMore) => isMore }), standByMillis)
  }

  /**
   * Handles deaths while `self` runs: a call of `process`, or the background work of a worker without ticks
   * (`Parker.ts`). The queue may have no scheduler then. If the call fails, its job may have just died, and the program
   * may be about to end. So one more step runs before the failure is rethrown.
   */
  during<B, E, R>(self: Effect.Effect<B, E, R>): Effect.Effect<B, E, any> {
    const run = Effect.interruptible(outsideTransactions(retryWhole(this.base.store, this.run, isOutage)))
    const withLastStep = Effect.tapCause(self, () => Effect.ignore(this.step))
    return Effect.acquireUseRelease(Effect.forkChild(untraced(run)), () => withLastStep, Fiber.interrupt)
  }

  /**
   * Starts a step after `tx` has committed. A server calls this in the transaction that ends a client's failed run,
   * whose job may be dead now. The step runs in the background, so that the response to the client does not wait for
   * it.
   */
  stepAfter(tx: TxView): void {
    const started = Effect.forkDetach(untraced(Effect.ignore(this.step)))
    // The cast is right, because a hook has the services of its transaction.
    tx.onCommit({ effect: started as Effect.Effect<unknown> })
  }

  private handle(death: Death): Effect.Effect<unknown, StoreError, any> {
    const [base, onDeadQueue] = [this.base, this.queue]
    const take = base.operation("deaths", (tx) => {
      const key = onDeadQueue.valueKey(death.tag)
      tx.prefetch([key, onDeadQueue.keyOf(death)], [])
      // Another process may have been faster.
      if (tx.get(onDeadQueue.keyOf(death)) === undefined) return undefined
      const value = Result.getOrThrow(base.values.decodeWork(tx, tx.get(key)!, key))
      onDeadQueue.remove(tx, death)
      return { value }
    })
    // No caller could handle an error of the handler. So it becomes a defect, which the reports show as a problem.
    const body = Effect.flatMap(take, (found) =>
      found === undefined
        ? Effect.void
        : Effect.catchCauseIf(
            withoutPromise("handler", this.handler(found.value, { ...death.job })),
            Cause.hasFails,
            (cause) => Effect.failCause(withFramesOf(cause, Cause.die(Cause.squash(cause))))
          )
    )
    const options = { store: base.store, label: `${base.name}.onDead`, timeout: onDeadMillis }
    const handled = this.definition.around(transactWith(Effect.asVoid(body), options))
    return Effect.annotateLogs(
      Effect.catchCause(handled, (cause) => this.backOff(death, cause)),
      { queue: base.name, job: death.job.id }
    )
  }

  private backOff(death: Death, cause: Cause.Cause<unknown>): Effect.Effect<void, StoreError, any> {
    const onDeadQueue = this.queue
    const millis = backoffMillis(death.failures)
    const delay = this.base.operation("deaths", (tx) => {
      if (tx.get(onDeadQueue.keyOf(death)) === undefined) return false
      tx.delete(onDeadQueue.keyOf(death))
      onDeadQueue.put(tx, { ...death, failures: death.failures + 1, dueMillis: tx.nowMillis() + millis })
      return true
    })
    const message = `Job queue ${JSON.stringify(this.base.name)}: \`onDead\` failed for job ${JSON.stringify(death.job.id)}, and wrote nothing. It runs again in ${millis / 1_000} s`
    return Effect.flatMap(delay, (isDelayed) =>
      isDelayed ? Effect.logWarning(message, causeWithoutSecrets(cause)) : Effect.void
    )
  }
}
