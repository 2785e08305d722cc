/**
 * A fast codec for the Schemas that people write: primitives, dates, options, structs, classes, arrays, tuples and
 * tagged unions. It turns each node of a Schema into a few closures (`NodeCodec.ts`), and generates no code.
 *
 * Law: its bytes are those of `SchemaBinary` (`docs/internals/VALUES.md`), and a reader gets what `SchemaBinary` would
 * decode. It may decline any Schema, value or bytes. The caller then uses `SchemaBinary`, which also says what is
 * wrong. `test/core/fastCodec.test.ts` compares both on generated Schemas, values and corrupt bytes.
 *
 * A value has a *cached form*, which stays beside its bytes or replaces them: a validated copy of its encoded side. The
 * readonly structs and arrays in that form are frozen, and all readers share them. A reader gets its own copy of the
 * rest: each date, instance and mutable part, and the structs and arrays around these.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { type LateEncoder, maxLateBytes, Value } from "../../../core/values/Value.ts"
import { codecBytes, headerBytes } from "../../../core/values/ValueCodec.ts"
import { codecByteOf, contentEnd, hasMetadata } from "../../../core/values/ValueMetadata.ts"
import { mayLose } from "../readBack.ts"
import { arrayCodec } from "./arrays.ts"
import { declaredCodec, transformedCodec } from "./declarations.ts"
import { decline } from "./decline.ts"
import { type NodeCodec, type CodecOf, readUpTo, withChecks } from "./NodeCodec.ts"
import { primitiveCodec } from "./primitives.ts"
import { Reader } from "./Reader.ts"
import { structCodec } from "./structs.ts"
import { unionCodec } from "./unions.ts"
import { Writer } from "./Writer.ts"

/** `SchemaBinary` begins each value with its size and this byte. */
const envelopeByte = 0x20

/** For up to so many bytes, a loop copies faster than making a view. */
const maxLoopBytes = 96

/**
 * A small value is kept without its bytes, which are written again when a store needs them. That is cheaper only if the
 * value has at most this many strings, structs and other values that are stored with a size.
 */
const maxLateSizeCount = 12

let sharedWriter: Writer | undefined

export class FastCodec implements LateEncoder {
  /** Returns `undefined` if any part of the Schema is not supported. `owner` is the `Codec` of the Schema. */
  static of(ast: SchemaAST.AST, owner: LateEncoder): FastCodec | undefined {
    try {
      return mayLose(ast) ? undefined : new FastCodec(codecOf(ast, "alone"), owner)
    } catch {
      return undefined
    }
  }

  private readonly root: NodeCodec
  /**
   * What this codec puts into `Value.codec` when it caches a value. A reader that finds the owning `Codec` there takes
   * the cached form without a copy. So this is the owner only if readers can share that form, and else this object.
   */
  private readonly cachedBy: LateEncoder

  private constructor(root: NodeCodec, owner: LateEncoder) {
    this.root = root
    this.cachedBy = root.handOut === undefined ? owner : this
  }

  /**
   * Validates and copies a value. For a small value, the bytes are made only when a store needs them. Returns
   * `undefined` if it declines.
   */
  encode(input: unknown, schemaNumber: number): Value | undefined {
    try {
      const cached = this.root.copy(input)
      const { at: size, bytes, sizeCount } = this.write(cached, schemaNumber)
      return typeof cached === "object" && cached !== null && size <= maxLateBytes && sizeCount <= maxLateSizeCount
        ? new Value(undefined, this.cachedBy, cached, schemaNumber, size)
        : new Value(bytes.slice(0, size), this.cachedBy, cached)
    } catch {
      return undefined
    }
  }

  /** Whether a value is known to be valid. After `false`, ask the Schema. */
  accepts(input: unknown): boolean {
    try {
      this.root.copy(input)
      return true
    } catch {
      return false
    }
  }

  /**
   * Decodes and validates the bytes of a value, and caches the result in the value. Returns `undefined` if it declines.
   */
  decode(value: Value): unknown {
    const { bytes } = value
    try {
      const reader = new Reader(bytes, headerBytes)
      const end = reader.endOf(reader.varint())
      if (codecByteOf(bytes) !== codecBytes.binary || end !== contentEnd(bytes) || reader.byte() !== envelopeByte)
        return undefined
      const cached = readUpTo(reader, end, this.root)
      const decoded = this.root.handOut === undefined ? cached : this.root.handOut(cached)
      value.cache(this.cachedBy, cached, hasMetadata(bytes))
      return decoded
    } catch {
      return undefined
    }
  }

  /** Returns a reader's own copy of a value whose cached form can't be shared, or else `undefined`. */
  copyOf(value: Value): unknown {
    if (value.codec !== this) return undefined
    try {
      return this.root.handOut!(value.decoded)
    } catch {
      return undefined
    }
  }

  bytesOf(cached: unknown, schemaNumber: number): Uint8Array {
    const { at: size, bytes } = this.write(cached, schemaNumber)
    return bytes.slice(0, size)
  }

  writeTo(cached: unknown, schemaNumber: number, target: Uint8Array, at: number): void {
    const { at: size, bytes } = this.write(cached, schemaNumber)
    if (size > maxLoopBytes) target.set(bytes.subarray(0, size), at)
    else for (let i = 0; i < size; i++) target[at + i] = bytes[i]!
  }

  /** Returns a writer that has the bytes of a value, until the next call. */
  private write(cached: unknown, schemaNumber: number, writer = (sharedWriter ??= new Writer(64 * 1024))): Writer {
    writer.at = writer.sizeCount = 0
    writer.byte(codecBytes.binary)
    writer.byte(schemaNumber >> 8)
    writer.byte(schemaNumber)
    const sizeAt = writer.beginSized()
    writer.byte(envelopeByte)
    this.root.write(writer, cached)
    writer.endSized(sizeAt)
    // If the buffer was too small, `at` says how large it must be, and the value is written again.
    return writer.at <= writer.bytes.length ? writer : this.write(cached, schemaNumber, new Writer(writer.at))
  }
}

const codecOf: CodecOf = (ast, position) => {
  if ("encodingChecks" in ast && ast.encodingChecks !== undefined) return decline()
  if (ast.encoding === undefined) return withChecks(uncheckedCodecOf(ast, position), ast)
  return ast._tag === "Declaration" ? transformedCodec(ast, position, codecOf) : decline()
}

const uncheckedCodecOf: CodecOf = (ast, position) => {
  switch (ast._tag) {
    case "Objects":
      return structCodec(ast, position, codecOf)
    case "Arrays":
      return arrayCodec(ast, position, codecOf)
    case "Union":
    case "Enum":
      return unionCodec(ast, position, codecOf)
    case "Declaration":
      return declaredCodec(ast, codecOf)
    default:
      return primitiveCodec(ast)
  }
}
