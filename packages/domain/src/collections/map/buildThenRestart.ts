/**
 * A transaction that needs an incomplete index waits for its build, and then starts over. The build changes
 * what the attempt has read, and another fiber of the body may notice that first. That is no conflict.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Attempt } from "../../transaction/kernel/Attempt.ts"
import type { Restart } from "../../transaction/kernel/Ending.ts"
import { inAttempt } from "../../transaction/run/currentAttempt.ts"

type Build = Effect.Effect<void, StoreError, any>

export const buildThenRestart = ({ root, transaction }: Attempt, build: Build, reason: string): Build => {
  // The end of the body interrupts the wait, so it goes on before the next attempt. That one gets its error, if any.
  const restart: Restart = { _tag: "Restart", reason, first: Effect.ignore(build) }
  let hasFailed = false
  transaction.join({ onConflict: () => (transaction.attempt === root && !hasFailed ? restart : undefined) })
  return build.pipe(
    Effect.tapError(() => Effect.sync(() => (hasFailed = true))),
    Effect.andThen(inAttempt((tx) => tx.restart(reason)))
  )
}
