/**
 * A faster implementation of Effect's `SchemaBinary` for common Schemas: primitives, dates, options, structs, classes,
 * arrays, tuples and tagged unions. It turns each node of a Schema into a few closures (`NodeCodec.ts`), and generates
 * no code.
 *
 * An unusual field does not slow the others. Effect's parser runs only that field's transformation
 * (`transformations.ts`), and `SchemaBinary` writes only a field of an unknown format (`delegatedFields.ts`). A value
 * whose transformation returns an effect that must be run is declined as a whole.
 *
 * Invariant: its bytes are those of `SchemaBinary` (`docs/internals/VALUES.md`), and a reader gets what `SchemaBinary`
 * would decode. It may decline (give up on) any Schema, value or bytes. The caller then uses `SchemaBinary`, which also
 * says what is wrong. `test/core/fastCodec.test.ts` compares both on generated Schemas, values and corrupt bytes.
 *
 * A value has a *cached form*, which is kept in addition to its bytes or instead of them: a validated copy of its
 * encoded side. The readonly structs and arrays in that form are frozen, and all readers share them. A reader gets its
 * own copy of the rest: each date, instance and mutable part, and the structs and arrays around these. If a transformed
 * value has no such part, the first reader's value is frozen, and replaces the cached form.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { deepFreeze, isShareable } from "../../../core/values/Sharing.ts"
import { type LazyEncoder, maxLazyBytes, Value } from "../../../core/values/Value.ts"
import { codecBytes, headerBytes } from "../../../core/values/ValueCodec.ts"
import { codecByteOf, contentEnd, hasMetadata } from "../../../core/values/ValueMetadata.ts"
import { rewriteAll } from "../astCopies.ts"
import { findRoundTripDiff, hasOverlap, mayFailOnRead, mayLose } from "../codec/readBack.ts"
import { arrayCodec } from "./arrays.ts"
import { declaredCodec, transformedCodec } from "./declarations.ts"
import { decline } from "./decline.ts"
import { envelopeByte, type NodeCodec, type CodecOf, readUpTo, withChecks } from "./NodeCodec.ts"
import { primitiveCodec } from "./primitives.ts"
import { Reader } from "./Reader.ts"
import { structCodec } from "./structs.ts"
import { isTransformed, parsedCodec } from "./transformations.ts"
import { unionCodec } from "./unions.ts"
import { maxLoopBytes, Writer } from "./Writer.ts"

/**
 * A small value is serialized lazily ("late"), when a store needs its bytes. That is cheaper only if the value has at
 * most this many length-prefixed parts, such as strings and structs.
 */
const maxLazySizeCount = 12

let sharedWriter: Writer | undefined

export class FastCodec implements LazyEncoder {
  /** Returns `undefined` if the Schema is not supported. `owner` is the `Codec` of the Schema. */
  static of(ast: SchemaAST.AST, owner: LazyEncoder): FastCodec | undefined {
    try {
      if (mayLose(ast)) rewriteAll(ast, (node) => (dependsOnRoot(node) ? decline() : node))
      return new FastCodec(ast, owner)
    } catch {
      return undefined
    }
  }

  private readonly root: NodeCodec
  private readonly owner: LazyEncoder
  /** The Schema, if some of its values would not read back (`readBack.ts`). */
  private readonly lossy: SchemaAST.AST | undefined
  private readonly mayFailOnRead: boolean
  /**
   * Whether readers can't share the cached form, but can share the value decoded from it, as for a struct with a
   * default.
   */
  private readonly sharesFirstRead: boolean
  /**
   * What this codec puts into `Value.codec` when it caches a value. A reader that finds the owning `Codec` there takes
   * the cached form without a copy. So this is the owner only if readers can share that form, and else this object.
   */
  private readonly cachedBy: LazyEncoder

  private constructor(ast: SchemaAST.AST, owner: LazyEncoder) {
    this.root = codecOf(ast, "alone")
    this.owner = owner
    this.lossy = mayLose(ast) ? ast : undefined
    this.mayFailOnRead = mayFailOnRead(ast)
    this.sharesFirstRead = this.root.handOut !== undefined && isShareable(ast)
    this.cachedBy = this.root.handOut === undefined ? owner : this
  }

  /**
   * Validates and copies a value. For a small value, the bytes are made only when a store needs them. Returns
   * `undefined` if it declines.
   */
  encode(input: unknown, schemaNumber: number): Value | undefined {
    try {
      const cached = this.root.copy(input)
      if (this.lossy !== undefined || this.mayFailOnRead) {
        // This throws if a reader's value fails a check.
        const read = this.handOut(cached)
        if (this.lossy !== undefined && findRoundTripDiff(this.lossy, input, read)) return undefined
      }
      const { at: size, bytes, sizeCount } = this.write(cached, schemaNumber)
      const isSmall = size <= maxLazyBytes && sizeCount <= maxLazySizeCount
      // If the first read replaces the cached form, it would have to write the bytes again.
      return typeof cached === "object" && cached !== null && isSmall && !this.sharesFirstRead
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
      const decoded = this.handOut(cached)
      if (this.sharesFirstRead) return this.share(value, decoded)
      value.cache(this.cachedBy, cached, hasMetadata(bytes))
      return decoded
    } catch {
      return undefined
    }
  }

  /** Makes a reader's value from a cached form that can't be shared. Otherwise returns `undefined`. */
  copyOf(value: Value): unknown {
    if (value.codec !== this) return undefined
    try {
      const decoded = this.handOut(value.decoded)
      return this.sharesFirstRead ? this.share(value, decoded) : decoded
    } catch {
      return undefined
    }
  }

  private handOut(cached: unknown): unknown {
    return this.root.handOut === undefined ? cached : this.root.handOut(cached)
  }

  private share(value: Value, decoded: unknown): unknown {
    value.cache(this.owner, deepFreeze(decoded), hasMetadata(value.bytes))
    return decoded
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

/**
 * Whether `SchemaBinary` may treat a node differently in a delegated field than in the whole value. `SchemaBinary`
 * counts the depth of a recursive value from the root. And its choice among overlapping union members depends on
 * whether any other node has a check or a transformation.
 */
const dependsOnRoot = (ast: SchemaAST.AST): boolean => {
  if (ast._tag !== "Union") return ast._tag === "Suspend"
  return ast.types.filter(({ _tag }) => _tag !== "Null" && _tag !== "Undefined").length > 1 && hasOverlap(ast)
}

const codecOf: CodecOf = (ast, position) => {
  try {
    return directCodecOf(ast, position)
  } catch {
    // A union can't tell which values a transformed member accepts. So Effect's parser gets the whole union.
    return isTransformed(ast) && position !== "member" ? parsedCodec(ast, position, codecOf) : decline()
  }
}

const directCodecOf: CodecOf = (ast, position) => {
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
