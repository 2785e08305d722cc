/**
 * Converts the `Cause` of a failed run to what the store keeps of it, and the stored form to the `Failure` that callers
 * see.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { describeCause, messageOf, RemoteFailure, shorten } from "../../collections/queue/leases/describeCause.ts"
import type { Failure } from "../types/JobTypes.ts"
import type { ResultCodec } from "./reportCodec.ts"
import type { StoredFailure } from "./FailureLog.ts"

/** Characters kept of an error's message. The job's record has this message, too, so it must be short. */
const maxMessageCharacters = 500

/** Most characters of the JSON of a typed error. A longer one is kept only as text. */
const maxErrorCharacters = 8_000

const unreadableError =
  "This failure has a typed error that does not fit this process's `error` Schema. `message` and `cause` have its text"

/** What a worker knows of a failure. The other fields come from the job's record. */
export type Reason = Omit<StoredFailure, "attempt" | "started" | "session">

/** Returns the first error of a cause that fits the queue's Schema for errors and is not too long, encoded. */
const typedError = (codec: ResultCodec<any>, cause: Cause.Cause<unknown>) =>
  cause.reasons
    .filter(Cause.isFailReason)
    .flatMap(({ error }) => Option.toArray(Result.getSuccess(Result.try(() => codec.encode(error)))))
    // The cast is right, because a `Shape` is JSON.
    .find(({ result }) => JSON.stringify(result).length <= maxErrorCharacters) as StoredFailure["error"]

/** Describes why a run has failed. `owner` is the name of this process, if it has one. */
export const reasonOf = (
  cause: Cause.Cause<unknown>,
  codec: ResultCodec<any> | undefined,
  owner: string | undefined,
  finished: number
): Reason => {
  const remote = Context.getOrUndefined(Cause.annotations(cause), RemoteFailure)
  const worker = remote === undefined ? owner : remote.worker
  const error = codec && typedError(codec, cause)
  return {
    isCrash: false,
    finished,
    ...(worker === undefined ? {} : { worker: shorten(worker, maxMessageCharacters) }),
    message: shorten(messageOf(cause), maxMessageCharacters),
    cause: describeCause(cause),
    ...(error === undefined ? {} : { error })
  }
}

/**
 * Converts a stored failure for callers. If the Schema can't read its typed error any more, `unreadable` says so, and
 * the texts are still returned.
 */
export const failureOf = <F>(id: string, stored: StoredFailure, codec: ResultCodec<F> | undefined): Failure<F> => {
  const { attempt, cause, error, finished, isCrash, message, session, started, worker } = stored
  // The cast is right, because the stored JSON of `resultShape` is a `Shape`.
  const decode = () => codec?.decode(id, (error ?? {}) as Parameters<ResultCodec<F>["decode"]>[1]) ?? Option.none()
  const typed = Result.match(Result.try(decode), {
    onSuccess: (error) => ({ error }),
    onFailure: () => ({ error: Option.none(), unreadable: unreadableError })
  })
  return {
    attempt,
    isCrash,
    startedMillis: started,
    finishedMillis: finished,
    session,
    worker,
    message,
    cause,
    ...typed
  }
}
