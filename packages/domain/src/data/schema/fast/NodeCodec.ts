/**
 * A `NodeCodec` validates, writes and reads the values of one node of a Schema. The fast codec nests them as the Schema
 * nests its nodes. A `NodeCodec` *declines* a value that it can't convert, and `SchemaBinary` then handles the whole
 * value. The *cached form* is a validated copy of a value's encoded side, which the process keeps to share among
 * readers. `FastCodec.ts` has the design.
 */
import { identity } from "effect/Function"
import type * as SchemaAST from "effect/SchemaAST"
import { decline } from "./decline.ts"
import type { Reader } from "./Reader.ts"
import type { RowTable } from "./RowTable.ts"
import type { Writer } from "./Writer.ts"

/** `SchemaBinary` begins each value with its size and this byte. */
export const envelopeByte = 0x20

export type Struct = Record<string, unknown>

/** Stands for an optional field that is not there. A field that is there may be `undefined`. */
export const absent: unique symbol = Symbol("absent")

export const fieldOf = (struct: Struct, name: string): unknown => {
  const value = struct[name]
  return value !== undefined || name in struct ? value : absent
}

/**
 * How `SchemaBinary` writes a node. The encoded side of the Schema decides that. `delegated` stands for all other
 * layouts (`delegatedFields.ts`).
 */
export type Layout =
  | "boolean"
  | "null"
  | "undefined"
  | "number"
  | "int"
  | "string"
  | "bigint"
  | "date"
  | "decimal"
  | "bytes"
  | "struct"
  | "array"
  | "option"
  | "union"
  | "delegated"

/**
 * Where a node stands, because `SchemaBinary` writes it differently in each position:
 * - `element`: in an array. A struct there is called a *row*.
 * - `member`: in a union. A struct there leaves out its *tags*, the literal fields that name the member.
 * - `rowField`: in a field of a row. Its strings are *shared* with the other rows: a repeated string is stored as a
 *   reference to the earlier one, through a `RowTable`.
 * - `alone`: anywhere else.
 */
export type Position = "alone" | "element" | "member" | "rowField"

/** Each function may throw, which declines the whole value. */
export interface NodeCodec {
  readonly layout: Layout
  /**
   * Whether the node is a literal. `SchemaBinary` does not share literal strings between rows, and does not use its
   * compact form for an array of literal numbers.
   */
  readonly isLiteral: boolean
  /** Whether `copy` and `handOut` take and may return `absent`, as for a field with a default. */
  readonly handlesAbsence: boolean
  /** Validates a value of the caller, and returns its cached form. Reads each property once. */
  readonly copy: (input: unknown) => unknown
  /** Writes a cached form, without its size. Runs no code of the application, so all calls can share one buffer. */
  readonly write: (writer: Writer, cached: any, table?: RowTable) => void
  /**
   * Reads a cached form, and validates the values in it. `end` is the offset after its bytes, if its size was stored.
   */
  readonly read: (reader: Reader, end: number, table?: RowTable) => unknown
  /** Runs the node's own checks on a cached form that was read, and returns that form. */
  readonly validate: (cached: any) => unknown
  /**
   * Makes a reader's own value from a cached form. `undefined` if that form is deeply frozen, so that readers share it.
   */
  readonly handOut: ((cached: any) => unknown) | undefined
}

/** Fills in what most codecs have in common. */
export const makeCodec = (
  layout: Layout,
  given: Pick<NodeCodec, "copy" | "write" | "read"> & Partial<NodeCodec>
): NodeCodec => {
  const { copy, handlesAbsence = false, handOut, isLiteral = false, read, validate = identity, write } = given
  return { layout, isLiteral, handlesAbsence, copy, write, read, validate, handOut }
}

/** Makes the codec of a node below the current one. */
export type CodecOf = (ast: SchemaAST.AST, position: Position) => NodeCodec

/** Reads and validates a value that must end exactly at `end`. */
export const readUpTo = (reader: Reader, end: number, codec: NodeCodec, table?: RowTable): unknown => {
  const cached = codec.read(reader, end, table)
  return reader.at === end ? codec.validate(cached) : decline()
}

/** Reads a size, and the value of that size. */
export const readSized = (reader: Reader, codec: NodeCodec, table?: RowTable): unknown =>
  readUpTo(reader, reader.endOf(reader.varint()), codec, table)

/** Whether the rows of an array share the values of a node. */
export const isSharedByRows = ({ isLiteral, layout }: NodeCodec): boolean => layout === "string" && !isLiteral

export const parseOptions: SchemaAST.ParseOptions = {}

const filtersOf = (checks: ReadonlyArray<SchemaAST.Check<any>>): ReadonlyArray<SchemaAST.Filter<unknown>> =>
  checks.flatMap((check) => (check._tag === "Filter" ? [check] : filtersOf(check.checks)))

/** Returns a test that runs the checks of a node, or `undefined` if the node has none. */
export const checksOf = (ast: SchemaAST.AST): ((value: unknown) => boolean) | undefined => {
  if (ast.checks === undefined) return undefined
  const filters = filtersOf(ast.checks)
  return (value) => {
    for (let i = 0; i < filters.length; i++) if (filters[i]!.run(value, ast, parseOptions) !== undefined) return false
    return true
  }
}

/**
 * Adds the checks of a node to its codec. A check gets what a reader would get, so no check can change a cached form.
 */
export const withChecks = (codec: NodeCodec, ast: SchemaAST.AST): NodeCodec => {
  const passes = checksOf(ast)
  if (passes === undefined) return codec
  const checked = (value: unknown) => (passes(value) ? value : decline())
  const { copy, handOut, validate } = codec
  if (handOut === undefined)
    return { ...codec, copy: (input) => checked(copy(input)), validate: (cached) => checked(validate(cached)) }
  // Encoding may change a value: a transformation may round it, and a decimal loses its trailing zeros. Effect checks
  // the value before that, so the input is checked here, too.
  return {
    ...codec,
    copy: (input) => {
      const cached = copy(input)
      checked(input)
      checked(handOut(cached))
      return cached
    },
    handOut: (cached) => checked(handOut(cached))
  }
}
