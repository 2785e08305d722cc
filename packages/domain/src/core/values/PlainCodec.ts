/**
 * A fast encoder for plain values: structs, arrays and tuples of numbers, strings, booleans and literals. Schema's
 * interpreter takes four times as long to validate them.
 *
 * Law: its bytes are those of `SchemaBinary` in its default mode, and its copy equals the decoded value. It may decline
 * any value. The caller then uses `SchemaBinary`, which also reports what is wrong with an invalid value. A test
 * compares both on random Schemas and values.
 *
 * The format:
 * - A frame is its size and one byte of envelope.
 * - A struct is its fields, ordered by id (FNV-1a of the name). Each has a tag (`id * 8 + kind`) and a payload.
 * - A tuple is the payloads of its elements. Each follows its size, unless its kind determines the size.
 * - Numbers are `2 * magnitude + sign`. Sizes, tags and numbers are little-endian base 128.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { bytesOf, sizeOf, writeTo } from "./PlainBytes.ts"
import { isValidLeaf, Kind, type Node, nodeOf } from "./PlainNode.ts"
import { readStruct } from "./PlainRead.ts"
import { type LateEncoder, Value } from "./Value.ts"

export interface Encoder extends Required<LateEncoder> {
  /**
   * Returns a value with a deeply frozen copy of `input`. Its bytes are made later, by `codec`. Returns `undefined` if
   * it declines. Then use `SchemaBinary`.
   */
  readonly encode: (input: unknown, schema: number, codec: LateEncoder) => Value | undefined
  /** Returns the valid, deeply frozen value of stored bytes, or `undefined` if it declines. */
  readonly decode: (bytes: Uint8Array) => unknown
}

/** Returns the fast encoder of a Schema, or `undefined` if it is not supported. */
export const encoderOf = (ast: SchemaAST.AST): Encoder | undefined => {
  const node = nodeOf(ast)
  if (node?.kind !== Kind.struct && node?.kind !== Kind.tuple) return undefined
  return {
    encode: (input, schema, codec) => encode(node, input, schema, codec),
    decode: (bytes) => decode(node, bytes),
    bytesOf: (copy, schema) => bytesOf(node, copy, schema),
    writeTo: (copy, schema, target, at) => writeTo(node, copy, schema, target, at)
  }
}

/**
 * Returns a quick test for a primitive Schema with checks, or `undefined` for other Schemas. After `false`, ask the
 * Schema.
 */
export const quickTestOf = (ast: SchemaAST.AST): ((input: unknown) => boolean) | undefined => {
  const node = nodeOf(ast)
  if (node === undefined || node.checks.length === 0) return undefined
  return (input) => {
    try {
      return isValidLeaf(node, input)
    } catch {
      return false
    }
  }
}

/**
 * Returns a quick encoder for keys whose Schema is a primitive or a tuple of primitives, or `undefined` for other
 * Schemas. It returns the encoded form of a valid key. After `undefined`, ask the Schema.
 */
export const quickKeyOf = (ast: SchemaAST.AST): ((input: unknown) => unknown) | undefined => {
  const node = nodeOf(ast)
  if (node === undefined || node.kind === Kind.struct || node.kind === Kind.array) return undefined
  return (input) => {
    try {
      const copy = node.kind === Kind.tuple ? copyTuple(node.elements, input) : copyIfPlain(node, input)
      return copy === notPlain ? undefined : copy
    } catch {
      return undefined
    }
  }
}

const encode = (node: Node, input: unknown, schema: number, codec: LateEncoder): Value | undefined => {
  let copy: unknown
  try {
    copy = copyIfPlain(node, input)
  } catch {
    return undefined
  }
  if (copy === notPlain) return undefined
  const size = sizeOf(node, copy)
  return size < 0 ? undefined : new Value(undefined, codec, copy as object, schema, size)
}

const decode = (node: Node, bytes: Uint8Array): unknown => {
  if (node.kind !== Kind.struct) return undefined
  try {
    return readStruct(node, bytes)
  } catch {
    return undefined
  }
}

/** Marks a value that this encoder declines. */
const notPlain: unique symbol = Symbol("not plain")

/**
 * Makes a frozen copy of a value that fits. Only this function may run the user's code: accessors, proxies and checks.
 */
const copyIfPlain = (node: Node, input: unknown): unknown => {
  switch (node.kind) {
    case Kind.struct:
      return copyStruct(node, input)
    case Kind.array:
      return copyArray(node.element!, input)
    case Kind.tuple:
      return Object.freeze(copyTuple(node.elements, input))
    case Kind.literal:
      return Object.is(input, node.literal) ? input : notPlain
    default:
      return isValidLeaf(node, input) ? input : notPlain
  }
}

const copyStruct = ({ fields, template }: Node, input: unknown): unknown => {
  if (typeof input !== "object" || input === null) return notPlain
  const proto: unknown = Object.getPrototypeOf(input)
  if (proto !== Object.prototype && proto !== null) return notPlain
  const record = input as Record<string, unknown>
  const out: Record<string, unknown> = { ...template }
  for (let i = 0; i < fields.length; i++) {
    const { isOptional, name, node } = fields[i]!
    const value = record[name]
    if (value === undefined) {
      if (!isOptional || Object.hasOwn(record, name)) return notPlain
    } else {
      const copy = copyIfPlain(node, value)
      if (copy === notPlain) return notPlain
      out[name] = copy
    }
  }
  return Object.freeze(out)
}

const copyArray = (element: Node, input: unknown): unknown => {
  if (!Array.isArray(input)) return notPlain
  // A deeply frozen value needs no copy, and copying it would be slow.
  const out: ReadonlyArray<unknown> = Object.isFrozen(input) ? input : input.slice()
  for (let i = 0; i < out.length; i++) if (!isValidLeaf(element, out[i])) return notPlain
  return Object.freeze(out)
}

const copyTuple = (elements: ReadonlyArray<Node>, input: unknown): unknown => {
  if (!Array.isArray(input) || input.length !== elements.length || Object.getPrototypeOf(input) !== Array.prototype)
    return notPlain
  const out: ReadonlyArray<unknown> = input.slice()
  for (let i = 0; i < elements.length; i++) if (copyIfPlain(elements[i]!, out[i]) === notPlain) return notPlain
  return out
}
