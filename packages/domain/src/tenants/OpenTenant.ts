/**
 * The state of one open tenant in this process. Callers of `get` and wake-up jobs (`WakeUps.ts`) hold references to it.
 * After the last reference is released, the tenant stays open for as long as it has work.
 */
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { withoutYield } from "../stm/interop/withoutYield.ts"
import { LocalWork } from "../data/leases/LocalWork.ts"

/** The interval at which a tenant with work is polled, in milliseconds. */
export const pollMillis = 1_000

export class OpenTenant<A, E> {
  /**
   * The tenant's services once it has opened, or the error. Workers may run jobs before that, while the rest of the
   * Layer is built.
   */
  readonly context = Deferred.makeUnsafe<Context.Context<A>, E>()
  readonly work = new LocalWork()
  /** Above 0 while a caller uses the tenant through `get`, and during the `idleTimeToLive` afterwards. */
  uses = 0
  /**
   * Checks whether work is due. A wake-up sets this, and the tenant then stays open for due work, not only for running
   * jobs.
   */
  hasDueWork: Effect.Effect<boolean> | undefined
  /** The fiber that keeps the tenant open, by holding a reference until the tenant's work is done. */
  keeper: Fiber.Fiber<void> | undefined
  private isInvalid = false

  /**
   * Gives the tenant's services to callers until the scope closes. The tenant can't close meanwhile, so if it was
   * draining (`waking.ts`), it takes new jobs again.
   */
  readonly use = Effect.gen({ self: this }, function* () {
    yield* Effect.addFinalizer(() => Effect.sync(() => this.uses--))
    this.uses++
    this.work.enter("open")
    return yield* Deferred.await(this.context)
  })

  /**
   * Releases a reference to this tenant. If the tenant has work, forks the `keeper` in `scope`, which releases the
   * reference when the work is done.
   */
  release(reference: Scope.Closeable, scope: Scope.Scope): Effect.Effect<void> {
    const close = Scope.close(reference, Exit.void)
    // `withoutYield`, because no job may start between the decision to close and the first finalizer of the tenant.
    return Effect.gen({ self: this }, function* () {
      // The close waits for the running jobs, and one of them may be the caller.
      if (this.isInvalid && this.work.isRunning)
        return yield* Effect.asVoid(Effect.forkIn(close, scope, { startImmediately: true, uninterruptible: true }))
      if (this.keeper || this.isInvalid || !(this.work.isRunning || this.hasDueWork)) return yield* close
      const keep = Effect.onExit(this.untilWorkIsDone, () => {
        this.keeper = this.hasDueWork = undefined
        return close
      })
      this.keeper = yield* Effect.forkIn(keep, scope, { startImmediately: true })
    }).pipe(withoutYield)
  }

  private readonly untilWorkIsDone = Effect.gen({ self: this }, function* () {
    const { work } = this
    for (let isDue = true; isDue || work.isRunning;) {
      work.hasTaken = false
      yield* Effect.sleep(pollMillis)
      isDue = !work.isRunning && work.state === "open" && this.hasDueWork !== undefined && (yield* this.hasDueWork)
      yield* withoutYield(Effect.void)
    }
  })

  /**
   * Stops the `keeper`, so that from now on only callers keep the tenant open. If there is no caller, the returned
   * effect waits until the tenant has closed.
   */
  invalidate(): Effect.Effect<unknown> {
    const { keeper } = this
    this.isInvalid = true
    keeper?.interruptUnsafe()
    return keeper === undefined ? Effect.void : Fiber.await(keeper)
  }
}
