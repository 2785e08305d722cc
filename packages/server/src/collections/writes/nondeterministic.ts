/** Compares values on a server even if their Schema is nondeterministic, such as one that encrypts with a random IV. */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import { isSameValue } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/**
 * The error for values that can be compared neither by their JSON nor by their content. `subject` names the Schema, and
 * `purpose` says what needs the comparison.
 */
export const nondeterministic = (subject: string, purpose: string): StoreError =>
  invalidInput(
    `The Schema of ${subject} has to be deterministic for ${purpose}, but it gives a different result each time. Nothing was written. ` +
      "Make each default a constant. If the Schema encrypts, declare your own classes in it with `Schema.Class`, so that Weft can compare the decoded values",
    { code: "NondeterministicSchema" }
  )

/**
 * Returns whether a value of the collection `name` still equals `before`, which a client has read. If `encode` gives
 * different JSON each time, it compares the decoded values.
 */
export const isUnchangedFrom = Effect.fnUntraced(function* <J>(
  name: string,
  before: J,
  encode: Effect.Effect<J, StoreError, any>,
  decode: (json: J) => Effect.Effect<unknown, StoreError, any>
) {
  const now = yield* encode
  if (Equal.equals(now, before)) return true
  const again = yield* encode
  if (Equal.equals(now, again)) return false
  const value = yield* decode(now)
  if (!isSameValue(value, yield* decode(again), "asStored"))
    return yield* nondeterministic(JSON.stringify(name), "a client's update")
  return isSameValue(value, yield* decode(before), "asStored")
})
