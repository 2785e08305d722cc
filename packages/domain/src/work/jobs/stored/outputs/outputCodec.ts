/**
 * Defines the JSON form in which a job stores what its handler produces: its result, error, checkpoint and progress.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { invalidInput, undecodable } from "../../../../backend/errors.ts"
import { depthTestOf, tooDeep } from "../../../../data/schema/codec/valueLimits.ts"
import * as JsonCodec from "../../../../data/schema/json/JsonCodec.ts"

/** A result, an error or a checkpoint as it is stored (`Outputs.ts`). `schema` is the fingerprint of its Schema. */
export const Output = Schema.Struct({ schema: Schema.Int, value: Schema.Json })
export type Output = typeof Output.Type

/**
 * A placeholder for the Schema of results in a process that does not know that Schema, such as the command line. It
 * returns the stored JSON as it is, including the type tags of `JsonCodec`.
 */
export const StoredJson = Schema.declare(Schema.is(Schema.Json), { toCodecJson: () => undefined })

/**
 * Copies JSON. Encoding and decoding both copy, because a caller could otherwise change a job's cached metadata by
 * changing its own object.
 */
export const copy = (json: Schema.Json): Schema.Json => JSON.parse(JSON.stringify(json)) as Schema.Json

const converterOf = <A>(schema: Schema.Codec<A, unknown>) => {
  const codec = JsonCodec.stored(schema)
  const encode = Schema.encodeUnknownResult(codec)
  const decode = Schema.decodeUnknownResult(codec)
  return {
    toJson: (value: A) => Result.mapBoth(encode(value), { onSuccess: copy, onFailure: ({ message }) => message }),
    fromJson: (json: Schema.Json) => Result.mapError(decode(copy(json)), ({ message }) => message)
  }
}

const progress = converterOf(Schema.Json)

const exceedsDepth = depthTestOf(Schema.Json.ast)!

/** Throws `StoreError`: `InvalidInput` if the value is not JSON, and `LimitExceeded` if it is too deep. */
export const encodeProgress = (value: Schema.Json): Schema.Json => {
  if (exceedsDepth(value)) throw tooDeep("The progress of a job")
  return Result.getOrThrowWith(progress.toJson(value), (why) =>
    invalidInput(`The progress of a job must be JSON: ${why}. Nothing was done`)
  )
}

/**
 * Throws `StoreError` (`Undecodable`) if the JSON has an invalid type tag of `JsonCodec`. Only an import can have
 * stored that.
 */
export const decodeProgress = (id: string, json: Schema.Json): Schema.Json =>
  Result.getOrThrowWith(progress.fromJson(json), (why) =>
    undecodable(
      `This process cannot read the progress of job ${JSON.stringify(id)}: ${why}. It is unchanged. Retry or remove the job`,
      { key: id }
    )
  )
