/**
 * Implements the option `timeout` of a transaction. One limit covers all attempts and waits, but a commit that was sent
 * is never cut short. The attempts run in a child fiber, so that the body can be interrupted without interrupting the
 * caller. A transaction without a limit needs no such fiber.
 */
import * as Cause from "effect/Cause"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { inMillis } from "../../backend/input/durations.ts"
import type { Tally } from "../reports/Tally.ts"
import { TransactionTimeout } from "../contention/TxError.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { withFullBudget, withoutYield } from "../interop/withoutYield.ts"
import type { LastWait } from "../contention/LastWait.ts"

type AnyEffect = Effect.Effect<any, any, any>

/**
 * Shared with the child fiber, which sets `transaction` when the transaction begins. `withTimeout` reads the result
 * from that transaction.
 */
export interface Progress {
  transaction: RunningTransaction | undefined
  lastWait: LastWait | undefined
}

export interface TimeLimit {
  readonly timeout: Duration.Input
  readonly label: string | undefined
  readonly progress: Progress
  /** Counts a timeout for the reports. The attempts themselves only see an interruption, which reports don't count. */
  readonly tally: Tally | undefined
  /** Runs if the caller itself is interrupted, and so receives no result. It requeues what the commit has taken. */
  readonly onAbandoned: Effect.Effect<void>
}

/**
 * Runs `self` for at most `timeout`, then interrupts it. If its commit is in flight, `self` waits for the outcome, at
 * most for `commitGracePeriod`, and that outcome counts.
 */
export const withTimeout = (self: AnyEffect, limit: TimeLimit): AnyEffect =>
  Effect.flatMap(inMillis("The timeout of a transaction", limit.timeout), (millis) =>
    interruptAfter(self, millis, limit)
  )

const interruptAfter = (
  self: AnyEffect,
  timeout: number,
  { label, onAbandoned, progress, tally }: TimeLimit
): AnyEffect =>
  withoutYield(
    Effect.uninterruptibleMask((restore) =>
      Effect.flatMap(Effect.forkChild(restore(self), { startImmediately: true }), (fiber): AnyEffect => {
        const syncExit = fiber.pollUnsafe()
        if (syncExit !== undefined) return syncExit
        const timedOut = Effect.flatMap(Effect.sleep(timeout), () => Effect.succeed(undefined))
        return Effect.flatMap(
          Effect.onInterrupt(restore(withFullBudget(Effect.raceFirst(Fiber.await(fiber), timedOut))), () =>
            Effect.andThen(Fiber.interrupt(fiber), onAbandoned)
          ),
          (exit): AnyEffect => {
            if (exit !== undefined) return exit
            const wasWaiting = progress.lastWait?.isWaiting(timeout) ?? false
            return Effect.flatMap(Fiber.interrupt(fiber), () =>
              Effect.flatMap(Fiber.await(fiber), (childExit): AnyEffect => {
                const { number: attempts = 0, result } = progress.transaction ?? {}
                if (result !== undefined) return Effect.onInterrupt(restore(result), () => onAbandoned)
                if (Exit.isSuccess(childExit) || !Cause.hasInterrupts(childExit.cause)) return childExit
                const commitFailure = childExit.cause.reasons.find(Cause.isFailReason)
                if (commitFailure !== undefined) return Effect.fail(commitFailure.error)
                const cause = Cause.fail(new TransactionTimeout({ label, attempts, wasWaiting }))
                tally?.call(cause)
                return Effect.failCause(cause)
              })
            )
          }
        )
      })
    )
  )
