/**
 * Keeps a transactional activity of a cluster's workflow from writing twice. `withTransactions.ts` uses it.
 *
 * If the body of an activity is interrupted from within, Effect runs it again inside the same transaction. The writes
 * of both tries would commit. A cluster's storage never sees the activity, so this file recognizes a repeat by the
 * metadata that `Effect.retry` provides, and refuses its operations.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import type { Journal } from "../../core/commits/Journal.ts"
import { isBailout } from "../../stm/kernel/bailouts.ts"
import { attemptOf } from "../../stm/run/runTransaction.ts"

/**
 * The journal of the handler's transaction. `allowed` identifies the last retry that began with no writes in that
 * journal, and so may run.
 */
const Tries = Context.Service<{ readonly journal: Journal; allowed?: Schedule.Metadata }>(
  "@weft/domain/WeftCluster/Tries"
)

/** Lets `refuseRepeat` see what a handler has written. Run it in the handler's transaction. */
export const watchTries = <A, E, R>(handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => Effect.provideService(handler, Tries, { journal: attemptOf(fiber)!.journal }))

/** Returns a defect if the context is that of a repeat, and an earlier try has left writes. */
export const refuseRepeat = (context: Context.Context<never>): Effect.Effect<never> | undefined => {
  const metadata = Context.get(context, Schedule.CurrentMetadata)
  const { input } = metadata
  if (!Cause.isCause(input) || !Cause.hasInterrupts(input) || isBailout(input)) return undefined
  const tries = Context.getOrUndefined(context, Tries)
  if (tries === undefined) return undefined
  if (!tries.journal.hasWrites) tries.allowed = metadata
  if (tries.allowed === metadata) return undefined
  return Effect.die(
    new Error(
      "An activity was interrupted after a write, and Effect retried it in the same transaction. The write would " +
        "count twice, so nothing was written. Wrap the whole body of the activity in Tx.transact"
    )
  )
}
