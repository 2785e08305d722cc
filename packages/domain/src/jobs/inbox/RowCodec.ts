/** Converts between a job and the JSON of a row of the inbox (`core/InboxCells.ts`). Any program may have written a row. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { murmur3 } from "../../core/keys/murmur3.ts"
import * as Shape from "../../core/values/Shape.ts"
import type { Value } from "../../core/values/Value.ts"
import * as JsonCodec from "../../schema/json/JsonCodec.ts"
import type { Migration } from "../../schema/Migration.ts"
import { millisOf } from "../../transaction/run/durations.ts"
import { dateMillis, finiteMillis, groupOf, type Relayed } from "../stored/newJob.ts"
import type { AddOptions, NewJob } from "../types/AddTypes.ts"
import * as JobSchemas from "../types/JobSchemas.ts"
import { tracePattern } from "../worker/observeRun.ts"

/** A job as a row describes it. `hasOwnId` says that the caller has chosen its id. */
export interface RelayedJob<A> extends NewJob<A> {
  readonly id: string
  readonly hasOwnId: boolean
  readonly relayed: Relayed
}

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
    children: Schema.optional(Schema.Array(JobSchemas.JobRef)),
    onChildFailure: Schema.optional(JobSchemas.OnChildFailure),
    keepResult: time
  } satisfies Record<keyof AddOptions, unknown>
  return Schema.Struct({
    error: Schema.optional(Schema.String),
    id: Schema.String,
    addedMillis: Schema.Finite,
    options: Schema.Struct({
      ...options,
      trace: Schema.optional(Schema.String.check(Schema.isPattern(tracePattern))),
      schema: number
    }),
    value: Schema.Unknown
  })
}

/** Made at its first use, because most programs never relay a row. */
const Row = Schema.suspend(makeRowSchema)

/** A field that this process does not know may be misspelled, or one that a newer version needs. It must not be dropped. */
const strictly = { onExcessProperty: "error" } as const

const significantDigits = (number: string): string => number.replace(/e.*|[-.]/g, "").replace(/0+$/, "")

/** A `bigint` of SQL would be rounded without an error, and the job would get the id of another row. */
const refuseRounding = (_key: string, value: unknown, { source = "" }: { readonly source?: string } = {}): unknown => {
  if (/^-?\d+$/.test(source) && significantDigits(source) !== significantDigits(String(value)))
    throw new RangeError(`JavaScript would round the number ${source}. Pass it as a string`)
  return value
}

const parse = (row: Value): unknown => {
  const text = InboxCells.textOf(row)
  return JSON.parse(text, /\d{16}/.test(text) ? refuseRounding : undefined)
}

/** On one line, because tables show it. A `SchemaError` has its path on a second one. */
const messageOf = (error: unknown): string =>
  (error instanceof Error ? error.message : String(error)).replace(/\n\s*/g, " ")

/** Returns the options as JSON. Throws `StoreError` (`InvalidInput`) for a bad one. */
const optionsToJson = (options: AddOptions) => {
  const { at, children, id, maxAttempts, onChildFailure, onDuplicate, priority } = options
  const millis = (name: "delay" | "keepResult" | "maxWait" | "startWithin" | "timeout" | "uniqueFor") =>
    options[name] === undefined ? undefined : finiteMillis(millisOf(`The option ${name}`, options[name]))
  const group = options.group === undefined ? undefined : groupOf(options.group)
  const rate = group?.rateLimit
  return {
    id,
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
    children: children?.map((child) => ({ queue: child.queue, id: child.id })),
    onChildFailure,
    keepResult: millis("keepResult")
  } satisfies Record<keyof AddOptions, unknown>
}

/** Reads the values of one Schema: the queue's, or that of a migration. */
interface Reader<A> {
  readonly fingerprint: number
  readonly read: (json: unknown) => Effect.Effect<A, string, any>
}

const readerOf = <A>(schema: Schema.Constraint, up?: (value: any) => A): Reader<A> => {
  const decoder = Schema.decodeUnknownEffect(JsonCodec.of(schema), strictly)
  const decode: Reader<any>["read"] = (json) => Effect.mapError(decoder(json), messageOf)
  const convert = (value: unknown) => Effect.try({ try: () => up!(value), catch: messageOf })
  return {
    fingerprint: murmur3(JSON.stringify(Shape.of(schema))),
    read: up === undefined ? decode : (json) => Effect.flatMap(decode(json), convert)
  }
}

export class RowCodec<A> {
  readonly #schema: Schema.Constraint
  readonly #migrations: ReadonlyArray<Migration<any, A>>
  #madeReaders: ReadonlyArray<Reader<A>> | undefined

  constructor(schema: Schema.Constraint, migrations: ReadonlyArray<Migration<any, A>> = []) {
    this.#schema = schema
    // A migration back may drop something. Such a row waits for a worker of the later version.
    this.#migrations = migrations.filter(({ isBack }) => isBack !== true)
  }

  /** The first is that of the queue's Schema. */
  get #readers(): ReadonlyArray<Reader<A>> {
    return (this.#madeReaders ??= [
      readerOf<A>(this.#schema),
      ...this.#migrations.map(({ from, up }) => readerOf(from, up))
    ])
  }

  /** Returns the JSON of a value. Fails with `InvalidInput`. */
  encodeValue(queue: string, value: A): Effect.Effect<string, StoreError, any> {
    return Effect.mapBoth(Schema.encodeUnknownEffect(JsonCodec.of(this.#schema))(value), {
      onSuccess: (json) => JSON.stringify(json),
      onFailure: ({ message }) =>
        invalidInput(
          `The value does not fit the Schema of job queue ${JSON.stringify(queue)}. Nothing was done. ${message}`
        )
    })
  }

  /** Returns the JSON of options that are valid. It names the Schema, so that a later version can choose its migration. */
  encodeOptions(options: AddOptions, trace: string | undefined): string {
    return JSON.stringify({ ...optionsToJson(options), trace, schema: this.#readers[0]!.fingerprint })
  }

  /** Fails with the reason why the row is no job of this queue. */
  decode(row: Value): Effect.Effect<RelayedJob<A>, string, any> {
    return Effect.gen({ self: this }, function* () {
      const json = yield* Effect.try({ try: () => parse(row), catch: messageOf })
      const decoded = Schema.decodeUnknownEffect(Row)(json, strictly)
      const { addedMillis, id, options, value } = yield* Effect.mapError(decoded, messageOf)
      const { schema, trace, ...rest } = options
      const named = this.#readers.find(({ fingerprint }) => fingerprint === schema)
      const [first, ...others] = named === undefined ? this.#readers : [named]
      const read = Effect.catch(first!.read(value), (error) =>
        Effect.firstSuccessOf([...others.map((other) => other.read(value)), Effect.fail(error)])
      )
      const fitted = yield* read.pipe(
        Effect.catchDefect((defect) => Effect.fail(messageOf(defect))),
        Effect.mapError((error) => `The value does not fit the Schema: ${error}`)
      )
      return { ...rest, id, value: fitted, hasOwnId: rest.id !== undefined, relayed: { addedMillis, trace } }
    })
  }
}
