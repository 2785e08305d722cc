/** Shows a value as JSON, for people and their scripts: on the command line and in the dashboard. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Exit from "effect/Exit"
import * as Formatter from "effect/Formatter"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as FastParser from "../fast/FastParser.ts"
import * as JsonCodec from "./JsonCodec.ts"
import { runForCaller, type SchemaContext, withCallersSettings } from "../synchronous.ts"

const keepsAll = { onExcessProperty: "error" } as const

type Schemas = ReadonlyArray<Schema.Codec<unknown, unknown> | undefined>

/** Like `Schema.encodeUnknownOption`, which has an empty context. */
const encoderIn = (context: SchemaContext, json: Schema.Codec<unknown, Schema.Json>) => {
  const encode = Schema.encodeUnknownEffect(json, keepsAll)
  return (value: unknown): Option.Option<Schema.Json> => {
    const exit = runForCaller(
      () => encode(value),
      withCallersSettings(context),
      () => "a value to be shown"
    )
    if (Exit.isFailure(exit) && Cause.hasDies(exit.cause)) throw Cause.squash(exit.cause)
    return Exit.getSuccess(exit)
  }
}

/**
 * Returns a function that encodes a value by the first Schema that keeps all of it. A value that matches none is
 * encoded without a Schema, or else described in a string. The function throws if a Schema waits or dies.
 */
export const toJsonIn = (context: SchemaContext, ...schemas: Schemas) => {
  let encoders: ReadonlyArray<(value: unknown) => Option.Option<Schema.Json>> | undefined
  return (value: unknown): Schema.Json => {
    encoders ??= [...schemas, Schema.Unknown].flatMap((schema) => {
      if (schema === undefined) return []
      const json = JsonCodec.of(schema)
      return [FastParser.encodeOption(json, keepsAll), encoderIn(context, json)]
    })
    for (const encode of encoders) {
      const json = encode(value)
      if (Option.isSome(json)) return json.value
    }
    return Formatter.format(value)
  }
}

/** Like `toJsonIn`, for Schemas that read no context: Weft's own, and those restored from a store. */
export const toJsonBy = (...schemas: Schemas) => toJsonIn(Context.empty(), ...schemas)
