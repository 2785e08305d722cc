/**
 * The fast codec for a node with any transformation, such as a default. Effect's parser converts only that node, and
 * the fast codec writes and reads its encoded side. `NodeCodec.ts` defines its terms.
 *
 * The cached form is that of the encoded side. So a transformation that rounds is not skipped for the first readers,
 * and one that encrypts does not run again when a store asks for the bytes.
 */
import { identity } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaParser from "effect/SchemaParser"
import { strictSchemaOf } from "../codec/strictRecords.ts"
import { decline, resultOf } from "./decline.ts"
import { absent, type CodecOf, fieldOf, type NodeCodec, parseOptions, type Position, type Struct } from "./NodeCodec.ts"
import { quickTestOf } from "./quickTests.ts"

/** Whether a node, or any node in it, has a transformation. */
export const isTransformed = (ast: SchemaAST.AST): boolean => SchemaAST.toType(ast) !== ast

/** Returns the codec of a transformed node. It declines a value that the transformation omits. */
export const parsedCodec = (ast: SchemaAST.AST, position: Position, codecOf: CodecOf): NodeCodec => {
  const codec = codecOf(SchemaAST.toEncoded(ast), position)
  const { copy, handOut = identity } = codec
  const { decode, encode } = parsersOf(strictSchemaOf(ast))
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
  const { decode, encode } = primitiveDefaultOf(ast) ?? fieldParsersOf(ast)
  return {
    ...codec,
    handlesAbsence: true,
    copy: (input) => {
      const encoded = encode(input)
      return encoded === absent ? absent : copy(encoded)
    },
    handOut: (cached) => decode(cached === absent ? absent : handOut(cached))
  }
}

type Parser = (input: unknown) => unknown

interface Parsers {
  readonly decode: Parser
  readonly encode: Parser
}

/**
 * Converts a primitive field with a default, which is the most common case, without Effect's parser. Returns
 * `undefined` for other fields. The caller validates the encoded side.
 */
const primitiveDefaultOf = (field: SchemaAST.AST): Parsers | undefined => {
  const [{ to, transformation }, ...further] = field.encoding!
  const isValid = quickTestOf(SchemaAST.toType(field))
  if (isValid === undefined || further.length > 0 || isTransformed(to)) return undefined
  if (transformation._tag === "Middleware" || SchemaAST.isOptional(field) || !SchemaAST.isOptional(to)) return undefined
  const { decode, encode } = transformation
  if (decode._tag !== "TransformOptionalEffect" || encode._tag !== "Passthrough") return undefined
  return {
    encode: (input) => (input === absent || isValid(input) ? input : decline()),
    decode: (stored) => {
      const decoded = resultOf(decode.transform(stored === absent ? Option.none() : Option.some(stored), parseOptions))
      return Option.isSome(decoded) && isValid(decoded.value) ? decoded.value : decline()
    }
  }
}

/**
 * Effect's parser sees that a field is absent only inside a struct. A present field is decoded alone, which is faster.
 */
const fieldParsersOf = (field: SchemaAST.AST): Parsers => {
  const inStruct = parsersOf(Schema.Struct({ field: strictSchemaOf(field) }))
  const decodeAny = onField(inStruct.decode)
  const decodePresent = SchemaAST.isOptional(field) ? decodeAny : parsersOf(strictSchemaOf(field)).decode
  return {
    encode: onField(inStruct.encode),
    decode: (stored) => (stored === absent ? decodeAny(stored) : decodePresent(stored))
  }
}

const onField =
  (parse: Parser): Parser =>
  (field) =>
    fieldOf(parse(field === absent ? {} : { field }) as Struct, "field")

/** Returns both directions of a Schema. They decline if the Schema fails, or returns an effect that must be run. */
export const parsersOf = (schema: Schema.Constraint): Parsers => {
  const [decode, encode] = [SchemaParser.decodeUnknownEffect(schema), SchemaParser.encodeUnknownEffect(schema)]
  return { decode: (input) => resultOf(decode(input)), encode: (input) => resultOf(encode(input)) }
}
