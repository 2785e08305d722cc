/**
 * Keeps a client from removing or replacing a value that it can't read, as during a deploy that widens a Schema. The
 * client decodes a result only after the commit, when the value would be gone.
 *
 * So a write that returns stored values names the client's Schema. If that Schema may reject a value that the server's
 * Schema accepts, the server does not commit. It refuses the copy with `Unconfirmed`, which has the result. The client
 * decodes that result, and sends it back in the next copy, which commits only if its result is the same
 * (`serve/calls/ifConfirmed.ts`). The call keeps its id and its position in the pipeline, so later writes don't
 * overtake it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import { fieldsOf } from "../protocol/calls/payloads.ts"
import { signatureOf } from "../protocol/calls/signatures.ts"
import { type ReaderFields, readerFields, Unconfirmed } from "../protocol/calls/Unconfirmed.ts"
import { catchDecoderDefect } from "../protocol/decoderDefects.ts"
import { unreadableValue } from "../protocol/protocolError.ts"
import { wire } from "../protocol/Wire.ts"
import type { Call } from "./Kind.ts"
import { beforeAttempt } from "./retryUntilWritten.ts"

/**
 * Marks a write that returns stored values. If the write takes all available values, its result may grow faster than
 * the client can confirm it. For such a write, `limitTo` returns payload fields that limit it to the values that the
 * client has seen.
 */
export const readFirst = <P, A>(call: Call<P, A, never>, limitTo?: (seen: A) => object): Call<P, A, never> => {
  const { success } = call
  const signature = signatureOf("function", { payload: {}, success })
  const decode = (result: Schema.Json) =>
    catchDecoderDefect(Schema.decodeEffect(JsonCodec.of(wire<A>(success)))(result), Effect.fail)
  let schemaDiffers = false
  return {
    ...call,
    payload: { ...fieldsOf(call.payload), ...readerFields },
    error: Unconfirmed,
    // The casts hide the fields and the error above, which never reach the client's handle.
    run: (payload, server) =>
      server.ifConfirmed(payload as ReaderFields, signature, success, call.run(payload, server)) as Effect.Effect<A>,
    confirmation: {
      isExpected: false,
      first: () => ({ reader: schemaDiffers ? signature().text : signature().digest }),
      next: Effect.fnUntraced(function* (name, { result }, count) {
        schemaDiffers = true
        const seen = yield* Effect.mapError(decode(result), (why) => unreadableValue(name, why))
        // A result is likely to be stale after a backoff. So every second copy is sent immediately, while its result is
        // fresh.
        if (count % 2 === 0) yield* beforeAttempt(name, count)
        return { ...limitTo?.(seen), reader: signature().text, confirmed: result }
      })
    }
  }
}

/** A `limitTo` for a take of up to `max` values. */
export const upTo = (seen: ReadonlyArray<unknown> | Option.Option<ReadonlyArray<unknown>>): object => {
  const { length } = Option.isOption(seen) ? Option.getOrElse(seen, () => []) : seen
  return length === 0 ? {} : { max: length }
}
