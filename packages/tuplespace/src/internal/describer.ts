/** Explains why a value is not a tuple of a space, for error messages. */
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"

/** Returns a function that explains why a value does not match the schema of the tuples. */
export const describer = (schema: Schema.Constraint) => {
  const decode = Schema.decodeUnknownExit(Schema.toType(schema as Schema.Codec<unknown>))
  return (value: unknown): string => {
    const exit = decode(value)
    return Exit.isSuccess(exit)
      ? "it decodes, but is of another type"
      : String(exit.cause.reasons[0] && "error" in exit.cause.reasons[0] ? exit.cause.reasons[0].error : exit.cause)
  }
}
