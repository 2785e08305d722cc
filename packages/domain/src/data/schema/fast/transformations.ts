/**
 * The fast codec for a node with any transformation, such as a default. Effect's parser converts only that node, and
 * the fast codec writes and reads its encoded side. `NodeCodec.ts` defines its terms.
 *
 * The cached form is that of the encoded side. So a transformation that rounds is not skipped for the first readers,
 * and one that encrypts does not run again when a store asks for the bytes.
 */
import { identity } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaParser from "effect/SchemaParser"
import { schemaOf } from "../keyParts.ts"
import { resultOf } from "./decline.ts"
import { absent, type CodecOf, fieldOf, type NodeCodec, type Position, type Struct } from "./NodeCodec.ts"

/** Whether a node, or any node in it, has a transformation. */
export const isTransformed = (ast: SchemaAST.AST): boolean => SchemaAST.toType(ast) !== ast

/** Returns the codec of a transformed node. It declines a value that the transformation omits. */
export const parsedCodec = (ast: SchemaAST.AST, position: Position, codecOf: CodecOf): NodeCodec => {
  const codec = codecOf(SchemaAST.toEncoded(ast), position)
  const { copy, handOut = identity } = codec
  const { decode, encode } = parsersOf(schemaOf(ast))
  return { ...codec, copy: (input) => copy(encode(input)), handOut: (cached) => decode(handOut(cached)) }
}

/** Whether a field may be present on one side of its transformations, and absent on the other. */
export const mayChangePresence = (field: SchemaAST.AST): boolean =>
  (field.encoding ?? []).some(
    ({ to, transformation }) =>
      SchemaAST.isOptional(to) !== SchemaAST.isOptional(field) ||
      transformation._tag === "Middleware" ||
      [transformation.decode, transformation.encode].some(({ _tag }) => _tag.startsWith("TransformOptional")) ||
      mayChangePresence(to)
  )

/** Like `parsedCodec`, for a field for which `mayChangePresence` holds. */
export const parsedFieldCodec = (ast: SchemaAST.AST, position: Position, codecOf: CodecOf): NodeCodec => {
  const codec = codecOf(SchemaAST.toEncoded(ast), position)
  const { copy, handOut = identity } = codec
  // Only a struct can tell Effect's parser that a field is absent. But the parser of the field alone is faster.
  const inStruct = parsersOf(Schema.Struct({ field: schemaOf(ast) }))
  const [decodeField, encodeField] = [onField(inStruct.decode), onField(inStruct.encode)]
  const decodePresent = SchemaAST.isOptional(ast) ? decodeField : parsersOf(schemaOf(ast)).decode
  return {
    ...codec,
    handlesAbsence: true,
    copy: (input) => {
      const encoded = encodeField(input)
      return encoded === absent ? absent : copy(encoded)
    },
    handOut: (cached) => (cached === absent ? decodeField(absent) : decodePresent(handOut(cached)))
  }
}

type Parser = (input: unknown) => unknown

const onField =
  (parse: Parser): Parser =>
  (field) =>
    fieldOf(parse(field === absent ? {} : { field }) as Struct, "field")

/** Returns both directions of a Schema. They decline if the Schema fails, or returns an effect that must be run. */
export const parsersOf = (schema: Schema.Constraint): { readonly decode: Parser; readonly encode: Parser } => {
  const [decode, encode] = [SchemaParser.decodeUnknownEffect(schema), SchemaParser.encodeUnknownEffect(schema)]
  return { decode: (input) => resultOf(decode(input)), encode: (input) => resultOf(encode(input)) }
}
