/**
 * The fast codec for strings, numbers, booleans, bigints, `null`, `undefined` and literals. `NodeCodec.ts` defines its
 * terms.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { fixedWidthOf } from "../../../core/values/Shape.ts"
import { decline } from "./decline.ts"
import { makeCodec, type NodeCodec } from "./NodeCodec.ts"
import type { Reader } from "./Reader.ts"
import type { Writer } from "./Writer.ts"

const constantCodec = (layout: "null" | "undefined", value: null | undefined): NodeCodec =>
  makeCodec(layout, { copy: (input) => (input === value ? input : decline()), write: () => {}, read: () => value })

/** Zigzag, in a varint of any length. */
export const writeBigint = (writer: Writer, n: bigint): void => {
  let rest = n < 0n ? -2n * n - 1n : 2n * n
  for (; rest >= 0x80n; rest >>= 7n) writer.byte(Number(rest & 0x7fn) | 0x80)
  writer.byte(Number(rest))
}

export const readBigint = (reader: Reader): bigint => {
  let n = 0n
  for (let shift = 0n, byte = 0x80; byte >= 0x80; shift += 7n) n |= BigInt((byte = reader.byte()) & 0x7f) << shift
  return n % 2n === 0n ? n / 2n : -(n + 1n) / 2n
}

const copyNumber: NodeCodec["copy"] = (input) => (typeof input === "number" ? input : decline())

/** The codecs of all values of a type, by the name of the type. */
const codecByType: Readonly<Record<string, NodeCodec | undefined>> = {
  string: makeCodec("string", {
    copy: (input) => (typeof input === "string" ? input : decline()),
    write: (writer, text) => writer.string(text),
    read: (reader, end) => reader.string(end)
  }),
  number: makeCodec("number", {
    copy: copyNumber,
    write: (writer, n) => writer.number(n),
    read: (reader, end) => reader.number(end)
  }),
  int: makeCodec("int", {
    copy: copyNumber,
    write: (writer, n) => writer.integer(n),
    read: (reader) => reader.integer()
  }),
  boolean: makeCodec("boolean", {
    copy: (input) => (typeof input === "boolean" ? input : decline()),
    write: (writer, is) => writer.byte(Number(is)),
    read: (reader) => [false, true][reader.byte()] ?? decline()
  }),
  bigint: makeCodec("bigint", {
    copy: (input) => (typeof input === "bigint" ? input : decline()),
    write: writeBigint,
    read: readBigint
  }),
  null: constantCodec("null", null),
  undefined: constantCodec("undefined", undefined)
}

/** `SchemaBinary` has a separate layout for numbers that a check guarantees to be integers. */
const isInteger = (checks: ReadonlyArray<SchemaAST.Check<any>> = []): boolean =>
  checks.some(
    (check) =>
      check.annotations?.representation?.id === "effect/schema/isInt" ||
      (check._tag === "FilterGroup" && isInteger(check.checks))
  )

/** Returns the codec of a node without other nodes in it. The codec does not run the node's checks. */
export const primitiveCodec = (ast: SchemaAST.AST): NodeCodec => {
  if (fixedWidthOf(ast) !== undefined) return decline()
  if (ast._tag === "Literal") return literalsCodec([ast.literal])
  return codecByType[ast._tag === "Number" && isInteger(ast.checks) ? "int" : ast._tag.toLowerCase()] ?? decline()
}

/** Returns the codec of some literals of one type. */
export const literalsCodec = (literals: ReadonlyArray<SchemaAST.LiteralValue>): NodeCodec => {
  const codec = codecByType[typeof literals[0]]!
  // The cached form is the Schema's own string, so that a million values don't hold a million copies.
  const known = new Map<unknown, unknown>(literals.map((literal) => [literal, literal]))
  const copy = (input: unknown) => {
    const literal = known.get(input)
    return literal !== undefined && Object.is(literal, input) ? literal : decline()
  }
  return { ...codec, isLiteral: true, copy, validate: copy }
}
