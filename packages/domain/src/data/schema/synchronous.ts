/**
 * Reports an asynchronous Schema in a place where Weft can't wait for it. No type shows whether a Schema waits, and it
 * may do so only for some values. So this is found only when it runs, and Effect's own error would blame the value.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../backend/errors.ts"

/** Whether a synchronous run has failed because its effect had to wait. */
export const hasWaited = (exit: Exit.Exit<unknown, unknown>): boolean =>
  Exit.isFailure(exit) && Cause.isAsyncFiberError(Cause.squash(exit.cause))

/** Words the rule for `subject`. `outcome` says what has become of the call. */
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
export const synchronousEncoder = <A, E>(subject: string, schema: Schema.Codec<A, E>): ((value: A) => E) => {
  const encode = Schema.encodeExit(schema)
  return (value) => {
    const exit = requireSynchronous(subject, encode(value))
    if (Exit.isFailure(exit)) throw Cause.squash(exit.cause)
    return exit.value
  }
}
