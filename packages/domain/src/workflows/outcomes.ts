/** Converts the outcomes of steps and executions to JSON and back, and says which failures are no outcome. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { StoreError } from "../backend/StoreError.ts"
import { Store } from "../transaction/Store.ts"
import type { Outcome } from "./entries.ts"
import { isOutage } from "../backend/errors.ts"

/** The Schemas of an activity, a `DurableDeferred` or a workflow. */
export interface Schemas {
  readonly successSchema: Schema.Constraint
  readonly errorSchema: Schema.Constraint
}

interface JsonCodec {
  readonly encode: (value: unknown) => Effect.Effect<Schema.Json, Schema.SchemaError>
  readonly decode: (json: unknown) => Effect.Effect<any, Schema.SchemaError>
}

const codecs = new WeakMap<Schema.Constraint, JsonCodec>()

export const jsonCodec = (schema: Schema.Constraint): JsonCodec => {
  let codec = codecs.get(schema)
  if (codec === undefined) {
    // The cast is right: the types of Effect's engine make each caller provide the services of its Schemas.
    const json = Schema.toCodecJson(schema as Schema.Codec<unknown, unknown>)
    codecs.set(schema, (codec = { encode: Schema.encodeUnknownEffect(json), decode: Schema.decodeUnknownEffect(json) }))
  }
  return codec
}

export const defects: JsonCodec = jsonCodec(Schema.Defect())

const encodeDefect = (defect: unknown) => Effect.map(Effect.orDie(defects.encode(defect)), (json) => ({ defect: json }))

/** An error that does not fit its Schema is stored as a defect. Dies if a value does not fit. */
export const encodeExit = (schemas: Schemas, exit: Exit.Exit<unknown, unknown>): Effect.Effect<Outcome> => {
  // `Schema.Any` passes `undefined` through, which is no JSON. Effect's engines store `null`, too.
  if (Exit.isSuccess(exit))
    return Effect.map(Effect.orDie(jsonCodec(schemas.successSchema).encode(exit.value)), (it) => ({
      value: it ?? null
    }))
  const reasons = Effect.forEach(exit.cause.reasons, (reason): Effect.Effect<{}> => {
    if (reason._tag !== "Fail") return reason._tag === "Die" ? encodeDefect(reason.defect) : Effect.succeed({})
    return Effect.matchEffect(jsonCodec(schemas.errorSchema).encode(reason.error), {
      onSuccess: (error) => Effect.succeed({ error: error ?? null }),
      onFailure: () => encodeDefect(reason.error)
    })
  })
  return Effect.map(reasons, (cause) => ({ cause }))
}

export const decodeExit = (
  schemas: Schemas,
  json: Schema.Json
): Effect.Effect<Exit.Exit<any, any>, Schema.SchemaError> => {
  // The cast is right, because only `encodeExit` makes what is stored as an outcome.
  const outcome = json as Outcome
  if ("value" in outcome) return Effect.map(jsonCodec(schemas.successSchema).decode(outcome.value), Exit.succeed)
  const reasons = Effect.forEach(outcome.cause, (reason): Effect.Effect<Cause.Reason<unknown>, Schema.SchemaError> => {
    if ("error" in reason) return Effect.map(jsonCodec(schemas.errorSchema).decode(reason.error), Cause.makeFailReason)
    if ("defect" in reason) return Effect.map(defects.decode(reason.defect), Cause.makeDieReason)
    return Effect.succeed(Cause.makeInterruptReason())
  })
  return Effect.map(reasons, (all) => Exit.failCause(Cause.fromReasons(all)))
}

/** The reasons of a `StoreError` that follow from what the step itself has asked for. */
const ownFaults = ["InvalidInput", "NotUnique", "LimitExceeded"]

/**
 * PostgreSQL's codes for a server that shuts down, starts, has become read-only or lacks resources. Effect reports these
 * as unknown errors, which it does not call retryable.
 */
const postgresOutage = /^(53...|57P0.|58...|25006)$/

const field = (value: unknown, name: string): unknown => (Predicate.hasProperty(value, name) ? value[name] : undefined)

const isSqlOutage = (reason: unknown): boolean =>
  field(reason, "isRetryable") === true ||
  field(reason, "_tag") === "AuthenticationError" ||
  postgresOutage.test(String(field(field(reason, "cause"), "code")))

/** Whether an error says nothing of the step, so that the step must run again. */
const isForeign = (error: unknown): boolean =>
  StoreError.is(error)
    ? !ownFaults.includes(error.reason._tag)
    : field(error, "_tag") === "SqlError" && isSqlOutage(field(error, "reason"))

/** Effect's own interfaces, such as `KeyValueStore`, wrap the error of their store. */
const isForeignDefect = (defect: unknown): boolean => isForeign(defect) || isForeign(field(defect, "cause"))

/**
 * Whether a failure says nothing about the workflow: a store or a database is away, or this version of the code can't
 * read the data. It does not matter whether the error has become a defect.
 */
export const stalls = (cause: Cause.Cause<unknown>): boolean =>
  cause.reasons.some((reason) =>
    reason._tag === "Die" ? isForeignDefect(reason.defect) : isForeign(field(reason, "error"))
  )

/** Repeats background work after any error, until it succeeds or the store is closed. Logs each error but an outage. */
export const forever = <R>(self: Effect.Effect<unknown, StoreError, R>): Effect.Effect<void, never, R | Store> =>
  Effect.flatMap(Store, ({ engine }) => {
    const log = (error: StoreError) =>
      engine.isClosing
        ? Effect.void
        : Effect.logError(`Workflows can't use the store, and try again in 10 seconds. ${error.message}`)
    const logged = Effect.tapError(engine.outages.retry(self, isOutage), log)
    return Effect.ignore(
      Effect.retry(logged, { schedule: Schedule.spaced("10 seconds"), while: () => !engine.isClosing })
    )
  })
