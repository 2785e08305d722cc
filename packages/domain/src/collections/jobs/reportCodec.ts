/** Converts what a handler reports, its result or its progress, to the JSON in the job's record and back. */
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { InvalidInput, make as storeError } from "../../backend/StoreError.ts"
import * as JsonCodec from "../json/JsonCodec.ts"

/** Both directions copy, because the owner of a value may change it in place. */
export interface ReportCodec<A> {
  /** Throws `StoreError` (`InvalidInput`) if the value does not fit its Schema. */
  readonly encode: (value: A) => Schema.Json
  /** Returns `None` if there is no JSON, or if it does not fit the Schema. */
  readonly decode: (json: Schema.Json | undefined) => Option.Option<A>
}

const copy = (json: Schema.Json): Schema.Json => JSON.parse(JSON.stringify(json)) as Schema.Json

/** `refusal` words the error of `encode`. */
export const reportCodec = <A>(schema: Schema.Codec<A, unknown>, refusal: (why: string) => string): ReportCodec<A> => {
  const codec = JsonCodec.stored(schema)
  const encode = Schema.encodeUnknownResult(codec)
  const decode = Schema.decodeUnknownOption(codec)
  return {
    encode: (value) =>
      copy(
        Result.getOrThrowWith(encode(value), ({ message }) =>
          storeError(new InvalidInput({ message: refusal(message) }))
        )
      ),
    decode: (json) => (json === undefined ? Option.none() : decode(copy(json)))
  }
}

export const progressCodec = reportCodec(
  Schema.Json,
  (why) => `The progress of a job must be JSON: ${why}. Nothing was done`
)
