/**
 * Lets a transaction that needs an incomplete index wait for its build, and then start over. `MapIndexes.catchUp` calls
 * it.
 *
 * The build changes what the attempt has read. Another fiber of the body may notice that before the build ends, and
 * abort the attempt with a conflict. A build should not use up the retries of the caller's Schedule, so that conflict
 * becomes a restart, which uses none.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Attempt } from "../../../../stm/kernel/Attempt.ts"
import type { Restart } from "../../../../stm/kernel/AbortReason.ts"
import { contenderIn } from "../../../../stm/contention/Contender.ts"
import { inAttempt } from "../../../../stm/context/currentAttempt.ts"

type Build = Effect.Effect<void, StoreError, any>

export const buildThenRestart = ({ root, transaction }: Attempt, build: Build, reason: string): Build => {
  // A build may take minutes, so the transaction pauses its priority, which would block other writers meanwhile. But if
  // the last attempt was restarted for the same reason, other writers have outdated the index again. The transaction
  // then keeps its priority, or it might never catch up with these writers.
  const { lastAbortReason } = transaction
  if (lastAbortReason?._tag !== "Restart" || lastAbortReason.reason !== reason)
    contenderIn(transaction)?.pausePriority()
  // If another fiber aborts the attempt, the end of the body interrupts the wait for the build. So the restart waits
  // for the build again (`first`) before the next attempt begins. If the build fails, that attempt runs into the error
  // itself.
  const restart: Restart = { _tag: "Restart", reason, first: Effect.ignore(build) }
  let hasFailed = false
  transaction.join({ onConflict: () => (transaction.attempt === root && !hasFailed ? restart : undefined) })
  return build.pipe(
    Effect.tapError(() => Effect.sync(() => (hasFailed = true))),
    Effect.andThen(inAttempt((tx) => tx.restart(reason)))
  )
}
