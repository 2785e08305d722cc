/**
 * Converts between a job and the JSON of a row of the inbox (`core/InboxCells.ts`). `toSql.ts` encodes, and `Inbox.ts`
 * decodes. Any program may have written a row, so decoding checks every field.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Base64 from "effect/encoding/Base64"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import { millisOf } from "../../../backend/input/durations.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as InboxCells from "../../../core/InboxCells.ts"
import * as Shape from "../../../core/values/Shape.ts"
import type { Value } from "../../../core/values/Value.ts"
import { codecBytes, headerBytes } from "../../../core/values/ValueCodec.ts"
import * as JsonCodec from "../../../data/schema/json/JsonCodec.ts"
import type { Migration } from "../../../data/schema/migrations/Migration.ts"
import { dateMillis, finiteMillis, groupOf, type Relayed } from "../stored/newJob.ts"
import { tracePattern } from "../stored/traces.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import * as JobSchemas from "../types/JobSchemas.ts"
import { fingerprintOf } from "./schemas.ts"
import { readableEncoder } from "../../../data/schema/codec/readBack.ts"

/**
 * A row can't have children. Each queue relays its own rows, so a child could complete and be deleted before its parent
 * arrives.
 */
type RowOptions = Omit<AddOptions, "children" | "onChildFailure">

/** A job as a row describes it. `hasOwnId` says that the caller has chosen its id. */
export interface RelayedJob extends RowOptions {
  readonly id: string
  readonly hasOwnId: boolean
  readonly relayed: Relayed
  readonly json: unknown
  /** Only from `toSql`: the fingerprint of the value's Schema, and the value as `add` would store it. */
  readonly schema?: number | undefined
  readonly encoded?: Uint8Array | undefined
}

/**
 * Whether bytes have the header of a user's value. With any other codec in their header, the store would take them for
 * one of Weft's own records.
 */
const isUsersValue = (bytes: Uint8Array): boolean =>
  bytes.length >= headerBytes && bytes[0]! >= codecBytes.number && bytes[0]! <= codecBytes.binary

const makeRowSchema = () => {
  const isDuration = (given: unknown): given is Duration.Input =>
    typeof given === "number" ||
    (typeof given === "string" && Duration.fromInput(given as Duration.Input)._tag === "Some")
  const duration = Schema.declare(isDuration, { expected: 'milliseconds, or a duration such as "5 minutes"' })
  const [time, number] = [Schema.optional(duration), Schema.optional(Schema.Number)]
  const rateLimit = Schema.optional(Schema.Struct({ max: Schema.Number, per: duration }))
  const options = {
    // The row has the id as a string.
    id: Schema.optional(Schema.Union([Schema.String, Schema.Number])),
    name: Schema.optional(Schema.String),
    priority: number,
    group: Schema.optional(
      Schema.Union([Schema.String, Schema.Struct({ key: Schema.String, concurrency: number, rateLimit })])
    ),
    timeout: time,
    maxAttempts: number,
    startWithin: time,
    onDuplicate: Schema.optional(JobSchemas.OnDuplicate),
    maxWait: time,
    uniqueFor: time,
    delay: time,
    at: Schema.optional(Schema.Union([Schema.String, Schema.Number])),
    keepResult: time
  } satisfies Record<keyof RowOptions, unknown>
  return Schema.Struct({
    error: Schema.optional(Schema.String),
    id: Schema.String,
    addedMillis: Schema.Finite,
    options: Schema.Struct({
      ...options,
      trace: Schema.optional(Schema.String.check(Schema.isPattern(tracePattern))),
      schema: number,
      encoded: Schema.optional(
        Schema.Uint8ArrayFromBase64.check(Schema.makeFilter(isUsersValue, { expected: "a value of toSql" }))
      )
    }),
    value: Schema.Unknown
  })
}

/** Made at its first use, because most programs never relay a row. */
const Row = Schema.suspend(makeRowSchema)

/**
 * Makes decoding refuse unknown fields instead of dropping them. Such a field may be misspelled, or come from a newer
 * version that relies on it.
 */
const strictly = { onExcessProperty: "error" } as const

const significantDigits = (number: string): string => number.replace(/e.*|[-.]/g, "").replace(/0+$/, "")

/**
 * A reviver for `JSON.parse` that refuses an integer which JavaScript would round. Otherwise a `bigint` of SQL could
 * become the id of another row without an error.
 */
const refuseRounding = (_key: string, value: unknown, { source = "" }: { readonly source?: string } = {}): unknown => {
  if (/^-?\d+$/.test(source) && significantDigits(source) !== significantDigits(String(value)))
    throw new RangeError(`JavaScript would round the number ${source}. Pass it as a string`)
  return value
}

const parse = (row: Value): unknown => {
  const text = InboxCells.textOf(row)
  return JSON.parse(text, /\d{16}/.test(text) ? refuseRounding : undefined)
}

/** Returns the message on one line, because tables show it. A `SchemaError` has its path on a second line. */
const messageOf = (error: unknown): string =>
  (error instanceof Error ? error.message : String(error)).replace(/\n\s*/g, " ")

/** Returns the job of a row, or the reason why the row is invalid. Does not decode its value. */
export const parseRow = (row: Value): Result.Result<RelayedJob, string> =>
  Result.try({
    try: () => {
      const { addedMillis, id, options, value } = Result.getOrThrow(
        Schema.decodeUnknownResult(Row)(parse(row), strictly)
      )
      const { encoded, trace, ...rest } = options
      const job = { ...rest, id, json: value, hasOwnId: rest.id !== undefined, relayed: { addedMillis, trace } }
      return rest.schema === undefined ? job : { ...job, encoded }
    },
    catch: messageOf
  })

/** Returns the options as JSON. Throws `StoreError` (`InvalidInput`) for a bad one. */
const optionsToJson = (options: AddOptions) => {
  const { at, id, maxAttempts, onDuplicate, priority } = options
  const millis = (name: "delay" | "keepResult" | "maxWait" | "startWithin" | "timeout" | "uniqueFor") =>
    options[name] === undefined ? undefined : finiteMillis(millisOf(`The option ${name}`, options[name]))
  const group = options.group === undefined ? undefined : groupOf(options.group)
  const rate = group?.rateLimit
  return {
    id,
    name: options.name,
    priority,
    group: group && { ...group, rateLimit: rate && { max: rate.max, per: rate.perMillis } },
    timeout: millis("timeout"),
    maxAttempts,
    startWithin: millis("startWithin"),
    onDuplicate,
    maxWait: millis("maxWait"),
    uniqueFor: millis("uniqueFor"),
    delay: millis("delay"),
    at: at === undefined ? undefined : dateMillis("A job cannot start", at),
    keepResult: millis("keepResult")
  } satisfies Record<keyof RowOptions, unknown>
}

/** Returns the JSON of options that are valid, with what `toSql` adds to them. */
export const encodeOptions = (options: AddOptions, trace: string | undefined, schema: number, value: Value): string =>
  JSON.stringify({ ...optionsToJson(options), trace, schema, encoded: Base64.encode(value.bytes) })

/** Reads the values of one Schema: the queue's, or that of a migration. */
interface Reader<A> {
  readonly fingerprint: number
  readonly read: (json: unknown) => Effect.Effect<A, string, any>
}

const readerOf = <A>(schema: Schema.Constraint, up?: (value: any) => A): Reader<A> => {
  const decoder = Schema.decodeUnknownEffect(JsonCodec.fromSql(schema), strictly)
  const decode: Reader<any>["read"] = (json) => Effect.mapError(decoder(json), messageOf)
  const convert = (value: unknown) => Effect.try({ try: () => up!(value), catch: messageOf })
  return {
    fingerprint: fingerprintOf(Shape.of(schema)),
    read: up === undefined ? decode : (json) => Effect.flatMap(decode(json), convert)
  }
}

export class RowCodec<A> {
  private readonly schema: Schema.Constraint
  private readonly migrations: ReadonlyArray<Migration<any, A>>
  private madeReaders: ReadonlyArray<Reader<A>> | undefined

  constructor(schema: Schema.Constraint, migrations: ReadonlyArray<Migration<any, A>> = []) {
    this.schema = schema
    // A `migrationBack` reads the value of a newer release, and may drop some of it. So it is not used for rows, which
    // wait for a worker of that release instead.
    this.migrations = migrations.filter(({ isBack }) => isBack !== true)
  }

  /** The reader for the queue's own Schema, followed by one for each migration. */
  private get readers(): ReadonlyArray<Reader<A>> {
    return (this.madeReaders ??= [
      readerOf<A>(this.schema),
      ...this.migrations.map(({ from, up }) => readerOf(from, up))
    ])
  }

  /** Returns the JSON of a value. Fails with `InvalidInput`. */
  encodeValue(queue: string, value: A): Effect.Effect<string, StoreError, any> {
    return Effect.mapBoth(readableEncoder(this.schema, JsonCodec.of(this.schema))(value), {
      onSuccess: (json) => JSON.stringify(json),
      onFailure: ({ message }) =>
        invalidInput(
          `The value does not match the Schema of job queue ${JSON.stringify(queue)}. Nothing was done. ${message}`
        )
    })
  }

  get fingerprint(): number {
    return this.readers[0]!.fingerprint
  }

  /**
   * Decodes the JSON of a job. If the row names a Schema that this process knows, only that one is used. Otherwise all
   * readers are tried in turn, unless `needsMigration` is set. That flag says that any Schema but the row's own would
   * misread the value.
   */
  decodeValue({ json, schema }: RelayedJob, needsMigration: boolean): Effect.Effect<A, string, any> {
    const named = this.readers.find(({ fingerprint }) => fingerprint === schema)
    if (named === undefined && needsMigration)
      return Effect.fail("The value has an earlier Schema, and needs its migration")
    const [first, ...others] = named === undefined ? this.readers : [named]
    return Effect.suspend(() => first!.read(json)).pipe(
      Effect.catch((error) => Effect.firstSuccessOf([...others.map((other) => other.read(json)), Effect.fail(error)])),
      Effect.catchDefect((defect) => Effect.fail(messageOf(defect))),
      Effect.mapError((error) => `The value does not match the Schema: ${error}`)
    )
  }
}
