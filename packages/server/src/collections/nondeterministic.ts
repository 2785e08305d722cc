/** The error for values that a server must compare, but can compare neither by their JSON nor by their content. */
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** `subject` names the Schema, and `purpose` says what needs the comparison. */
export const nondeterministic = (subject: string, purpose: string): StoreError =>
  invalidInput(
    `The Schema of ${subject} has to be deterministic for ${purpose}, but it gives a different result each time. Nothing was written. ` +
      "Make each default a constant. If the Schema encrypts, declare your own classes in it with `Schema.Class`, so that Weft can compare the decoded values",
    { code: "NondeterministicSchema" }
  )
