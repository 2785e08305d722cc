/**
 * Keeps the text of a `StoreError` from end users. It may name the hosts, paths and roles of the store. A function or a
 * query runs with the server's rights, so its error may also quote the keys and values of other users. An end user gets
 * only the reason, and the server's log the message. A text passes only if its tag or code shows that it is harmless.
 */
import * as Effect from "effect/Effect"
import {
  commitUnknown,
  corrupt,
  denied,
  invalidInput,
  limitExceeded,
  notUnique,
  overloaded,
  schemaMismatch,
  unavailable,
  undecodable,
  unsupportedEffect
} from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { RetriesExhausted } from "@weft/domain/Tx"
import { currentCaller } from "../../auth/Caller.ts"
import { refusals } from "../../auth/refusals.ts"
import { isRetriesExhausted } from "../../protocol/protocolError.ts"

/**
 * Returns the same kind of error without its details. Returns `undefined` if the error is only about the caller, who
 * may then see all of it.
 */
const hidden = (label: string, { reason }: StoreError): StoreError | undefined => {
  const outcome = reason._tag === "CommitUnknown" ? "It has taken effect once or not at all" : "Nothing was changed"
  const limit = "limit" in reason ? ` (${reason.limit} is ${reason.max})` : ""
  const message = `${label} has failed${limit}. ${outcome}. The details may be about the store or other users, so only the log of the server has them`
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
      return reason.code === "Outdated" ? undefined : schemaMismatch(message, { collection: reason.collection })
    case "Unavailable":
      return unavailable(message, reason.code && { code: reason.code })
    case "Closed":
      return unavailable(message)
    case "CommitUnknown":
      return commitUnknown(message, { client: reason.client, sequence: reason.sequence })
    case "Denied":
      // Only these codes are about the caller. Any other `Denied` may come from the store, which has refused the
      // server.
      return ["MissingRight", "NotOffered", "SessionEnded", "NoSuchTenant"].includes(reason.code ?? "")
        ? undefined
        : denied(message)
    case "Overloaded":
      return overloaded(message, { limit: reason.limit, max: reason.max })
    case "UnsupportedEffect":
      return unsupportedEffect(message)
    case "Unauthenticated":
      return undefined
  }
}

/** The keys of a conflict may be those of other users. */
const withoutKeys = ({ conflict: { attempt, elapsedMillis, local }, label }: RetriesExhausted) =>
  new RetriesExhausted({ label, conflict: { keys: [], ranges: [], attempt, elapsedMillis, local } })

/**
 * Whether an error is about the entries or the Schema of a collection. A backend never fails with these reasons, so
 * they reveal nothing about it.
 */
export const isAboutCollection = (error: unknown): boolean =>
  StoreError.is(error) && ["NotUnique", "Undecodable", "SchemaMismatch"].includes(error.reason._tag)

/** Returns the error that an end user gets for a failure. */
type RedactErrors = <E>(error: E) => Effect.Effect<E | StoreError>

/**
 * Returns a function that redacts an error, and logs the original. Users can cause such errors at any rate, so it logs
 * only some of each reason.
 */
export const redactErrors = (label: string): RedactErrors => {
  const refused = refusals()
  return (error) => {
    // The cast is right, because the class stays the same.
    if (isRetriesExhausted(error)) return Effect.succeed(withoutKeys(error) as typeof error)
    if (!StoreError.is(error)) return Effect.succeed(error)
    const shown = hidden(label, error)
    if (shown === undefined) return Effect.succeed(error)
    const { _tag, message } = error.reason
    return Effect.as(refused({ what: "call", reason: _tag, who: label, message }), shown)
  }
}

/** Returns a function that fails with an error, as the current caller may see it. */
export const failForCaller = (label: string) => {
  const redact = redactErrors(label)
  return <E>(error: E): Effect.Effect<never, E | StoreError> =>
    Effect.flatMap(currentCaller, ({ _tag }) => (_tag === "EndUser" ? Effect.flip(redact(error)) : Effect.fail(error)))
}
