/**
 * Validates the filters and bounds of calls that remove or change data. A condition that is `undefined` usually comes
 * from a failed lookup. If it counted as no condition, the call would hit more than its caller means. Remote handles
 * use this, too.
 */
import * as Effect from "effect/Effect"
import { invalidInput } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

export const undefinedSelection = (method: string, what: string): StoreError =>
  invalidInput(`\`${method}\` got undefined as ${what}, and might select too much. Nothing was done. Give it a value`)

/** Runs `call`, unless `given` has one of these fields with the value `undefined`. */
export const unlessUndefined = <O extends object, A, E, R>(
  method: string,
  given: O | undefined,
  fields: ReadonlyArray<keyof O & string>,
  call: Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError, R> => {
  const field = given ? fields.find((each) => each in given && given[each] === undefined) : undefined
  return field === undefined ? call : Effect.fail(undefinedSelection(method, `\`${field}\``))
}

/** The fields of a range that select keys. */
export const boundFields = ["equals", "prefix", "from", "after", "until", "through"] as const

/** Runs a call of `removeRange`, if it has bounds and nothing else. A misspelt bound or a limit would be ignored. */
export const ifBounded = <A, R>(
  given: Partial<Record<(typeof boundFields)[number], unknown>>,
  call: Effect.Effect<A, StoreError, R>
): Effect.Effect<A, StoreError, R> => {
  const fields = Object.keys(given ?? {})
  if (fields.length > 0 && fields.every((field) => boundFields.some((each) => each === field)))
    return unlessUndefined("removeRange", given, boundFields, call)
  const message = `\`removeRange\` takes one or more of ${boundFields.join(", ")}, and got {${fields.join(", ")}}. Nothing was done. \`clear\` removes everything`
  return Effect.fail(invalidInput(message))
}

/** Makes a method whose argument may be left out, but may not be `undefined`. */
export const withOptionalSelection =
  <S, A, E, R>(method: string, call: (selection: S | undefined) => Effect.Effect<A, E, R>) =>
  (...given: [selection?: S | undefined]): Effect.Effect<A, E | StoreError, R> =>
    given.length > 0 && given[0] === undefined
      ? Effect.fail(undefinedSelection(method, "its argument"))
      : call(given[0])
