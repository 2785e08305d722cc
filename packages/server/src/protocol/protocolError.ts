/**
 * Makes the error that a client gets if it and the server have different versions or collections. `effect/rpc` reports
 * an unknown call, a wrong payload or an unreadable response as a defect. Callers get a typed error instead.
 */
import type * as Cause from "effect/Cause"
import * as Schema from "effect/Schema"
import { denied } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { wire } from "./Wire.ts"

/**
 * A bug on the server: a function has thrown, or its result does not fit its Schema. The call has changed nothing, and
 * the server's log has the details. A remote handle dies with it, as a local one would die of the bug.
 */
export class ServerDefect extends Schema.TaggedError<ServerDefect>()("ServerDefect", { message: Schema.String }) {}

/** All that a call can fail with. `error`: the errors that its operation declares. */
export const failuresOf = (error: Schema.Constraint | undefined) =>
  wire<unknown>(
    Schema.Union(error === undefined ? [StoreError, ServerDefect] : [StoreError, ServerDefect, wire(error)])
  )

/** Returns the defect that came instead of a response, if any. */
export const defectOf = (cause: Cause.Cause<unknown>): { readonly defect: unknown } | undefined => {
  const reason = cause.reasons.find(({ _tag }) => _tag === "Die")
  return reason?._tag === "Die" ? reason : undefined
}

const textOf = (defect: unknown): string => (defect instanceof Error ? defect.message : String(defect))

/** Says what has gone wrong, but not what became of the call. */
export const misunderstanding = (call: string, defect: unknown): string =>
  `The server and this process do not understand each other at ${call}: ${textOf(defect)}. Use the same version of @weft/server, and the same collections and Schemas, on both sides`

/** The error of a call that changed nothing. */
export const protocolError = (call: string, defect: unknown): StoreError =>
  denied(`${misunderstanding(call, defect)}. Nothing was changed`)

/** Whether a call has succeeded, and only its result does not fit the client's Schema. */
export const isUnreadableResult = (defect: unknown): boolean =>
  Schema.isSchemaError(defect) && /\n\s+at \["value"\]/.test(defect.message)

/** Whether the server has refused a call that it does not know. */
export const isUnknownCall = (defect: unknown): boolean => textOf(defect).startsWith("Unknown request tag")

/** Name of the cause of `Unavailable` if the handler of a call has a defect. */
export const faultName = "ServerFault"

/** Name of the cause of `Unavailable` if a server refuses calls until its store answers again. */
export const lostStoreName = "StoreLost"

/** Whether a server waits for its store. So its client should wait, too. */
export const awaitsStore = ({ reason }: StoreError): boolean =>
  reason._tag === "Unavailable" && reason.cause instanceof Error && reason.cause.name === lostStoreName

/** Whether a server has failed by a fault of its own, which other servers of its store probably have, too. */
export const isFault = ({ reason }: StoreError): boolean =>
  reason._tag === "Unavailable" && reason.cause instanceof Error && reason.cause.name === faultName
