/**
 * Finishes a transaction for a caller that was interrupted, even if the store is unavailable at first. For example, the
 * caller's last commit may have taken items that nobody receives now. They are requeued.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schedule from "effect/Schedule"
import type { TakenItems } from "../../core/commits/TakenItems.ts"
import { unavailable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import type { Engine } from "../engine/Engine.ts"
import type { PendingCommit } from "../engine/PendingCommit.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { Fences } from "./LockFences.ts"

const backoffs = Schedule.min([Schedule.exponential("10 millis"), Schedule.spaced("1 second")])

/**
 * Runs `self`, one transaction, until it has taken effect exactly once. The caller waits for the first run, but for at
 * most `commitGraceMillis`, so that a process can end while its store does not answer. The rest runs in the background,
 * with `context`.
 */
export const eventually = <R>(
  engine: Engine,
  self: Effect.Effect<unknown, StoreError, R>,
  context: Context.Context<R>
): Effect.Effect<void, never, R> => {
  const run = Effect.matchEffect(self, {
    onSuccess: () => Effect.void,
    onFailure: (error) =>
      Effect.sync(() => engine.fork(retryUntilKnown(engine, Effect.provideContext(self, context), error)))
  })
  // A store in memory answers at once.
  if (engine.sync !== undefined) return Effect.uninterruptible(run)
  return Effect.uninterruptible(
    Effect.withFiber((fiber) => {
      if (engine.isClosed) return Effect.void
      const ended = Deferred.makeUnsafe<void>()
      // The caller's context has what `run` needs, and the caller's clock.
      const first = Effect.provideContext(run, fiber.context as Context.Context<R>)
      engine.fork(
        Effect.onExit(first, () => Deferred.succeed(ended, undefined)),
        true
      )
      return Effect.asVoid(Effect.timeoutOption(Deferred.await(ended), engine.options.commitGraceMillis))
    })
  )
}

/**
 * Retries a transaction that failed. If an outcome is unknown, it runs again only after the store says that it failed.
 */
const retryUntilKnown = (engine: Engine, self: Effect.Effect<unknown, StoreError>, error: StoreError) => {
  let lastError: StoreError | undefined = error
  const attempt = Effect.tapError(self, (next) => Effect.sync(() => void (lastError = next)))
  const again = Effect.suspend(() => {
    const reason = lastError?.reason
    if (reason?._tag !== "CommitUnknown") return attempt
    return Effect.flatMap(engine.outcome(reason), ({ _tag }) => {
      lastError = undefined
      return _tag === "Rejected" ? attempt : Effect.void
    })
  })
  return Effect.retry(again, backoffs)
}

/**
 * Asks for the outcome of each commit that the failures of `exit` call unknown. After that, none of them can still take
 * effect.
 */
export const settleUnknown = (engine: Engine, exit: Exit.Exit<unknown, unknown>): Effect.Effect<void, StoreError> =>
  Effect.forEach(
    Exit.isFailure(exit) ? exit.cause.reasons : [],
    (reason) =>
      Cause.isFailReason(reason) && StoreError.is(reason.error) && reason.error.reason._tag === "CommitUnknown"
        ? engine.outcome(reason.error.reason)
        : Effect.void,
    { discard: true }
  )

/** A commit whose caller was interrupted before the outcome arrived, and what it took. */
export interface InterruptedCommit {
  readonly pending: PendingCommit
  readonly taken: TakenItems
}

/** Returns whether a commit took effect. Fails while that is unknown. */
export const hasTakenEffect = (engine: Engine, pending: PendingCommit): Effect.Effect<boolean, StoreError> =>
  Effect.suspend(() => {
    const { resolution } = pending
    if (resolution === undefined) return Effect.fail(notAnswered)
    if (resolution._tag !== "Failed") return Effect.succeed(resolution._tag === "Committed")
    const { reason } = resolution.error
    if (reason._tag !== "CommitUnknown") return Effect.succeed(false)
    return Effect.map(engine.outcome(reason), ({ _tag }) => _tag === "Committed")
  })

const notAnswered = unavailable("The store has not answered yet whether a commit took effect. Ask again later.")

/** Runs without the caller's locks. The locks' own transactions must not depend on them. */
export const outsideLocks = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ context }) => withoutFences(self, context))

const withoutFences = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  context: Context.Context<never>
): Effect.Effect<A, E, R> =>
  Context.get(context, Fences).length === 0 ? self : Effect.provideService(self, Fences, [])

/**
 * Runs a release. If the store doesn't answer, retries it in the store's scope. `undone` is the end of the work that this
 * takes back. If the outcome of its commit is unknown, the release first makes sure that it can't take effect later.
 */
export const releaseInBackground = <Id>(
  store: StoreKey<Id>,
  self: Effect.Effect<unknown, StoreError, Id>,
  undone: Exit.Exit<unknown, unknown> = Exit.void
): Effect.Effect<void, never, Id> =>
  Effect.withFiber(({ context }) => {
    const shape = Context.getUnsafe(context, store)
    const release = Effect.andThen(settleUnknown(shape.engine, undone), withoutFences(self, context))
    return eventually(shape.engine, release, Context.make(store, shape))
  })
