/**
 * Converts the `Cause` of a failed run to what the store keeps of it, and the stored form to the `Failure` that callers
 * see.
 */
import * as Arr from "effect/Array"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { hasCode } from "../../../../backend/errors.ts"
import { describeCause, messageOf, RemoteFailure, shorten } from "../../../../data/leases/describeCause.ts"
import { textWithoutSecrets, typedErrorWithoutSecrets } from "../../../../backend/withoutSecrets.ts"
import { tryRead } from "../../../../data/schema/CollectionValues.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { Failure } from "../../types/JobTypes.ts"
import type { StoredFailure } from "./FailureLog.ts"
import { optionOf, type Outputs } from "./Outputs.ts"
import { isMissingSetting, type SchemaContext } from "../../../../data/schema/synchronous.ts"

/** Characters kept of an error's message. The job's metadata has this message, too, so it must be short. */
const maxMessageCharacters = 500

/** The maximum length of a typed error's JSON, in characters. A longer one is kept only as text. */
const maxErrorCharacters = 8_000

/** What a worker knows of a failure. The other fields come from the job's metadata. */
export type Reason = Omit<StoredFailure, "attempt" | "started" | "session">

/**
 * Returns the first error of a cause that matches the queue's Schema for errors and is not too long, encoded. A run
 * must be able to end even if that Schema is asynchronous, so `refusal` then says why the error has lost its type.
 */
const typedError = (errors: Outputs<any>, id: string, cause: Cause.Cause<unknown>, context: SchemaContext) => {
  const tried = cause.reasons
    .filter(Cause.isFailReason)
    .map(({ error }) => Result.try(() => errors.encode(id, typedErrorWithoutSecrets(errors.schema, error), context)))
  return {
    error: Arr.getSuccesses(tried).find(({ value }) => JSON.stringify(value).length <= maxErrorCharacters),
    refusal: Arr.getFailures(tried).find(
      (failure) => hasCode(failure, "AsynchronousSchema") || isMissingSetting(failure)
    )
  }
}

/** Describes why a run has failed. `owner` is the name of this process, if it has one. */
export const reasonOf = (
  id: string,
  cause: Cause.Cause<unknown>,
  errors: Outputs<any> | undefined,
  owner: string | undefined,
  finished: number,
  context: SchemaContext
): Reason => {
  const remote = Context.getOrUndefined(Cause.annotations(cause), RemoteFailure)
  const worker = remote === undefined ? owner : remote.worker
  const { error, refusal } = errors === undefined ? {} : typedError(errors, id, cause, context)
  return {
    isCrash: false,
    finished,
    ...(worker === undefined ? {} : { worker: shorten(worker, maxMessageCharacters) }),
    message: shorten(messageOf(cause), maxMessageCharacters),
    cause:
      describeCause(cause) + (refusal === undefined ? "" : `\nThis error is kept only as text. ${String(refusal)}`),
    ...(error === undefined ? {} : { error })
  }
}

/**
 * Registers the Schema of a reason's typed error. Call this in the transaction that stores the reason. If `migrate` has
 * fenced that Schema off, this returns the reason without its typed error, because the run must still be able to end.
 */
export const registered = (tx: TxView, reason: Reason, errors: Outputs<any> | undefined): Reason => {
  const { error, ...untyped } = reason
  if (error === undefined || errors?.subSchema?.registration.fenceIn(tx.store).refusal !== undefined) return untyped
  errors?.register(tx)
  return reason
}

/**
 * Converts a stored failure for callers. If the Schema can't read its typed error any more, `unreadable` says so, and
 * the texts are still returned.
 */
export const failureOf = <F>(
  tx: TxView,
  id: string,
  stored: StoredFailure,
  errors: Outputs<F> | undefined
): Failure<F> => {
  const { attempt, cause, error, finished, isCrash, message, session, started, worker } = stored
  const typed = Result.match(
    tryRead(() => optionOf(tx, errors, id, error)),
    {
      onSuccess: (error) => ({ error }),
      onFailure: ({ reason }) => ({ error: Option.none(), unreadable: reason.message })
    }
  )
  return {
    attempt,
    isCrash,
    startedMillis: started,
    finishedMillis: finished,
    session,
    worker,
    // An older release has stored all fields of an error.
    message: textWithoutSecrets(message),
    cause: textWithoutSecrets(cause),
    ...typed
  }
}
