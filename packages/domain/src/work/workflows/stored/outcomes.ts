/**
 * Converts the outcomes of steps and executions to JSON and back. Also decides which failures, such as outages, are not
 * stored as outcomes, but *stall* the execution: its job is retried.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import { CurrentStackFrame, type StackFrame } from "effect/References"
import { sharedByCopies } from "../../../backend/copies.ts"
import { onRealTimers } from "../../../backend/time/hostClock.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import { errorWithoutSecrets, typedErrorWithoutSecrets } from "../../../backend/withoutSecrets.ts"
import { shorten } from "../../../data/leases/describeCause.ts"
import * as JsonCodec from "../../../data/schema/json/JsonCodec.ts"
import { causesOf, isSqlOutage, isSqlRefusal } from "../../../stm/client/sqlOutages.ts"
import { despiteErrors } from "../../../stm/context/outageRetries.ts"
import { Store } from "../../../stm/store/Store.ts"
import type { Outcome, StoredReason } from "./entries.ts"
import { memberDecoder, membersOf } from "./unionMembers.ts"
import { reportingDefaults } from "./usedDefaults.ts"
import { frameOf, framesOf, withFrames } from "../../../stm/interop/stackFrames.ts"
import { readableEncoder } from "../../../data/schema/codec/readBack.ts"

/** The Schemas of an activity, a `DurableDeferred` or a workflow. */
export interface Schemas {
  readonly successSchema: Schema.Constraint
  readonly errorSchema: Schema.Constraint
}

export interface Codec {
  readonly encode: (value: unknown) => Effect.Effect<Schema.Json, Schema.SchemaError>
  readonly decode: (json: unknown, members?: Outcome["members"]) => Effect.Effect<any, Schema.SchemaError>
  /** Like `encode` and `decode`, without their checks, for a value that has passed those of `decode`. */
  readonly encodeAgain: Codec["encode"]
  readonly decodeAnyMember: (json: unknown) => Effect.Effect<unknown, Schema.SchemaError>
  /** If so, the decoders report them (`usedDefaults.ts`). */
  readonly mayUseDefaults: boolean
  /** What an outcome stores beside a value of this Schema. */
  readonly label: Pick<Outcome, "members">
}

/** Decodes a stored value. `position` tells the errors of one outcome apart. */
export type Read = (
  codec: Codec,
  json: Schema.Json,
  members: Outcome["members"],
  position?: number
) => Effect.Effect<any, Schema.SchemaError>

const readPlainly: Read = (codec, json, members) => codec.decode(json, members)

/** Most Schemas convert at once, and need no other context. */
const withTimers = <A, E>(self: Effect.Effect<A, E>): Effect.Effect<A, E> =>
  Exit.isExit(self) ? self : onRealTimers(self)

const codecs = new WeakMap<Schema.Constraint, Codec>()

export const jsonCodec = (schema: Schema.Constraint): Codec => {
  let codec = codecs.get(schema)
  if (codec === undefined) {
    // The cast is right: the types of Effect's engine make each caller provide the services of its Schemas.
    const given = schema as Schema.Codec<unknown, unknown>
    // Most steps and all sleeps have no result. `JsonCodec.of` stores that as a plain `null`.
    const json = given.ast._tag === "Void" ? JsonCodec.of(given) : JsonCodec.stored(given)
    const ast = reportingDefaults(given.ast)
    const reporting = ast === given.ast ? json : JsonCodec.stored(Schema.make<typeof given>(ast))
    const [encode, decode] = [readableEncoder(given, json), memberDecoder(given.ast, reporting)]
    const members = membersOf(given.ast)
    codec = {
      encode: (it) => withTimers(encode(it)),
      decode: (it, stored) => withTimers(decode(it, stored)),
      encodeAgain: (it) => onRealTimers(Schema.encodeUnknownEffect(json)(it)),
      decodeAnyMember: (it) => onRealTimers(Schema.decodeUnknownEffect(reporting)(it)),
      mayUseDefaults: ast !== given.ast,
      label: members.length > 0 ? { members } : {}
    }
    codecs.set(schema, codec)
  }
  return codec
}

export const defects: Codec = jsonCodec(Schema.Defect())

export const encodeDefect = (defect: unknown): Effect.Effect<{ readonly defect: Schema.Json }> =>
  Effect.map(Effect.orDie(defects.encode(errorWithoutSecrets(defect))), (json) => ({ defect: json }))

/**
 * The function acts on the stored error of a step. So a plain object counts as the application's data here, as it does
 * in a field, and keeps its fields even if its Schema is `Unknown`.
 */
const withoutSecrets = (schema: Schema.Constraint, value: unknown): unknown =>
  typedErrorWithoutSecrets(Schema.Struct({ value: schema }), { value }).value

const maxStackCharacters = 2_000

const errorsOf = (error: unknown, max = 4): ReadonlyArray<Error> =>
  Predicate.isError(error) && max > 0 ? [error, ...errorsOf(error.cause, max - 1)] : []

const stacksOf = (reason: Cause.Reason<unknown>): ReadonlyArray<string> =>
  reason._tag === "Die"
    ? errorsOf(errorWithoutSecrets(reason.defect)).map(({ stack }) => shorten(`${stack}`, maxStackCharacters))
    : []

/** Without its own stack, a decoded defect would point to the decoder. */
const decodeDefect = ({ defect }: StoredReason, stacks: ReadonlyArray<string> = []) =>
  Effect.map(defects.decode(defect), (decoded) => {
    for (const [i, error] of errorsOf(decoded, stacks.length).entries()) error.stack = stacks[i]!
    return decoded
  })

const encodeFrames = (reason: Cause.Reason<unknown>): StoredReason => {
  const frames = reason._tag === "Interrupt" ? [] : framesOf(frameOf(reason))
  return frames.length === 0 ? {} : { frames: frames.map(({ name, stack }) => [name, stack() ?? null]) }
}

/**
 * Puts the stored stack frames before those of the fiber that reads the outcome. The frames of a step include those of
 * its workflow, so these duplicates are left out.
 */
const restoreFrames = (
  reason: Cause.Reason<unknown>,
  { frames = [] }: StoredReason,
  reader: StackFrame | undefined
) => {
  const known = framesOf(reader)
  const inner = frames
    .map(([name, site]) => ({ name, stack: () => site ?? undefined }))
    .filter((frame) => !known.some(({ name, stack }) => name === frame.name && stack() === frame.stack()))
  return inner.length === 0 ? reason : withFrames(reason, inner, reader)
}

/** An error that does not match its Schema is stored as a defect. Dies if a value does not match. */
export const encodeExit = (schemas: Schemas, exit: Exit.Exit<unknown, unknown>): Effect.Effect<Outcome> => {
  const { encode, label } = jsonCodec(Exit.isSuccess(exit) ? schemas.successSchema : schemas.errorSchema)
  if (Exit.isSuccess(exit))
    return Effect.mapEager(Effect.catchEager(encode(exit.value), Effect.die), (value) => ({ value, ...label }))
  const reasons = Effect.forEach(exit.cause.reasons, (reason): Effect.Effect<{}> => {
    if (reason._tag !== "Fail") return reason._tag === "Die" ? encodeDefect(reason.defect) : Effect.succeed({})
    return Effect.matchEffect(encode(withoutSecrets(schemas.errorSchema, reason.error)), {
      onSuccess: (error) => Effect.succeed({ error }),
      onFailure: () => encodeDefect(reason.error)
    })
  })
  return Effect.map(reasons, (all) => ({
    cause: exit.cause.reasons.map((reason, index) => ({ ...all[index], ...encodeFrames(reason) })),
    ...(Cause.hasDies(exit.cause) && { stacks: exit.cause.reasons.map(stacksOf) }),
    ...label
  }))
}

/**
 * The errors and defects that were decoded from stored outcomes. Such an error may look like an outage, for example if
 * another process has sent a `StoreError` as a signal. It must not stall the execution, because each replay would read
 * it again, and the stall would never end.
 */
const storedErrors = sharedByCopies("storedErrors", () => new WeakSet<object>())

const decodeError = (decode: Effect.Effect<unknown, Schema.SchemaError>) =>
  Effect.tap(decode, (error) => Effect.sync(() => Predicate.isObject(error) && storedErrors.add(error)))

export const decodeExit = (
  schemas: Schemas,
  json: Schema.Json,
  read: Read = readPlainly
): Effect.Effect<Exit.Exit<any, any>, Schema.SchemaError> => {
  // The cast is right, because only `encodeExit` makes what is stored as an outcome.
  const outcome = json as Outcome
  if ("value" in outcome)
    return Effect.mapEager(read(jsonCodec(schemas.successSchema), outcome.value, outcome.members), Exit.succeed)
  const reasons = Effect.forEach(
    outcome.cause,
    (reason, i): Effect.Effect<Cause.Reason<unknown>, Schema.SchemaError> => {
      if ("error" in reason)
        return Effect.map(
          decodeError(read(jsonCodec(schemas.errorSchema), reason.error!, outcome.members, i)),
          Cause.makeFailReason
        )
      if ("defect" in reason)
        return Effect.map(decodeError(decodeDefect(reason, outcome.stacks?.[i])), Cause.makeDieReason)
      return Effect.succeed(Cause.makeInterruptReason())
    }
  )
  return Effect.zipWith(reasons, CurrentStackFrame, (all, reader) =>
    Exit.failCause(Cause.fromReasons(all.map((reason, index) => restoreFrames(reason, outcome.cause[index]!, reader))))
  )
}

/** The reasons of a `StoreError` that follow from what the step itself has asked for. */
const ownFaults = ["InvalidInput", "NotUnique", "LimitExceeded"]

/** Whether an error comes from the infrastructure instead of the step, so that the step must run again. */
const isInfrastructure = (error: unknown): boolean => {
  const causes: ReadonlyArray<object> = causesOf(error)
  if (causes.some((cause) => storedErrors.has(cause))) return false
  const ofStore = causes.find(StoreError.is)
  return ofStore === undefined ? isSqlOutage(error) : !ownFaults.includes(ofStore.reason._tag)
}

/**
 * Whether a failure stalls the execution, because the workflow has not caused it: a store or a database is unavailable,
 * or this version of the code can't read the data. It does not matter whether the error has become a defect, or the
 * `cause` of another error.
 *
 * A refusal by the user's SQL database, such as an authentication failure or a statement timeout, may last forever. So
 * it does not stall an execution that is being interrupted (`mustEnd`), and counts as an ordinary failure there.
 */
export const stalls = (cause: Cause.Cause<unknown>, mustEnd = false): boolean =>
  cause.reasons.some((reason) => {
    const error = reason._tag === "Die" ? reason.defect : reason._tag === "Fail" ? reason.error : undefined
    return isInfrastructure(error) && !(mustEnd && isSqlRefusal(error))
  })

/** Repeats background work after any error, until it succeeds or the store is closed. Logs each error but an outage. */
export const forever = <R>(self: Effect.Effect<unknown, StoreError, R>): Effect.Effect<void, never, R | Store> =>
  despiteErrors(Store, "Workflows", self)
