/**
 * A function or a query runs with the server's rights. So its `StoreError` may quote the keys and values of other users,
 * such as the entry that has a unique key already, or the paths and the hosts of the store. An end user gets only the reason, and the server's log the message.
 */
import * as Effect from "effect/Effect"
import {
  commitUnknown,
  corrupt,
  invalidInput,
  limitExceeded,
  notUnique,
  schemaMismatch,
  unavailable,
  undecodable
} from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { refusals } from "../../auth/refusals.ts"

/** Returns `undefined` for a reason that is only about the caller. */
const hidden = (label: string, { reason }: StoreError): StoreError | undefined => {
  const outcome = reason._tag === "CommitUnknown" ? "It has taken effect once or not at all" : "Nothing was changed"
  const message = `${label} has failed. ${outcome}. The details may be about other users, so only the log of the server has them`
  switch (reason._tag) {
    case "NotUnique":
      return notUnique(message, { index: reason.index, key: "" })
    case "InvalidInput":
      return reason.code === "IdempotencyKeyReused" ? undefined : invalidInput(message)
    case "LimitExceeded":
      // `actual` could be the size of another user's value.
      return limitExceeded(message, { limit: reason.limit, max: reason.max, actual: reason.max })
    case "Undecodable":
      return undecodable(message, { key: "" })
    case "Corrupt":
      return corrupt(message)
    case "SchemaMismatch":
      return schemaMismatch(message, { collection: reason.collection })
    case "Unavailable":
      return unavailable(message, reason.code && { code: reason.code })
    case "Closed":
      return unavailable(message)
    case "CommitUnknown":
      return commitUnknown(message, { client: reason.client, sequence: reason.sequence })
    case "Denied":
    case "Unauthenticated":
    case "Overloaded":
    case "UnsupportedEffect":
      return undefined
  }
}

/** Returns the error that an end user gets for a failure of a function or a query. */
export type RedactErrors = <E>(error: E) => Effect.Effect<E | StoreError>

/** Users can cause such errors at any speed, so the result logs only some of each reason. */
export const redactErrors = (label: string): RedactErrors => {
  const refused = refusals()
  return (error) => {
    if (!StoreError.is(error)) return Effect.succeed(error)
    const shown = hidden(label, error)
    if (shown === undefined) return Effect.succeed(error)
    const { _tag, message } = error.reason
    return Effect.as(refused({ what: "call", reason: _tag, who: label, message }), shown)
  }
}
