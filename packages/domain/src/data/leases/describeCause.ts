/**
 * Says in words why a handler has failed, for the text that is stored with a queue item, a job or a workflow. Clients
 * of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Formatter from "effect/Formatter"
import { causeWithoutSecrets, errorWithoutSecrets } from "../../backend/withoutSecrets.ts"

/** Characters kept of a `Cause` with its stacks. */
const maxCauseCharacters = 8_000

/** The maximum number of errors of one `Cause` whose messages or fields are included in its description. */
const maxErrors = 16

/**
 * A handler may run in a client of a server. The server then has only a copy of its `Cause`, without the original
 * errors and stacks. This annotation of the copy has the client's description of the original.
 */
export class RemoteFailure extends Context.Service<
  RemoteFailure,
  { readonly message: string; readonly cause: string; readonly worker?: string | undefined }
>()("@weft/domain/RemoteFailure") {}

/** Cuts the middle out of a string that is too long. The end is kept, because it often names the root cause. */
export const shorten = (text: string, maxCharacters: number): string => {
  const half = Math.floor((maxCharacters - 3) / 2)
  return (text.length <= maxCharacters ? text : `${text.slice(0, half)}...${text.slice(-half)}`).toWellFormed()
}

/** Returns the errors, followed by their causes and the parts of each `AggregateError`. */
const withCauses = (errors: ReadonlyArray<unknown>): ReadonlyArray<unknown> => {
  const found = new Set(errors)
  for (const error of found) {
    if (found.size >= maxErrors) break
    if (error instanceof Error && error.cause !== undefined) found.add(error.cause)
    if (error instanceof AggregateError) for (const part of error.errors) found.add(part)
  }
  return [...found].slice(0, maxErrors)
}

/** The fields of an error that its stack does not show. */
const fieldsOf = (error: Error): string | undefined => {
  const fields = Object.entries(error).filter(([key]) => !/^(_tag|name|message|stack|cause|~.*)$/.test(key))
  return fields.length === 0 ? undefined : Formatter.format(Object.fromEntries(fields))
}

const lineOf = (error: unknown): string => {
  if (!(error instanceof Error)) return typeof error === "object" ? Formatter.format(error) : String(error)
  const text = error.message === "" ? fieldsOf(error) : error.message
  return text === undefined ? error.name : `${error.name}: ${text}`
}

/**
 * Returns `read()`, or `fallback()` if that throws. An error's message may be a getter that throws. Without the
 * fallback, the failure could not be recorded, and the item would never be requeued.
 */
const orElse = (read: () => string, fallback: () => string): string => {
  try {
    return read()
  } catch {
    return fallback()
  }
}

const remoteText = (cause: Cause.Cause<unknown>, field: "message" | "cause"): string | undefined =>
  Context.getOrUndefined(Cause.annotations(cause), RemoteFailure)?.[field]

/** The error of a handler and its causes, without stacks and secrets. */
export const messageOf = (cause: Cause.Cause<unknown>): string =>
  remoteText(cause, "message") ??
  orElse(
    () =>
      withCauses([errorWithoutSecrets(Cause.squash(cause))])
        .map(lineOf)
        .join(", caused by "),
    () => "Error without a readable message"
  )

/** Returns an error, and the errors in its fields, such as a `reason`. */
const withWrapped = (error: unknown): ReadonlyArray<unknown> =>
  error instanceof Error ? [error, ...Object.values(error).filter((field) => field instanceof Error)] : [error]

const withStacks = (cause: Cause.Cause<unknown>): string => {
  const errors = cause.reasons.flatMap((reason) =>
    reason._tag === "Interrupt" ? [] : withWrapped(reason._tag === "Fail" ? reason.error : reason.defect)
  )
  const pretty = Cause.pretty(cause)
  const details = withCauses(errors).flatMap((error) => {
    if (error instanceof Error) {
      const fields = fieldsOf(error)
      const stack = pretty.includes(error.message) ? [] : [error.stack ?? lineOf(error)]
      return fields === undefined ? stack : [...stack, `Fields of ${error.name}: ${fields}`]
    }
    // For a plain object with a `message`, `Cause.pretty` shows only that message. This adds its other fields.
    return typeof error === "object" && error !== null && "message" in error ? [lineOf(error)] : []
  })
  return [pretty, ...details].join("\n")
}

/** All errors and defects with their stacks, causes and fields, but no secrets, in at most `maxCauseCharacters`. */
export const describeCause = (cause: Cause.Cause<unknown>): string =>
  shorten(
    remoteText(cause, "cause") ??
      orElse(
        () => withStacks(causeWithoutSecrets(cause)),
        () => messageOf(cause)
      ),
    maxCauseCharacters
  )
