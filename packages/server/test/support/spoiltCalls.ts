/** Calls of any handle as data, and the same calls with bad input. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { StoreError } from "@weft/domain/StoreError"

export type Call = readonly [method: string, ...args: ReadonlyArray<unknown>]

/**
 * A value that `spoilt` leaves unchanged. A client checks a value before it sends it, but a local handle only if it
 * writes the value.
 */
export const kept = 77

const numbers = [Number.NaN, -1, 0, 1.5, 2 ** 53, Number.POSITIVE_INFINITY]

/** Returns bad variants of an argument, mostly of the same type. */
export const spoilt = (given: any): ReadonlyArray<unknown> => {
  if (given === kept) return []
  if (typeof given === "number") return numbers
  if (typeof given === "string") return ["", "other", "toString", "\ud800"]
  if (typeof given === "function") {
    const throws = () => {
      throw new RangeError("of the callback")
    }
    const ofResult = (index: number) => (input: unknown) => {
      const result = given(input)
      return Option.isOption(result) ? Option.some(numbers[index]) : (spoilt(result)[index] ?? result)
    }
    return [throws, ofResult(1), ofResult(3)]
  }
  if (Array.isArray(given)) return given.flatMap((item, i) => spoilt(item).map((other) => given.with(i, other)))
  if (typeof given !== "object" || given === null) return []
  if (given instanceof Uint8Array) return [new Uint8Array()]
  const changed = Object.entries(given).flatMap(([name, field]) =>
    // A job without an id gets a random one.
    [...spoilt(field), ...(name === "id" ? [] : [undefined])].map((other) => ({ ...given, [name]: other }))
  )
  return [...changed, { ...given, misspelt: 1 }]
}

export const effectOf = (handle: any, [method, ...args]: Call): Effect.Effect<unknown, unknown> =>
  Effect.suspend(() => {
    const made = typeof handle[method] === "function" ? handle[method](...args) : handle[method]
    if (Stream.isStream(made)) return Stream.runCollect(made)
    // `at` of a document returns a handle.
    return Effect.isEffect(made) ? made : made.get
  })

export const endOf = (exit: Exit.Exit<unknown, unknown>) => {
  if (Exit.isSuccess(exit)) return exit.value
  const error = Cause.squash(exit.cause)
  return `${Cause.hasDies(exit.cause) ? "dies" : "fails"} with ${error instanceof StoreError ? error.reason._tag : String(error)}`
}
