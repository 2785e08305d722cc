/**
 * Takes the details out of a `StoreError`, for a caller who may not see them (`visibility.ts`). That caller gets the
 * reason, its code and its outcome, and the server's log gets the message.
 */
import * as Cause from "effect/Cause"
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
import { causeWithoutSecrets, formatFrames } from "@weft/domain/internal/client"
import { refusals } from "../../auth/refusals.ts"
import { isRetriesExhausted } from "../../protocol/protocolError.ts"
import { type MaySee, unlessEndUser } from "./visibility.ts"

const codeOf = <Code>({ code }: { readonly code?: Code }) => (code === undefined ? {} : { code })

/**
 * Returns the same kind of error without its details. Returns `undefined` if the error is only about the caller, who
 * may then see all of it.
 */
const withoutDetails = (label: string, { reason }: StoreError): StoreError | undefined => {
  const outcome = reason.mayHaveTakenEffect ? "It took effect once or not at all" : "Nothing was changed"
  const limit = "limit" in reason ? ` (${reason.limit} is ${reason.max})` : ""
  const message = `${label} failed${limit}. ${outcome}. The details may be about the store or other users, so they are only in the server log`
  switch (reason._tag) {
    case "NotUnique":
      return notUnique(message, { index: reason.index, key: "" })
    case "InvalidInput":
      return reason.code === "IdempotencyKeyReused" ? undefined : invalidInput(message, codeOf(reason))
    case "LimitExceeded":
      // `actual` could be the size of another user's value.
      return limitExceeded(message, { limit: reason.limit, max: reason.max, actual: reason.max })
    case "Undecodable":
      return undecodable(message, { key: "", ...codeOf(reason) })
    case "Corrupt":
      return corrupt(message)
    case "SchemaMismatch":
      return reason.code === "Outdated"
        ? undefined
        : schemaMismatch(message, { collection: reason.collection, ...codeOf(reason) })
    case "Unavailable":
      return unavailable(message, codeOf(reason))
    case "Closed":
      return unavailable(message)
    case "CommitUnknown":
      return commitUnknown(message, { client: reason.client, sequence: reason.sequence })
    case "Denied":
      // Only these codes are about the caller. Any other `Denied` may come from the store, which has refused the
      // server.
      return ["MissingPermission", "NotOffered", "SessionEnded", "NoSuchTenant"].includes(reason.code ?? "")
        ? undefined
        : denied(message, codeOf(reason))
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

/** Returns an error without its details, or the same error if it has none to hide. */
type RedactErrors = <E>(error: E, cause?: Cause.Cause<unknown>) => Effect.Effect<E | StoreError>

/**
 * Returns a function that redacts an error, and logs the original with the frames of its cause. Users can cause such
 * errors at any rate, so it logs only some of each reason.
 */
export const redactErrors = (label: string): RedactErrors => {
  // Only the log has these details, so one failure must not hide the next.
  const logRefusal = refusals({ maxCharacters: 2_000, maxMessages: 10 })
  return (error, cause = Cause.empty) => {
    // The cast is right, because the class stays the same.
    if (isRetriesExhausted(error)) return Effect.succeed(withoutKeys(error) as typeof error)
    if (!StoreError.is(error)) return Effect.succeed(error)
    const shown = withoutDetails(label, error)
    if (shown === undefined) return Effect.succeed(error)
    const { _tag, message } = error.reason
    return Effect.as(
      logRefusal({ what: "call", reason: _tag, who: label, message: message + formatFrames(cause) }),
      shown
    )
  }
}

/** Returns a function that fails with an error, as the current caller may see it. */
export const failForCaller = (label: string, maySee: MaySee = unlessEndUser) => {
  const redact = redactErrors(label)
  // An error reaches its caller without frames. Invalid input inside a function is a bug, so the log must locate it.
  const logIfBug = (error: unknown, cause: Cause.Cause<unknown> = Cause.empty) =>
    StoreError.is(error) && error.reason._tag === "InvalidInput" && formatFrames(cause) !== ""
      ? redact(error, cause)
      : Effect.void
  return <E>(error: E, cause?: Cause.Cause<unknown>): Effect.Effect<never, E | StoreError> =>
    Effect.flatMap(
      Effect.andThen(
        Effect.logDebug(`${label} failed`, causeWithoutSecrets(cause ?? Cause.fail(error))),
        Effect.orElseSucceed(maySee(error), () => false)
      ),
      (maySeeDetails) =>
        maySeeDetails ? Effect.andThen(logIfBug(error, cause), Effect.fail(error)) : Effect.flip(redact(error, cause))
    )
}
