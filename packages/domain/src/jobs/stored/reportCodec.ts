/**
 * Converts what a handler reports, its result or its progress, to the JSON in the job's record and back.
 *
 * The Schema of results is not among the queue's stored schemas, so changing it needs no migration. But a new Schema
 * could give old JSON another meaning. So each result is stored with the shape of its Schema, and a read compares that
 * shape first.
 */
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { invalidInput, undecodable } from "../../backend/errors.ts"
import * as Shape from "../../core/values/Shape.ts"
import { differences } from "../../core/values/ShapeDifference.ts"
import * as JsonCodec from "../../schema/json/JsonCodec.ts"
import { findLoss, formatLoss } from "../../schema/readBack.ts"
import type { JobRecord } from "./JobValue.ts"

type StoredResult = Pick<JobRecord, "result" | "resultShape">

export interface ResultCodec<A> {
  /**
   * Whether this is the codec of `StoredJson`. The process then knows neither the queue's Schema for results, nor
   * whether the queue has one.
   */
  readonly isUntyped: boolean
  /** Throws `StoreError` (`InvalidInput`) if the value does not fit its Schema, or would not read back. */
  readonly encode: (value: A) => StoredResult
  /** Returns `None` if the job has no result. Throws `StoreError` (`Undecodable`) if this Schema can't read it. */
  readonly decode: (id: string, stored: StoredResult) => Option.Option<A>
}

/**
 * Stands for the Schema of results in a process that does not know that Schema, such as the command line. It returns
 * the stored JSON as it is, including the marks of `JsonCodec`.
 */
export const StoredJson = Schema.declare(Schema.is(Schema.Json), { toCodecJson: () => undefined })

/**
 * Copies JSON. Encoding and decoding both copy, because a caller could otherwise change a cached record by changing its
 * own object.
 */
const copy = (json: Schema.Json): Schema.Json => JSON.parse(JSON.stringify(json)) as Schema.Json

const converterOf = <A>(schema: Schema.Codec<A, unknown>) => {
  const codec = JsonCodec.stored(schema)
  const encode = Schema.encodeUnknownResult(codec)
  const decode = Schema.decodeUnknownResult(codec)
  return {
    toJson: (value: A) => Result.mapBoth(encode(value), { onSuccess: copy, onFailure: ({ message }) => message }),
    fromJson: (json: Schema.Json) => Result.mapError(decode(copy(json)), ({ message }) => message)
  }
}

const unreadable = (what: string, id: string, why: string, advice: string) =>
  undecodable(`This process cannot read the ${what} of job ${JSON.stringify(id)}: ${why}. It is unchanged. ${advice}`, {
    key: id
  })

/** `label` names the queue in errors. */
export const resultCodec = <A>(schema: Schema.Codec<A, unknown>, label: string): ResultCodec<A> => {
  const { fromJson, toJson } = converterOf(schema)
  const shape = Shape.of(schema)
  const isUntyped = schema.ast === StoredJson.ast
  const advice = `Read it with the Schema that it was written under, open ${label} without \`result\`, or remove the job`
  const checkReadsBack = (value: A, json: Schema.Json) =>
    Result.flatMap(fromJson(json), (read) => {
      const loss = findLoss(schema.ast, value, read)
      return loss === undefined ? Result.succeed(json) : Result.fail(formatLoss(loss))
    })
  const checkShape = (written: Shape.Shape | undefined): Result.Result<void, string> => {
    if (written === undefined || isUntyped || Shape.equal(written, shape)) return Result.void
    // `isKey` turns off the rules about the layout of bytes. They apply to `SchemaBinary`, but neither to keys nor to
    // JSON.
    const found = Result.getOrElse(
      Result.try(() => differences({ ...written, isKey: true }, shape, "result")),
      () => ["its stored description is corrupt"]
    )
    return found.length === 0 ? Result.void : Result.fail(`it has another Schema (${found.join("; ")})`)
  }
  return {
    isUntyped,
    encode: (value) => ({
      result: Result.getOrThrowWith(
        Result.flatMap(toJson(value), (json) => checkReadsBack(value, json)),
        (why) => invalidInput(`A result of ${label} does not fit its Schema: ${why}. The job is not completed`)
      ),
      resultShape: shape
    }),
    decode: (id, { result, resultShape }) => {
      if (result === undefined) return Option.none()
      const read = Result.flatMap(checkShape(resultShape), () => fromJson(result))
      return Option.some(Result.getOrThrowWith(read, (why) => unreadable("result", id, why, advice)))
    }
  }
}

const progress = converterOf(Schema.Json)

/** Throws `StoreError` (`InvalidInput`) if the value is no JSON. */
export const encodeProgress = (value: Schema.Json): Schema.Json =>
  Result.getOrThrowWith(progress.toJson(value), (why) =>
    invalidInput(`The progress of a job must be JSON: ${why}. Nothing was done`)
  )

/**
 * Throws `StoreError` (`Undecodable`) if the JSON has an invalid mark of `JsonCodec`. Only an import can have stored
 * that.
 */
export const decodeProgress = (id: string, json: Schema.Json): Schema.Json =>
  Result.getOrThrowWith(progress.fromJson(json), (why) => unreadable("progress", id, why, "Retry or remove the job"))
