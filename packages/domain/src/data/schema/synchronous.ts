/**
 * Runs a Schema where Weft can't wait for it, and so can't run it in its caller's fiber.
 *
 * Such a Schema gets the context of the store's Layer. Effect's own `decodeSync` and its like use an empty context. A
 * Schema would see the default of each `Context.Reference` there, and might store a secret without encrypting it.
 * Handles are shared between stores, so a result that needed a context must not be cached in a handle or in a `Value`.
 *
 * No type shows whether a Schema waits, and it may do so only for some values. So an asynchronous Schema is found only
 * when it runs, and Effect's own error would blame the value.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../backend/errors.ts"

/** The context of the Layer of a store, or of a server's client. */
export type SchemaContext = Context.Context<never>

/** Runs the effect of a Schema's encoder or decoder without waiting. A missing service is a defect in the result. */
export const runSchema = <A, E>(effect: Effect.Effect<A, E, unknown>, context: SchemaContext): Exit.Exit<A, E> =>
  Effect.runSyncExitWith(context)(effect as Effect.Effect<A, E>)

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

/** Like `Schema.encodeSync`, but throws as `requireSynchronous` does. */
export const synchronousEncoder = <A, E>(subject: string, schema: Schema.Codec<A, E>) => {
  const encode = Schema.encodeEffect(schema)
  return (value: A, context: SchemaContext): E => {
    const exit = requireSynchronous(subject, runSchema(encode(value), context))
    if (Exit.isFailure(exit)) throw Cause.squash(exit.cause)
    return exit.value
  }
}
