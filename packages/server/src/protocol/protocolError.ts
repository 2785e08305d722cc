/**
 * Defines the errors that a typed call can have besides those that it declares. Also makes the error that a client gets
 * if it and the server have different versions or collections. `effect/rpc` reports an unknown call, a wrong payload or
 * an unreadable response as a defect. Callers get a typed error instead.
 */
import type * as Cause from "effect/Cause"
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import { RetriesExhausted, TransactionTimeout } from "@weft/domain/internal/client"
import { denied, undecodable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { outdated } from "./calls/signatures.ts"
import { wire } from "./Wire.ts"

/**
 * A bug on the server: a function threw, or its result does not match its Schema. The call changed nothing, and the
 * server's log has the details. A remote handle dies with it, as a local one would die of the bug.
 */
export class ServerDefect extends Schema.TaggedError<ServerDefect>()("ServerDefect", { message: Schema.String }) {}

/** The time of a call is too far from the server's (`callId.ts`), so this copy did nothing. The client corrects it. */
export class ClockSkew extends Schema.TaggedError<ClockSkew>()("@weft/ClockSkew", {
  message: Schema.String,
  serverMillis: Schema.Number
}) {}

/** A lock that fences the call is lost, so the call did nothing. `index`: which one in the header (`sessionHeaders.ts`). */
export class FenceLost extends Schema.TaggedError<FenceLost>()("@weft/FenceLost", { index: Schema.Int }) {}

/**
 * A copy of a mutation did nothing, because the previous mutation has not run yet (`mutations.ts`). With `isPast`, the
 * reason is instead that the pipeline is already past this mutation, and the server can't tell its outcome.
 */
export class OutOfOrder extends Schema.TaggedError<OutOfOrder>()("@weft/OutOfOrder", { isPast: Schema.Boolean }) {}

/**
 * The response to a withdrawal (`callId.ts`): the call has taken effect, or never will. Also the stored outcome of a
 * withdrawn call. No caller sees it.
 */
export class Withdrawn extends Schema.TaggedError<Withdrawn>()("@weft/Withdrawn", {}) {}

export const isOutOfOrder: (error: unknown) => error is OutOfOrder = Schema.is(OutOfOrder)
export const isTooEarly = (error: unknown): boolean => isOutOfOrder(error) && !error.isPast
export const isClockSkew: (error: unknown) => error is ClockSkew = Schema.is(ClockSkew)
export const isWithdrawn: (error: unknown) => error is Withdrawn = Schema.is(Withdrawn)
export const isFenceLost: (error: unknown) => error is FenceLost = Schema.is(FenceLost)
export const isRetriesExhausted: (error: unknown) => error is RetriesExhausted = Schema.is(RetriesExhausted)
export const isTransactionTimeout: (error: unknown) => error is TransactionTimeout = Schema.is(TransactionTimeout)

const commonFailures = [
  StoreError,
  ServerDefect,
  ClockSkew,
  FenceLost,
  OutOfOrder,
  Withdrawn,
  RetriesExhausted,
  TransactionTimeout
]

const commonFailureSchema = /* @__PURE__ */ wire<unknown>(/* @__PURE__ */ Schema.Union(commonFailures))

const withDeclared = /* @__PURE__ */ memoize((error: Schema.Constraint) =>
  wire<unknown>(Schema.Union([...commonFailures, wire(error)]))
)

/**
 * All that a call can fail with. `error`: the errors that its operation declares. The same `error` gives the same
 * Schema, so that all operations and servers share its codecs.
 */
export const failuresOf = (error: Schema.Constraint | undefined) =>
  error === undefined ? commonFailureSchema : withDeclared(error)

/** Returns the defect that came instead of a response, if any. */
export const defectOf = (cause: Cause.Cause<unknown>): Cause.Die | undefined => {
  const reason = cause.reasons.find(({ _tag }) => _tag === "Die")
  return reason?._tag === "Die" ? reason : undefined
}

const textOf = (defect: unknown): string => (defect instanceof Error ? defect.message : String(defect))

/** The message for a protocol mismatch. It does not say whether the call took effect. */
export const misunderstanding = (call: string, defect: unknown): string =>
  `The server and this process do not understand each other at ${call}: ${textOf(defect)}. Use the same collections and Schemas on both sides`

/** The error of a call that changed nothing. */
export const protocolError = (call: string, defect: unknown): StoreError =>
  denied(`${misunderstanding(call, defect)}. Nothing was changed`)

/** The error of a call whose result has a value of the collection `name` that this client can't decode. */
export const unreadableValue = (name: string, why: unknown): StoreError =>
  undecodable(
    `A value of ${JSON.stringify(name)} does not decode with this client's Schema: ${textOf(why)}. Nothing was changed. Use a newer client`,
    { key: name }
  )

const whyDisputed = (path: string): string =>
  `${path.slice(1).replaceAll("/", ".")} is null or undefined, and only one side's Schema allows null there`

/** The error of a call that sends a `null` whose meaning differs between the two sides (`calls/nulls.ts`). */
export const disputedInput = (name: string, path: string): StoreError => outdated(name, whyDisputed(path))

/** The error of a call that would return such a `null`. */
export const disputedOutput = (name: string, path: string): StoreError => unreadableValue(name, whyDisputed(path))

/**
 * Whether a call has succeeded, and only its result does not match the client's Schema. Effect has no code for that.
 */
export const isUnreadableResult = (defect: unknown): boolean =>
  Schema.isSchemaError(defect) && /\n\s+at \["value"\]/.test(defect.message)

/** Whether a call has failed with an error that does not match the client's Schema. Effect has no code for that. */
export const isUnreadableError = (defect: unknown): boolean =>
  Schema.isSchemaError(defect) && /\n\s+at \["cause"\]/.test(defect.message)

/** Whether the server has refused a call that it does not know. */
export const isUnknownCall = (defect: unknown): boolean => textOf(defect).startsWith("Unknown request tag")
