/**
 * Runs a Schema where Weft can't wait for it, and so can't run it in its caller's fiber.
 *
 * Such a Schema gets the context of the store's Layer. Effect's own `decodeSync` and its like use an empty context. A
 * Schema would see the default of each `Context.Reference` there, and might store a secret without encrypting it.
 * Handles are shared between stores, so a result that needed a context must not be cached in a handle or in a `Value`.
 *
 * The caller may have a setting that the Layer lacks. Its default may mean "don't encrypt", so such a call is refused.
 * The caller's value can't simply apply, because work without a caller, such as the upkeep of an index, lacks it.
 *
 * No type shows whether a Schema waits, and it may do so only for some values. So an asynchronous Schema is found only
 * when it runs, and Effect's own error would blame the value.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import { isSameValue } from "../../backend/content.ts"
import { hasCode, invalidInput } from "../../backend/errors.ts"
import { callerContext, Settings } from "../../stm/interop/settings.ts"

/** The context of the Layer of a store, or of a server's client. */
export type SchemaContext = Context.Context<never>

/**
 * Runs the effect of a Schema's encoder or decoder without waiting. A missing service is a defect in the result. It
 * ignores the caller's settings, so use `runForCaller` if the result is stored or returned.
 */
export const runSchema = <A, E>(effect: Effect.Effect<A, E, unknown>, context: SchemaContext): Exit.Exit<A, E> =>
  Effect.runSyncExitWith(context)(effect as Effect.Effect<A, E>)

const UsesCallersSettings = Context.Reference("@weft/domain/UsesCallersSettings", { defaultValue: () => false })

/**
 * Returns a context in which `runForCaller` gives a Schema its caller's settings, instead of refusing the call. It is for
 * Schemas that never run without a caller.
 */
export const withCallersSettings = /* @__PURE__ */ memoize((context: SchemaContext): SchemaContext =>
  Context.add(context, UsesCallersSettings, true)
)

/** Whether an error is the refusal of `runForCaller`. It says nothing about a value, so never treat it as if it did. */
export const isMissingSetting = (error: unknown): boolean => hasCode(error, "MissingSetting")

/**
 * Like `runSchema`, but throws `StoreError` (`InvalidInput`) if the result depends on a setting that the caller has, and
 * `context` lacks. An effect of a Schema can run only once, so `convert` must make a new one. `first` is one that it has
 * made already. `subject` says whose Schema it is.
 */
export const runForCaller = <A, E>(
  convert: () => Effect.Effect<A, E, unknown>,
  context: SchemaContext,
  subject: () => string,
  first = convert()
): Exit.Exit<A, E> => {
  const caller = Exit.isExit(first) ? undefined : callerContext()
  if (caller === undefined) return runSchema(first, context)
  const seen = new Settings(context, caller, true)
  const exit = runSchema(first, seen.context)
  if (Context.get(context, UsesCallersSettings) && !seen.isUnanswered) return exit
  if (seen.configKey !== undefined) {
    const why = seen.isUnanswered
      ? "The store's Layer lacks it, and the caller's ConfigProvider has failed or is asynchronous"
      : "The caller has a value for it that the store's Layer lacks"
    throw missingSetting(subject(), `the Config key ${JSON.stringify(seen.configKey)}`, why)
  }
  if (seen.reference === undefined && !seen.hasSeenGroup) return exit
  // Only a logger or a tracer may have read the Reference, or the caller's value may be its default. A second run tells.
  const missed = new Settings(context, caller, false)
  const own = runSchema(convert(), missed.quietContext)
  const isSame = Exit.isSuccess(exit)
    ? Exit.isSuccess(own) && isSameValue(exit.value, own.value, "exact")
    : Exit.isFailure(own)
  if (missed.reference === undefined || isSame) return own
  throw missingSetting(subject(), JSON.stringify(missed.reference), "The caller has it, but the store's Layer doesn't")
}

const missingSetting = (subject: string, setting: string, why: string) =>
  invalidInput(
    `The Schema of ${subject} reads ${setting}. ${why}. Nothing was changed. ` +
      "Provide it to that Layer, as `Layer.provideMerge(store, settings)` does. For a tenant or a partition, merge it into the Layer of `backend`. For a typed client, provide it to the client's Layer",
    { code: "MissingSetting" }
  )

/** Whether a synchronous run has failed because its effect had to wait. */
export const hasWaited = (exit: Exit.Exit<unknown, unknown>): boolean =>
  Exit.isFailure(exit) && Cause.isAsyncFiberError(Cause.squash(exit.cause))

/** Returns the error message for an asynchronous Schema of `subject`. `outcome` says what happened to the call. */
export const mustBeSynchronous = (subject: string, outcome: string): string =>
  `The Schema of ${subject} must be synchronous, but this one is asynchronous. ${outcome}. ` +
  "Make its transformation synchronous. If nothing is stored yet, you can instead declare `Schema.toEncoded(schema)`, and convert in your own code"

/** Returns the result of a synchronous run. Throws `StoreError` (`InvalidInput`) if it had to wait. */
export const requireSynchronous = <A, E>(subject: string, exit: Exit.Exit<A, E>): Exit.Exit<A, E> => {
  if (hasWaited(exit))
    throw invalidInput(mustBeSynchronous(subject, "Nothing was changed"), { code: "AsynchronousSchema" })
  return exit
}

/** Like `Schema.encodeSync`, but throws as `runForCaller` and `requireSynchronous` do. */
export const synchronousEncoder = <A, E>(subject: string, schema: Schema.Codec<A, E>, onEffect?: () => void) => {
  const encode = Schema.encodeEffect(schema)
  const run = (value: A, context: SchemaContext, first: Effect.Effect<E, Schema.SchemaError>) => {
    onEffect?.()
    return requireSynchronous(
      subject,
      runForCaller(
        () => encode(value),
        context,
        () => subject,
        first
      )
    )
  }
  return (value: A, context: SchemaContext): E => {
    const first = encode(value)
    // The cast only restores the type parameters that `isExit` loses.
    const exit = Exit.isExit(first) ? (first as Exit.Exit<E, Schema.SchemaError>) : run(value, context, first)
    if (Exit.isFailure(exit)) throw Cause.squash(exit.cause)
    return exit.value
  }
}
