/**
 * The fast codec for dates, decimals, byte arrays, options and classes. `NodeCodec.ts` defines its terms.
 *
 * Readers share a decoded value only if it is frozen. But a date can't be frozen, and Effect's types keep caches in
 * their fields. So for these types, each reader gets an object of its own.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Option from "effect/Option"
import * as SchemaAST from "effect/SchemaAST"
import type * as SchemaGetter from "effect/SchemaGetter"
import { isClass } from "../../../core/values/Shape.ts"
import { maxLazyBytes } from "../../../core/values/Value.ts"
import { typeIdOf } from "../keys/keyParts.ts"
import { strictSchemaOf } from "../codec/strictRecords.ts"
import { decline, resultOf } from "./decline.ts"
import {
  type Layout,
  makeCodec,
  parseOptions,
  type NodeCodec,
  type CodecOf,
  type Position,
  readUpTo
} from "./NodeCodec.ts"
import { readBigint, writeBigint } from "./primitives.ts"
import { isTransformed, parsersOf } from "./transformations.ts"

/** Returns the layout that a declared type has without a transformation. Declines the types that this file lacks. */
export const declaredLayoutOf = (ast: SchemaAST.Declaration): Layout => {
  const id = typeIdOf(ast)
  if (id === "effect/schema/Date" || id === "effect/schema/DateTimeUtc") return "date"
  if (id === "effect/schema/BigDecimal") return "decimal"
  if (id === "effect/schema/Uint8Array") return "bytes"
  return id === "effect/schema/Option" ? "option" : isClass(ast) ? "struct" : decline()
}

/** Returns the codec of a declared type without a transformation. The codec does not run the node's checks. */
export const declaredCodec = (ast: SchemaAST.Declaration, codecOf: CodecOf): NodeCodec => {
  const layout = declaredLayoutOf(ast)
  if (layout === "option") return optionCodec(codecOf(ast.typeParameters[0]!, "alone"))
  if (layout === "decimal") return decimalCodec()
  if (layout === "bytes") return bytesCodec()
  if (layout === "struct") return decline()
  return typeIdOf(ast) === "effect/schema/Date"
    ? dateCodec(
        (input) => (input instanceof Date ? input.getTime() : decline()),
        (millis) => new Date(millis)
      )
    : dateCodec(
        (input) => (DateTime.isDateTime(input) && DateTime.isUtc(input) ? input.epochMilliseconds : decline()),
        DateTime.makeUnsafe
      )
}

const validDate = (millis: number): Date => {
  const date = new Date(millis)
  return date.getTime() === millis ? date : decline()
}

/**
 * Makes the codec for `Date` or `DateTime.Utc`. The cached form of both is a `Date`, and not milliseconds, so that a
 * union can tell it from a number.
 */
const dateCodec = (millisOf: (input: unknown) => number, make: (millis: number) => unknown): NodeCodec =>
  makeCodec("date", {
    copy: (input) => validDate(millisOf(input)),
    write: (writer, date: Date) => {
      writer.int32(date.getTime())
      writer.int32(Math.floor(date.getTime() / 2 ** 32))
    },
    read: (reader) => validDate((reader.int32() >>> 0) + reader.int32() * 2 ** 32),
    handOut: (date: Date) => make(date.getTime())
  })

const copyDecimal = ({ scale, value }: BigDecimal.BigDecimal) => BigDecimal.make(value, scale)

const decimalCodec = (): NodeCodec =>
  makeCodec("decimal", {
    copy: (input) => (BigDecimal.isBigDecimal(input) ? copyDecimal(BigDecimal.normalize(input)) : decline()),
    write: (writer, { scale, value }: BigDecimal.BigDecimal) => {
      writeBigint(writer, value)
      writeBigint(writer, BigInt(scale))
    },
    // `make` throws for a scale that is not a safe integer.
    read: (reader) => BigDecimal.make(readBigint(reader), Number(readBigint(reader))),
    handOut: copyDecimal
  })

const bytesCodec = (): NodeCodec =>
  makeCodec("bytes", {
    // A larger array would be kept twice, in the cached form and in the value's bytes, and would be read no faster.
    copy: (input) => (input instanceof Uint8Array && input.length <= maxLazyBytes ? new Uint8Array(input) : decline()),
    write: (writer, bytes: Uint8Array) => writer.copy(bytes),
    read: (reader, end) => {
      const start = reader.at
      reader.at = end >= start ? end : decline()
      return reader.viewFrom(start)
    },
    handOut: (bytes: Uint8Array) => new Uint8Array(bytes)
  })

const optionCodec = (codec: NodeCodec): NodeCodec =>
  makeCodec("option", {
    copy: (input) => (Option.isOption(input) ? Option.map(input, codec.copy) : decline()),
    write: (writer, option: Option.Option<unknown>) => {
      writer.byte(Number(Option.isSome(option)))
      if (Option.isSome(option)) codec.write(writer, option.value)
    },
    read: (reader, end) => {
      const isSome = reader.byte()
      return isSome === 0 ? Option.none() : isSome === 1 ? Option.some(readUpTo(reader, end, codec)) : decline()
    },
    handOut: (option: Option.Option<unknown>) => Option.map(option, codec.handOut ?? ((shared) => shared))
  })

/**
 * Returns the codec of a class, or of another of these types that is stored as something else, like `DateFromString`.
 * Its cached form is that of the encoded side, so the transformation and the node's checks run for each reader. Unlike
 * `parsedCodec`, it does not send the nodes inside, such as the fields of a class, through Effect's parser.
 */
export const transformedCodec = (ast: SchemaAST.Declaration, position: Position, codecOf: CodecOf): NodeCodec => {
  const [{ to, transformation }, ...further] = ast.encoding!
  if (further.length > 0 || transformation._tag !== "Transformation") return decline()
  // `parse` below would also run the transformations inside an option, so an option that has any is declined.
  if (declaredLayoutOf(ast) === "option" && ast.typeParameters.some(isTransformed)) decline()
  const codec = codecOf(to, position)
  const parse = validatorOf(SchemaAST.toType(ast))
  const [decode, encode] = [functionOf(transformation.decode), functionOf(transformation.encode)]
  const { copy, handOut } = codec
  return {
    ...codec,
    copy: (input) => copy(encode(parse(input))),
    handOut: (cached) => parse(decode(handOut === undefined ? cached : handOut(cached)))
  }
}

/** A class without checks only tests that a value is an instance, and needs no parser around that test. */
const validatorOf = (type: SchemaAST.Declaration): ((value: unknown) => unknown) => {
  if (!isClass(type) || type.checks !== undefined) return parsersOf(strictSchemaOf(type)).decode
  const run = type.run(type.typeParameters)
  return (value) => resultOf(run(value, type, parseOptions))
}

/** Returns one direction of a transformation. The function declines if the transformation fails or would suspend. */
export const functionOf = (
  getter: SchemaGetter.Getter<any, any, any>,
  options = parseOptions
): ((value: unknown) => unknown) => {
  switch (getter._tag) {
    case "Passthrough":
      return (value) => value
    case "Transform":
      return (value) => getter.transform(value)
    case "TransformEffect":
      return (value) => resultOf(getter.transform(value, options))
    default:
      return decline()
  }
}
