/**
 * Keeps a client from removing or replacing a value that it can't read, as during a deploy that widens a Schema. The
 * client decodes a result only after the commit, when the value would be gone.
 *
 * So a write that returns stored values names the client's Schemas, and the server tests the values against them before
 * it commits (`serve/schemas/ifConfirmed.ts`). Unless the client is certain to read them, the server refuses the copy
 * with `Unconfirmed`, which has the result. The client decodes that result, and sends it back in the next copy, which
 * commits only if its result is the same. The call keeps its id and its position in the pipeline, so later writes don't
 * overtake it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import { fieldsOf } from "../../protocol/calls/payloads.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import { unreadableValue } from "../../protocol/protocolError.ts"
import { wire } from "../../protocol/Wire.ts"
import { type Call, type Part, signed } from "../Kind.ts"
import { beforeAttempt } from "./retryUntilWritten.ts"

/**
 * Marks a write that returns stored values. `partsOf` lists them. If the write takes all available values, its result
 * may grow faster than the client can confirm it. For such a write, `limitTo` returns payload fields that limit it to
 * the values that the client has seen.
 */
export const readFirst = <P, A>(
  call: Call<P, A, never>,
  partsOf: (result: NoInfer<A>) => ReadonlyArray<Part>,
  limitTo?: (seen: NoInfer<A>) => object
): Call<P, A, never> => {
  const { success } = call
  const decode = (result: Schema.Json) =>
    catchDecoderDefect(Schema.decodeEffect(JsonCodec.of(wire<A>(success)))(result), Effect.fail)
  return {
    ...call,
    ...signed,
    // `confirmed` is the result of the last `Unconfirmed`.
    payload: { ...fieldsOf(call.payload), confirmed: Schema.optionalKey(Schema.Json) },
    run: (p: any, server) => server.ifConfirmed(p.confirmed, success, partsOf, call.run(p, server)),
    confirmation: {
      isExpected: false,
      next: Effect.fnUntraced(function* (name, result, count) {
        const seen = yield* Effect.mapError(decode(result), (why) => unreadableValue(name, why))
        // A result is likely to be stale after a backoff. So every second copy is sent immediately, while its result is
        // fresh.
        if (count % 2 === 0) yield* beforeAttempt(name, count)
        return { ...limitTo?.(seen), confirmed: result }
      })
    }
  }
}

/** A `partsOf` for a result that is one value, an `Option` of one, or an array of them. */
export const oneValue = (value: unknown): ReadonlyArray<Part> => [[["value"], value]]
export const optionalValue = (found: Option.Option<unknown>) => Option.toArray(found).flatMap(oneValue)
export const allValues = (values: ReadonlyArray<unknown>) => values.flatMap(oneValue)

/** A `limitTo` for a take of up to `max` values. */
export const upTo = (seen: ReadonlyArray<unknown> | Option.Option<ReadonlyArray<unknown>>): object => {
  const { length } = Option.isOption(seen) ? Option.getOrElse(seen, () => []) : seen
  return length === 0 ? {} : { max: length }
}
