/** Shows a value as JSON, for people and their scripts: on the command line and in the dashboard. */
import * as Formatter from "effect/Formatter"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as FastParser from "../fast/FastParser.ts"
import * as JsonCodec from "./JsonCodec.ts"

const keepsAll = { onExcessProperty: "error" } as const

/**
 * Returns a function that encodes a value by the first Schema that keeps all of it. A value that fits none is encoded
 * without a Schema, or else described in a string.
 */
export const toJsonBy = (...schemas: ReadonlyArray<Schema.Codec<unknown, unknown> | undefined>) => {
  let encoders: ReadonlyArray<(value: unknown) => Option.Option<Schema.Json>> | undefined
  return (value: unknown): Schema.Json => {
    encoders ??= [...schemas, Schema.Unknown].flatMap((schema) => {
      if (schema === undefined) return []
      const json = JsonCodec.of(schema)
      return [FastParser.encodeOption(json, keepsAll), Schema.encodeUnknownOption(json, keepsAll)]
    })
    for (const encode of encoders) {
      const json = encode(value)
      if (Option.isSome(json)) return json.value
    }
    return Formatter.format(value)
  }
}
