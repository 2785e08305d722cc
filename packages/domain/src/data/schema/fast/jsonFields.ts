/**
 * The fast codec for a field of the Schema `Json`. `NodeCodec.ts` defines its terms. `SchemaBinary` stores such a field
 * as it would store its text. That text is the cached form, and is parsed for each reader.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { typeIdOf } from "../keys/keyParts.ts"
import { resultOf } from "./decline.ts"
import { makeCodec, type NodeCodec, parseOptions } from "./NodeCodec.ts"

/** `JSON.parse` returns JSON, unless a number such as `1e999` overflows. That takes a large exponent, or many digits. */
const mayOverflow = /[eE]\+?\d{3}|\d{200}/

/** Returns `undefined` for any other Schema, and for one with checks or a transformation. */
export const jsonFieldCodec = (type: SchemaAST.AST): NodeCodec | undefined => {
  if (type._tag !== "Declaration" || typeIdOf(type) !== "effect/schema/Json") return undefined
  if ((type.checks ?? type.encodingChecks ?? type.encoding) !== undefined) return undefined
  const parse = type.run([])
  const valid = (value: unknown): unknown => {
    resultOf(parse(value, type, parseOptions))
    return value
  }
  return makeCodec("string", {
    copy: (input) => JSON.stringify(valid(input)),
    write: (writer, text) => writer.string(text),
    read: (reader, end) => reader.string(end),
    handOut: (text: string) => (mayOverflow.test(text) ? valid(JSON.parse(text)) : JSON.parse(text))
  })
}
