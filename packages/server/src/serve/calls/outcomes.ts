/**
 * Decides which failures of a typed call are final, and converts outcomes to text and back. The outcome of a call is
 * its result or its final failure. A server stores it as that text, so that a retry gets the same outcome
 * (`idempotency.ts`).
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { hasRedacted, JsonCodec } from "@weft/domain/internal"
import { commitUnknown, isRefusedBy, isStoreFailure } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { type CallId, shownId } from "../../protocol/calls/callId.ts"
import { hasNoSession } from "../../protocol/calls/sessionHeaders.ts"
import { isUnconfirmed } from "../../protocol/calls/Unconfirmed.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import {
  failuresOf,
  isClockSkew,
  isOutOfOrder,
  isRetriesExhausted,
  isTransactionTimeout
} from "../../protocol/protocolError.ts"
import { wire } from "../../protocol/Wire.ts"
import { decrypt, encrypt } from "./secrets.ts"

export type Outcome<A> = Exit.Exit<A, unknown>

/**
 * Returns the error of a call if it is the outcome, which all later copies must get. After any other failure, the
 * client may send the same call again.
 */
export const finalErrorOf = (cause: Cause.Cause<unknown>): Option.Option<unknown> =>
  Option.filter(Cause.hasInterrupts(cause) ? Option.none() : Cause.findErrorOption(cause), (error) =>
    StoreError.is(error)
      ? isRefusedBy(error, "maxWaiters") || !(isStoreFailure(error) || hasNoSession(error))
      : !isClockSkew(error) && !isOutOfOrder(error) && !isUnconfirmed(error)
  )

/** Whether a function has reached its `retry` or its `timeout`. */
export const hasGivenUp = (outcome: Outcome<unknown>): boolean =>
  Option.exists(Exit.findErrorOption(outcome), (error) => isRetriesExhausted(error) || isTransactionTimeout(error))

/** Prefixes of a stored outcome. A result has no prefix: it is plain JSON, which begins with neither character. */
const [failed, encrypted] = ["!", "*"]

/**
 * The error for an outcome that a server with a different Schema has stored. It is `CommitUnknown`, because any other
 * error would tell the caller that nothing was done.
 */
const unreadable = (id: CallId, text: string, why: string): StoreError =>
  commitUnknown(
    text.startsWith(failed)
      ? `Call ${id.sequence} failed, but its error does not match this server's Schema: ${why}`
      : `Call ${id.sequence} took effect, but its response does not match this server's Schema: ${why}. Do not repeat it`,
    shownId(id)
  )

const textCodec = <A>(schema: Schema.Constraint) => {
  const json = Schema.fromJsonString(JsonCodec.of(wire<A>(schema)))
  return { encode: Schema.encodeEffect(json), decode: Schema.decodeEffect(json, { onExcessProperty: "error" }) }
}

/** Converts the outcomes of an operation. `secret` encrypts those whose Schema has a `Redacted`. */
export const outcomeCodec = <A>(success: Schema.Constraint, error: Schema.Constraint | undefined) => {
  const results = textCodec<A>(success)
  let made: ReturnType<typeof textCodec<unknown>> | undefined
  const failures = () => (made ??= textCodec(failuresOf(error)))
  let isSecret: boolean | undefined
  return {
    encode: (outcome: Outcome<A>, secret: string): Effect.Effect<string> => {
      const text = Exit.isSuccess(outcome)
        ? results.encode(outcome.value)
        : Effect.map(failures().encode(Cause.squash(outcome.cause)), (json) => failed + json)
      isSecret ??= hasRedacted(success.ast) || (error !== undefined && hasRedacted(error.ast))
      return Effect.orDie(isSecret ? Effect.map(text, (plain) => encrypted + encrypt(secret, plain)) : text)
    },
    decode: (stored: string, secret: string, id: CallId): Effect.Effect<Outcome<A>, StoreError> => {
      const text = stored.startsWith(encrypted) ? decrypt(secret, stored.slice(1)) : stored
      const outcome: Effect.Effect<Outcome<A>, Schema.SchemaError> = text.startsWith(failed)
        ? Effect.map(failures().decode(text.slice(1)), Exit.fail)
        : Effect.map(results.decode(text), Exit.succeed)
      const decoded = catchDecoderDefect(outcome, () => Effect.fail({ message: "its decoder has thrown" }))
      return Effect.mapError(decoded, ({ message }) => unreadable(id, text, message))
    }
  }
}
