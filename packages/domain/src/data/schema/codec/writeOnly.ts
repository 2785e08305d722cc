/**
 * Lets a process write values that it can't decode. Some writes check that their value decodes (`readBack.ts`), and
 * such a process must pass that check. This file is separate because a browser does not load `readBack.ts`.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import type * as SchemaIssue from "effect/SchemaIssue"

const isForbidden = (issue: SchemaIssue.Issue): boolean =>
  issue._tag === "Forbidden" ||
  ("issue" in issue && isForbidden(issue.issue)) ||
  ("issues" in issue && issue.issues.some(isForbidden))

/**
 * Whether a trial decoding has failed because this process can't decode at all, which says nothing about the value. A
 * writer may have the key that encrypts a field, and lack the service or the setting that decrypts it.
 */
const isWriteOnly = (cause: Cause.Cause<unknown>): boolean =>
  cause.reasons.every(
    (reason) =>
      Cause.isDieReason(reason) ||
      (Cause.isFailReason(reason) && Schema.isSchemaError(reason.error) && isForbidden(reason.error.issue))
  )

/** Makes the trial decoding of a value succeed in a process that can only write. */
export const unlessWriteOnly = <E, R>(trial: Effect.Effect<unknown, E, R>): Effect.Effect<unknown, E, R> =>
  // A result that is known stays an `Exit`, so that `Codec` need not run it.
  Exit.isExit(trial) && Exit.isSuccess(trial) ? trial : Effect.catchCauseIf(trial, isWriteOnly, () => Effect.void)
