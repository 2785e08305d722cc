/**
 * Converts the keys of collections to keys of the store and back, and lets the compiler check that a Schema can be a
 * key.
 */
import type * as BigDecimal from "effect/BigDecimal"
import * as Context from "effect/Context"
import type * as DateTime from "effect/DateTime"
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { checkLength, encodePart, encodeTuplePrefix, stampBytes } from "../../../core/keys/KeyCodec.ts"
import { atKey, decodePart, format, inCollection } from "../../../core/keys/KeyDecode.ts"
import { type Key, KeyError, type Part, Stamp } from "../../../core/keys/Key.ts"
import * as Shape from "../../../core/values/Shape.ts"
import { corrupt, invalidInput, limitExceeded, undecodable } from "../../../backend/errors.ts"
import type { RefuseServices, WrapParts } from "../../../backend/input/hints.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { quickKeyOf } from "../fast/quickTests.ts"
import { encryptedInKey, type IsEncrypted, wouldStoreInClear } from "./encryptedParts.ts"
import { sortable, unorderedParts } from "./keyOrder.ts"
import { firstPartsOf, isString, membersOf, schemaOf, wholeLengthOf } from "./keyParts.ts"
import { findRoundTripDiff, formatDiff, mayFailOnRead, mayLose } from "../codec/readBack.ts"
import { depthTestOf, tooDeep } from "../codec/valueLimits.ts"
import { requireSynchronous, runForCaller, type SchemaContext } from "../synchronous.ts"

export { type Part, Stamp } from "../../../core/keys/Key.ts"

type IsAny<A> = 0 extends 1 & A ? true : false

/** What a key can be made of. */
export type Sortable = Part | Date | DateTime.Utc | Duration.Duration | BigDecimal.BigDecimal | ReadonlyArray<Sortable>

/**
 * `unknown` if the Schema can be a key. Otherwise a sentence that the compiler shows as the error. A key's Schema must
 * need no services. It must encode to a part (string, number, bigint, boolean, null, bytes, stamp), a `Date`, a
 * `DateTime.Utc`, a `Duration`, a `BigDecimal`, or an array of these.
 */
export type Check<S extends Schema.Constraint> = [S["DecodingServices"] | S["EncodingServices"]] extends [never]
  ? IsAny<S["Encoded"]> extends true
    ? "This Schema cannot be a key: it encodes to any"
    : [S["Encoded"]] extends [Sortable]
      ? unknown
      : "This Schema cannot be a key: it must encode to a string, number, bigint, boolean, null, bytes, UTC time, duration or decimal. For several parts, use Schema.Tuple"
  : RefuseServices<S, "This Schema cannot be a key: it needs services to encode or decode", WrapParts>

/** A Schema for stamps, in keys and in values. */
export const StampSchema: Schema.declare<Stamp> = Schema.declare((input): input is Stamp => Stamp.is(input), {
  identifier: "Stamp",
  toCodecJson: () =>
    Schema.link<Stamp>()(
      Schema.Struct({ version: Schema.Int, index: Schema.Int, tag: Schema.optionalKey(Schema.Int) }),
      SchemaTransformation.transform({
        decode: ({ index, tag, version }) => new Stamp(version, index, tag),
        encode: (stamp) => ({ ...stamp })
      })
    )
})

/** Encoded keys that are cached per collection. The cache is emptied when it is full. */
const maxCachedKeys = 2048

type RunSchema = (input: unknown) => Effect.Effect<unknown, Schema.SchemaError>

const runKeySchema = (
  label: string,
  convert: RunSchema,
  input: unknown,
  context: SchemaContext,
  first = convert(input)
) => {
  const subject = `the keys of ${label}`
  return requireSynchronous(
    subject,
    runForCaller(
      () => convert(input),
      context,
      () => subject,
      first
    )
  )
}

/** Converts between a collection's keys and parts of stored keys. */
export class KeyOf<K> {
  readonly shape: Shape.Shape
  /**
   * Some parts of a key may not sort by their value (`keyOrder.ts`). A range may then rely on the order of keys only if
   * its `prefix` fixes this many first parts. Usually 0.
   */
  readonly unorderedParts: number
  readonly label: string
  private readonly primitiveType: string | undefined
  private readonly encodeQuickly: ((input: unknown) => unknown) | undefined
  private readonly encoder: RunSchema
  private readonly decoder: RunSchema
  /** Whether the Schema has ever run as an effect. Its keys may then differ between stores, and are not cached. */
  hasUsedContext = false
  private cache = new Map<unknown, Key>()
  private readonly ast: SchemaAST.AST
  private readonly declared: SchemaAST.AST
  /** The number of parts of a whole key, if keys are tuples. */
  private readonly wholeLength: number
  private encodeBeginning: ReturnType<typeof prefixEncoderOf> | undefined = undefined
  /** Whether a valid key may be stored in a form that `decode` refuses. */
  private readonly mayFailOnRead: boolean
  private readonly exceedsDepth: ((key: unknown) => boolean) | undefined
  /** Unset if the Schema transforms nothing. */
  readonly isEncrypted: IsEncrypted | undefined

  /** `isDecoded` is false if stored keys are only compared, as those of an index are. */
  constructor(declared: Schema.Constraint, label: string, isDecoded = true) {
    const schema = sortable(declared)
    this.declared = declared.ast
    this.wholeLength = wholeLengthOf(declared.ast)
    this.unorderedParts = unorderedParts(declared.ast)
    this.shape = Shape.ofKey(schema)
    this.primitiveType = primitiveTypeOf(schema.ast)
    this.encodeQuickly = quickKeyOf(schema.ast)
    this.encoder = Schema.encodeUnknownEffect(schema)
    this.decoder = Schema.decodeUnknownEffect(schema)
    this.mayFailOnRead = isDecoded && mayFailOnRead(declared.ast)
    this.isEncrypted = encryptedInKey(declared)
    this.exceedsDepth = depthTestOf(declared.ast)
    this.label = label
    this.ast = schema.ast
  }

  /**
   * Encodes a key and appends it to `prefix`, which must be the same in all calls, because results are cached. Throws
   * `StoreError` (`InvalidInput`, `LimitExceeded`). About 20 ns for a cached key.
   */
  encode(prefix: Key, key: K, context: SchemaContext): Key {
    if (typeof key !== "string" && typeof key !== "number") return this.encodeUncached(prefix, key, context)
    const memo = this.cache.get(key)
    if (memo !== undefined) return memo
    // The cache is a `Map`, which treats -0 and 0 as one key. If the Schema encoded them differently, the result would
    // depend on which came first. So -0 is always encoded as 0. The cast is right, because a type with -0 also has 0.
    const encoded = this.encodeUncached(prefix, key === 0 ? (0 as K) : key, context)
    if (this.hasUsedContext) return encoded
    // A new `Map` instead of `clear`. After `clear`, V8 links the map's old table to the next table, so all old tables
    // would stay in memory until a full collection.
    if (this.cache.size >= maxCachedKeys) this.cache = new Map()
    this.cache.set(key, encoded)
    return encoded
  }

  /** Call it before a key is stored. Throws `StoreError` (`InvalidInput`) if its Schema encrypts a part of it. */
  refuseEncrypted(key: K, context: SchemaContext): void {
    if (this.isEncrypted?.(key, context) === true) throw wouldStoreInClear(this.label)
  }

  /** Like `encode`, for one of Weft's own Schemas, which read no context. */
  encodeOwn(prefix: Key, key: K): Key {
    return this.encode(prefix, key, Context.empty())
  }

  private encodeUncached(prefix: Key, key: K, context: SchemaContext): Key {
    return this.appendPart(prefix, this.toPart(key, context, prefix))
  }

  /** Throws `StoreError` (`InvalidInput`) if the Schema waits, or lacks a setting. */
  private run(convert: RunSchema, input: unknown, context: SchemaContext): Exit.Exit<unknown, Schema.SchemaError> {
    const effect = convert(input)
    // The cast only restores the type parameters that `isExit` loses.
    if (Exit.isExit(effect)) return effect as Exit.Exit<unknown, Schema.SchemaError>
    this.hasUsedContext = true
    return runKeySchema(this.label, convert, input, context, effect)
  }

  /**
   * Returns keys as `decodePart` would return them from the store. That is much cheaper than `encode`, but an invalid
   * key may pass. Throws `StoreError` (`InvalidInput`).
   */
  partsOf(keys: ReadonlyArray<K>, context: SchemaContext): ReadonlyArray<unknown> {
    // The quick encoder exists only for Schemas without a transformation, whose keys are their own parts.
    return this.encodeQuickly === undefined ? keys.map((key) => this.toPart(key, context)) : keys
  }

  /** `prefix` lets an error name the collection. */
  private toPart(key: K, context: SchemaContext, prefix: Key = "", isBound = false): Part {
    if (typeof key === this.primitiveType) return key as Part
    const plain = this.encodeQuickly?.(key)
    // The cast is right: the quick encoder returns only a primitive or a tuple of primitives.
    if (plain !== undefined) return plain as Part
    if (this.exceedsDepth?.(key) === true) throw tooDeep(`A key of ${this.label}`, inCollection(prefix))
    const exit = this.primitiveType === undefined ? this.run(this.encoder, key, context) : undefined
    if (exit === undefined)
      throw this.invalid(`expected a ${this.primitiveType}, got ${key === null ? "null" : typeof key}`, prefix)
    if (Exit.isFailure(exit)) {
      const isShort = Array.isArray(key) && key.length < this.wholeLength
      const advice = isShort ? ". To select keys by their first parts, use `prefix` in a range" : ""
      throw this.invalid(messageOf(exit) + advice, prefix)
    }
    if (mayLose(this.ast) || (this.mayFailOnRead && !isBound)) this.checkReadBack(key, exit.value, prefix, context)
    return exit.value as Part
  }

  /**
   * Throws `StoreError` (`InvalidInput`) if a key would not decode, or would decode to another key. Both keys would
   * otherwise share one entry.
   */
  private checkReadBack(key: K, encoded: unknown, prefix: Key, context: SchemaContext): void {
    const read = this.run(this.decoder, encoded, context)
    if (Exit.isFailure(read)) throw this.invalid(`it would not read back: ${messageOf(read)}`, prefix)
    const diff = findRoundTripDiff(this.ast, key, read.value)
    if (diff !== undefined) throw this.invalid(formatDiff(diff), prefix)
  }

  /** Appends the beginning of a string, or the first parts of a tuple. Throws like `encode`. */
  encodePrefix(prefix: Key, given: unknown, context: SchemaContext): Key {
    const beginning = (this.encodeBeginning ??= prefixEncoderOf(this.declared, this.label))(given, context)
    try {
      // A string is encoded without its end byte, so that longer strings match. That selects no wrong keys, because no
      // encoded character is the beginning of another.
      const encoded = typeof beginning === "string" ? encodePart(beginning).slice(0, -1) : encodeTuplePrefix(beginning)
      return checkLength(prefix + encoded)
    } catch (error) {
      throw fromKeyError(error, this.label)
    }
  }

  /**
   * Encodes a bound of a range, which is a whole key or the first parts of a tuple, and appends it to `prefix`. All
   * keys that match the bound begin with the result. Throws like `encode`.
   */
  encodeBound(prefix: Key, bound: unknown, context: SchemaContext): Key {
    const isShort = Array.isArray(bound) && bound.length > 0 && bound.length < this.wholeLength
    if (isShort && !Schema.is(schemaOf(this.declared))(bound)) return this.encodePrefix(prefix, bound, context)
    // A bound is never read back. Both calls throw if the cast is wrong.
    if (this.mayFailOnRead) return this.appendPart(prefix, this.toPart(bound as K, context, prefix, true))
    return this.encode(prefix, bound as K, context)
  }

  /** Appends a key that is already in its encoded form. */
  private appendPart(prefix: Key, part: Part): Key {
    try {
      return checkLength(prefix + encodePart(part))
    } catch (error) {
      throw fromKeyError(error, this.label)
    }
  }

  private invalid(why: string, prefix: Key): StoreError {
    return invalidInput(
      `A key of ${this.label} does not match its Schema: ${why}. Nothing was read or written`,
      inCollection(prefix)
    )
  }

  /** Decodes the key that begins at `offset` of a stored key. Throws `StoreError` (`Corrupt`, `Undecodable`). */
  decode(key: Key, offset: number, context: SchemaContext): K {
    let part: Part
    try {
      part = decodePart(key, offset).part
    } catch (error) {
      throw fromKeyError(error, this.label, key)
    }
    if (typeof part === this.primitiveType || this.encodeQuickly?.(part) !== undefined) return part as K
    const exit = this.primitiveType === undefined ? this.run(this.decoder, part, context) : undefined
    if (exit !== undefined && Exit.isSuccess(exit)) return exit.value as K
    const why =
      exit === undefined ? `a ${this.primitiveType} was expected` : messageOf(exit as Exit.Failure<unknown, unknown>)
    throw undecodable(
      `A stored key of ${this.label} does not decode: ${why}. The entry ${format(key)} is unchanged. Perhaps a newer version of the application wrote it`,
      atKey(key)
    )
  }
}

/**
 * Encodes a stamp that comes from a caller, who may have read it from JSON. Throws `StoreError` (`InvalidInput`).
 * `label` names the collection.
 */
export const encodeStamp = ({ index, version }: Stamp, label: string): Key => {
  try {
    return stampBytes(version, index)
  } catch (error) {
    throw fromKeyError(error, label)
  }
}

/**
 * Makes a function that encodes the beginning of a key. It throws `StoreError` (`InvalidInput`) if no key can begin
 * like this, or if the Schema transforms whole keys, so that stored keys may begin differently.
 */
const prefixEncoderOf = (ast: SchemaAST.AST, label: string) => {
  const strings = membersOf(ast).filter(isString)
  const transformsStrings = membersOf(sortable({ ast }).ast).some(
    (member) => member.encoding !== undefined && membersOf(SchemaAST.toEncoded(member)).some(isString)
  )
  const firstParts = firstPartsOf(ast)
  const encode = firstParts && Schema.encodeUnknownEffect(sortable(firstParts))
  const refuse = (why: string) =>
    invalidInput(`This prefix or bound can't select keys of ${label}: ${why}. Nothing was read or written`)
  return (given: unknown, context: SchemaContext): string | ReadonlyArray<Part> => {
    if (typeof given === "string" && strings.length > 0) {
      if (transformsStrings) throw refuse("their Schema transforms them, so they are stored as other strings")
      return given
    }
    if (Array.isArray(given) && encode !== undefined) {
      const exit = runKeySchema(label, encode, given, context)
      if (Exit.isFailure(exit)) throw refuse(`it does not match the first parts of their Schema: ${messageOf(exit)}`)
      // The cast is right: the type `Check` has ensured that each element encodes to a part.
      return exit.value as ReadonlyArray<Part>
    }
    if (strings.length > 0) throw refuse('they are strings, so pass a string, as in `prefix: "user:"`')
    if (encode !== undefined) throw refuse('they are tuples, so pass their first parts, as in `prefix: ["user"]`')
    throw refuse("they are neither strings nor tuples, or their Schema transforms them. Use `from` and `until`")
  }
}

const primitiveTypeOf = (ast: SchemaAST.AST): string | undefined => {
  if (ast.encoding !== undefined || ast.checks !== undefined) return undefined
  return { String: "string", Number: "number", Boolean: "boolean", BigInt: "bigint" }[ast._tag as string]
}

const messageOf = (exit: Exit.Failure<unknown, unknown>): string => {
  const reason = exit.cause.reasons[0]
  if (reason?._tag === "Fail") return reason.error instanceof Error ? reason.error.message : String(reason.error)
  return reason?._tag === "Die" ? String(reason.defect) : "its Schema was interrupted"
}

/** Converts a `KeyError` to a `StoreError`. Throws any other error. */
export const fromKeyError = (error: unknown, label: string, key?: Key): StoreError => {
  if (!KeyError.is(error)) throw error
  if (error.limit !== undefined) {
    const { actual, max, name } = error.limit
    return limitExceeded(`${label}: ${error.message}. Nothing was written`, { limit: name, max, actual })
  }
  if (error.reason === "BadBytes") {
    return corrupt(`${label}: ${error.message}`, key === undefined ? {} : { key: format(key) })
  }
  return invalidInput(`${label}: ${error.message}. Nothing was read or written`)
}
