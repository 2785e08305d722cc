/**
 * Converts the values of a collection to bytes and back, as their Schema says. A value is validated once, when it is
 * set. If the Schema may not return it as it was written, it is also read back then, and refused if it differs.
 *
 * A decoded value is cached with its bytes, so it is not decoded again. It is shared between readers only if nobody
 * can modify it: primitives, and frozen copies of plain structs and arrays. Each reader gets its own dates, instances
 * and mutable parts. Objects passed in by the caller are never frozen or kept.
 *
 * Numbers, strings, booleans and bigints have short formats of their own. Everything else has the format of
 * `SchemaBinary`, which takes half the space and time of JSON. `fast/FastCodec.ts` writes and reads it for most
 * Schemas.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import { hasMetadata, withoutMetadata } from "../../../core/values/ValueMetadata.ts"
import { defaults, maxValueDepth } from "../../../core/commits/Limits.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../../core/keys/KeyDecode.ts"
import { withEagerJson } from "./eagerJson.ts"
import { FastCodec } from "../fast/FastCodec.ts"
import { quickTestOf } from "../fast/quickTests.ts"
import { type Orderer, ordererOf } from "./fieldOrder.ts"
import { findRoundTripDiff, formatDiff, mayFailOnRead, mayLose, withoutContents } from "./readBack.ts"
import { hasRedacted } from "./redacted.ts"
import { withStrictRecords } from "./strictRecords.ts"
import { depthTestOf, findExcess, tooDeep } from "./valueLimits.ts"
import { withVisibleTags } from "./visibleTags.ts"
import * as Shape from "../../../core/values/Shape.ts"
import { Layouts } from "../../../core/values/ShapeLayout.ts"
import { areSameBytes, type LazyEncoder, Value } from "../../../core/values/Value.ts"
import * as Bytes from "../../../core/values/ValueCodec.ts"
import { deepFreeze, isShareable } from "../../../core/values/Sharing.ts"
import { hasReplacementCharacter, findLoneSurrogate } from "../../../core/values/WellFormed.ts"
import { invalidInput, undecodable } from "../../../backend/errors.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import { valueTooLarge } from "../../../stm/kernel/refusals.ts"
import { typeId } from "../../../core/typeId.ts"
import { hasWaited, isMissingSetting, mustBeSynchronous, runForCaller, type SchemaContext } from "../synchronous.ts"
import { unlessWriteOnly } from "./writeOnly.ts"

/** Encodes or decodes a value. The message of its error says why the value does not match the Schema. */
type Conversion = Effect.Effect<unknown, Error, unknown>

/**
 * Thrown by `encode` and `decode` if a Schema suspends or needs services. Run `effect` outside the operation, then run
 * the operation again with its result.
 */
export class NeedsEffect {
  static readonly is = typeId(this, "NeedsEffect")
  readonly effect: Conversion
  constructor(effect: Conversion) {
    this.effect = effect
  }
}

/** Converts the encoded side of a Schema to bytes and back. `number` is the schema number for the value's header. */
export interface Format {
  readonly schema: Schema.Constraint
  readonly toBytes: (encoded: any, number: number) => Uint8Array
  readonly fromBytes: (bytes: Uint8Array) => unknown
}

/** Returns the paths of the cells into which a collection divides a value of this Schema (`Shape.cells`). */
type CellsOf = (ast: SchemaAST.AST) => ReadonlyArray<string>

type RunSchema = (input: unknown) => Conversion

/** The codec of one Schema. Making one takes about 100 µs, so make one per collection. */
export class Codec<A> implements LazyEncoder {
  /** The description of the Schema that the store keeps. */
  readonly shape: Shape.Shape
  /** Whether the Schema has a transformation, such as a default. */
  readonly isTransformed: boolean
  /** Whether a transformation in the Schema may suspend or need services. Never set if `isSynchronous` is. */
  readonly mayNeedEffect: boolean
  /**
   * Whether the user of this codec can't wait. The codec then runs its Schema in the `context` that it is given, and
   * refuses a Schema that waits. It throws `NeedsEffect` only if it gets no context.
   */
  readonly isSynchronous: boolean
  /** Set if the collection stores a value in several cells, as a `DDoc` does. */
  readonly cellsOf: CellsOf | undefined
  /** Set if the values are not stored in the usual formats. */
  readonly customFormat: ((schema: Schema.Constraint) => Format) | undefined
  private readonly runEncoder: RunSchema | undefined
  private readonly runDecoder: RunSchema | undefined
  private readonly hasRightType: ((input: unknown) => boolean) | undefined
  /**
   * A fast check for a primitive Schema with checks. `true` means that the value is valid. After `false`, the Schema
   * itself must decide, and gives the error message.
   */
  private readonly passesQuickTest: ((input: unknown) => boolean) | undefined
  /** Writes and reads the format of `SchemaBinary` faster, if it supports this Schema. */
  private readonly fast: FastCodec | undefined
  /**
   * `fast`, unless the last conversion has returned an effect that had to be run. The next one probably will, too, and
   * trying the fast codec in vain makes a read with a service 1.6 times as costly.
   */
  private fastToTry: FastCodec | undefined
  private readonly format: Format
  /** Puts the fields of a decoded struct into their declared order. */
  private readonly orderFields: Orderer | undefined
  private readonly isShareable: boolean
  private readonly isPrimitive: boolean
  /** Whether the Schema is a primitive without a transformation, so that a value is its own encoded form. */
  private readonly isStoredAsIs: boolean
  /**
   * Whether values are stored as plain numbers. Encoding a valid number can't fail, so its bytes are made only when a
   * store needs them.
   */
  private readonly isNumber: boolean
  /**
   * Whether values are stored as plain strings. An ASCII string can't fail to encode and has a known size, so its bytes
   * are made only when a store needs them.
   */
  private readonly isText: boolean
  private readonly mayBeTooDeep: boolean
  readonly schema: Schema.Constraint
  private validator: ((input: unknown) => boolean) | undefined = undefined

  constructor(
    schema: Schema.Constraint,
    isSynchronous = false,
    cellsOf?: CellsOf,
    customFormat?: Codec<A>["customFormat"]
  ) {
    const hasUsualFormat = customFormat === undefined
    this.schema = schema
    this.customFormat = customFormat
    this.cellsOf = cellsOf
    this.shape = cellsOf === undefined ? Shape.of(schema) : { ...Shape.of(schema), cells: cellsOf(schema.ast) }
    this.isTransformed = hasTransformation(schema.ast, new Set())
    this.isSynchronous = isSynchronous
    this.mayNeedEffect = !isSynchronous && this.isTransformed
    const eagerSchema = this.isTransformed ? withEagerJson(schema) : schema
    this.format = hasUsualFormat ? formatOf(eagerSchema, this.shape) : customFormat(schema)
    this.hasRightType = hasUsualFormat ? typeTestOf(schema.ast) : undefined
    const encodable = this.format.schema as Schema.Codec<unknown, unknown, never, never>
    this.passesQuickTest = hasUsualFormat ? quickTestOf(schema.ast) : undefined
    this.fast = this.format.fromBytes === binaryBody ? FastCodec.of(eagerSchema.ast, this) : undefined
    this.fastToTry = this.fast
    this.runDecoder = this.hasRightType === undefined ? (Schema.decodeUnknownEffect(encodable) as RunSchema) : undefined
    const encode = this.hasRightType === undefined ? (Schema.encodeUnknownEffect(encodable) as RunSchema) : undefined
    const mayReadBackDifferently = !hasUsualFormat || mayLose(schema.ast)
    const decode = this.runDecoder!
    const readBack: RunSchema =
      mayReadBackDifferently || !this.isTransformed ? decode : (stored) => unlessWriteOnly(decode(stored))
    this.runEncoder =
      encode !== undefined && (mayReadBackDifferently || mayFailOnRead(schema.ast))
        ? withReadBack(schema.ast, encode, readBack)
        : encode
    this.isPrimitive = isPrimitive(SchemaAST.toType(schema.ast))
    this.isStoredAsIs = this.isPrimitive && !this.isTransformed
    this.isNumber = this.isStoredAsIs && this.format.toBytes === Bytes.encodeNumber
    this.isText = this.isStoredAsIs && this.format.toBytes === Bytes.encodeString
    this.orderFields = this.isTransformed ? undefined : ordererOf(schema.ast)
    this.isShareable = this.isPrimitive || isShareable(schema.ast)
    this.mayBeTooDeep = depthTestOf(schema.ast) !== undefined
  }

  /**
   * Throws `StoreError` (`LimitExceeded`) if a new value is too deep. `encode` does not check that, because it also
   * converts stored values, which may be from before the limit.
   *
   * The same walk refuses a value far beyond `valueBytes`, because JSON is encoded in the heap. Only a transformation
   * could make it small enough.
   */
  checkDepth(input: unknown, key: Key, valueBytes = Infinity): void {
    if (!this.mayBeTooDeep) return
    const maxBytes = this.isTransformed ? Infinity : 4 * Math.max(valueBytes, defaults.valueBytes)
    const excess = findExcess(this.schema.ast, input, maxValueDepth, maxBytes)
    if (excess === "depth") throw tooDeep(`The value for ${formatEntry(key)}`, atKey(key))
    if (excess !== undefined) throw valueTooLarge(key, excess.bytes, valueBytes)
  }

  /** Throws `StoreError` (`Undecodable`) if what a migration returned does not match the Schema. */
  checkMigrated(migrated: unknown, key: Key): void {
    if (this.isValid(migrated)) return
    const exit = Schema.decodeUnknownExit(Schema.toType(this.schema))(migrated)
    if (Exit.isFailure(exit))
      throw unmigratable(key, `the migration returned ${this.show(migrated)}, which is invalid: ${reasonOf(exit)}`)
  }

  /**
   * Describes a value in an error. Errors reach logs, and an updated value has stored data, so no record or string is
   * quoted. A number may be a secret that lacks its `Redacted`. So if the Schema has secrets, nothing is shown.
   */
  private show(input: unknown): string {
    if (hasRedacted(this.schema.ast)) return "a value that may contain secrets"
    return typeof input === "string" ? "a string" : withoutContents(input)
  }

  isValid(input: unknown): boolean {
    // The fast codec validates by encoding, and a transformation may encode an invalid value, such as a missing field.
    if (!this.isTransformed && this.fast?.accepts(input) === true) return true
    return (this.validator ??= Schema.is(this.schema))(input)
  }

  /** Validates and encodes. Throws `StoreError` (`InvalidInput`) or `NeedsEffect`. */
  encode(input: unknown, schemaNumber: number, key: Key, context?: SchemaContext): Value {
    if (this.hasRightType !== undefined) {
      if (!this.hasRightType(input))
        throw invalid(key, `expected a ${this.shape.t === "leaf" ? this.shape.kind : "value"}`, this.show(input))
      return this.toValue(input, input, schemaNumber, key)
    }
    if (this.passesQuickTest?.(input) === true) return this.toValue(input, input, schemaNumber, key)
    const value = this.fastToTry?.encode(input, schemaNumber)
    if (value !== undefined) return value
    const exit = this.runSync(this.runEncoder!(input), this.runEncoder!, input, key, context)
    if (hasWaited(exit))
      throw invalidInput(cannotWait(`Nothing was written to ${formatEntry(key)}`), {
        ...atKey(key),
        code: "AsynchronousSchema"
      })
    if (Exit.isFailure(exit)) throw this.refuse(key, reasonOf(exit), input)
    return this.toValue(input, exit.value, schemaNumber, key)
  }

  /** Makes the error (`InvalidInput`) for a value that does not match the Schema. */
  refuse(key: Key, why: string, input: unknown): StoreError {
    const isClass = Shape.isClassShape(this.shape)
    // A plain object with the fields of a class passes the compiler, but not the Schema. Both look the same in the
    // Schema's message, so this adds a hint.
    const isPlain = typeof input === "object" && input !== null && Object.getPrototypeOf(input) === Object.prototype
    return invalid(
      key,
      isClass && isPlain ? `${why}, an instance made by \`new\`, not a plain object` : why,
      this.show(input)
    )
  }

  /**
   * Makes the bytes of a value that the fast codec has encoded. That codec leaves them out at first, because a store in
   * memory never needs them.
   */
  bytesOf(decoded: unknown, schemaNumber: number): Uint8Array {
    return this.fast!.bytesOf(decoded, schemaNumber)
  }

  writeTo(decoded: unknown, schemaNumber: number, target: Uint8Array, at: number): void {
    this.fast!.writeTo(decoded, schemaNumber, target, at)
  }

  /** Finishes `encode` with the result of a `NeedsEffect`. */
  finishEncode(input: unknown, encoded: unknown, schemaNumber: number, key: Key): Value {
    return this.toValue(input, encoded, schemaNumber, key)
  }

  private toValue(input: unknown, encoded: unknown, schemaNumber: number, key: Key): Value {
    if (this.isNumber) return new Value(undefined, this, input as number, schemaNumber)
    if (this.isText && Bytes.isAscii(input as string)) return new Value(undefined, this, input as string, schemaNumber)
    let bytes: Uint8Array
    try {
      bytes = this.format.toBytes(encoded, schemaNumber)
    } catch (error) {
      throw invalid(key, error instanceof Error ? error.message : String(error), this.show(input))
    }
    // UTF-8 silently turns a lone surrogate into the replacement character, so the string would read back differently.
    // Searching the input is slow, so that is done only if the bytes contain this character.
    if (bytes[0] === Bytes.codecBytes.binary && hasReplacementCharacter(bytes)) {
      const at = findLoneSurrogate(input)
      if (at !== undefined)
        throw invalid(key, `the string at ${at} has a lone surrogate, so it is not valid Unicode`, this.show(input))
    }
    // The value is cached with its bytes only if it is known to read back the same. A transformation may return
    // something else than was passed in, so such a value is decoded from its bytes at the first read.
    return this.isStoredAsIs ? new Value(bytes, this, input) : new Value(bytes)
  }

  /**
   * Returns a reader's own copy of a value that is cached but can't be shared, such as one with a date. If this returns
   * `undefined`, the caller must call `decode`.
   */
  copyOf(value: Value): A | undefined {
    return this.fastToTry?.copyOf(value) as A | undefined
  }

  /** Decodes a value, and caches it if that is safe. Throws `StoreError` (`Undecodable`) or `NeedsEffect`. */
  decode(value: Value, key: Key, context?: SchemaContext): A {
    if (value.codec === this) return value.decoded as A
    const decoded = value.codec === this.fast ? this.copyOf(value) : this.fastToTry?.decode(value)
    if (decoded !== undefined) return decoded as A
    const { bytes } = value
    let raw: unknown
    try {
      raw = this.format.fromBytes(hasMetadata(bytes) ? withoutMetadata(bytes) : bytes)
    } catch (error) {
      throw undecodableValue(key, error instanceof Error ? error.message : String(error))
    }
    if (this.hasRightType !== undefined) return this.finishDecode(value, raw)
    const conversion = this.runDecoder!(raw)
    const exit = this.runSync(conversion, this.runDecoder!, raw, key, context)
    if (hasWaited(exit)) throw undecodable(cannotWait(`The value of ${formatEntry(key)} is unchanged`), atKey(key))
    if (Exit.isFailure(exit)) throw undecodableValue(key, reasonOf(exit))
    // This result may depend on the context. Two stores with different Layers may share a backend, and thus the value.
    if (this.isTransformed && exit !== conversion) return exit.value as A
    return this.finishDecode(value, this.orderFields === undefined ? exit.value : this.orderFields(exit.value))
  }

  /**
   * Whether this codec reads a value's bytes without losing anything. Decodes them, encodes the result again, and
   * compares. Returns `false` if that fails or needs an effect. With a transformation, `false` proves nothing
   * (`replay.ts`).
   */
  isLossless(value: Value, schemaNumber: number, key: Key, context: SchemaContext): boolean {
    const bytes = hasMetadata(value.bytes) ? withoutMetadata(value.bytes) : value.bytes
    try {
      const again = this.encode(this.decode(new Value(bytes), key, context), schemaNumber, key, context).bytes
      return areSameBytes(again, bytes)
    } catch (error) {
      if (NeedsEffect.is(error) || (StoreError.is(error) && !isMissingSetting(error))) return false
      throw error
    }
  }

  /**
   * Returns the result of a Schema's encoding or decoding without waiting. A synchronous success is an `Exit` already.
   * Any other effect is run here if the Schema can't suspend. Otherwise this throws `NeedsEffect`, and the caller runs
   * the effect. `effect` is what `convert` has returned for `input`.
   */
  private runSync(
    effect: Conversion,
    convert: RunSchema,
    input: unknown,
    key: Key,
    context: SchemaContext | undefined
  ): Exit.Exit<unknown, Error> {
    if (this.isTransformed) this.fastToTry = Exit.isExit(effect) ? this.fast : undefined
    // The cast only restores the type parameters that `isExit` loses.
    if (Exit.isExit(effect)) return effect as Exit.Exit<unknown, Error>
    // Only a transformation can read a context.
    if (!this.isTransformed) return Effect.runSyncExit(effect as Effect.Effect<unknown, Error>)
    if (this.mayNeedEffect || context === undefined) throw new NeedsEffect(effect)
    return runInStore(effect, convert, input, key, context)
  }

  /** Finishes `decode` with the result of a `NeedsEffect`. */
  finishDecode(value: Value, decoded: unknown): A {
    if (this.isShareable) value.cache(this, this.isPrimitive ? decoded : deepFreeze(decoded), hasMetadata(value.bytes))
    return decoded as A
  }
}

/** A function of its own, so that `runSync` allocates no closure. */
const runInStore = (effect: Conversion, convert: RunSchema, input: unknown, key: Key, context: SchemaContext) =>
  runForCaller(
    () => convert(input),
    context,
    () => `the value of ${formatEntry(key)}`,
    effect
  )

/** The error for a value that would read back differently than it was written. */
class WouldNotReadBack extends Data.TaggedError("WouldNotReadBack")<{ readonly message: string }> {}

/**
 * Wraps `encode` so that it also decodes its result and compares that with the input. If both steps are synchronous,
 * the result is an `Exit`, which `runSync` needs to stay on its fast path.
 */
const withReadBack =
  (ast: SchemaAST.AST, encode: RunSchema, decode: RunSchema): RunSchema =>
  (input) =>
    Effect.flatMapEager(encode(input), (encoded) => {
      const readBack = Effect.mapErrorEager(
        decode(encoded),
        ({ message }) => new WouldNotReadBack({ message: `it would not read back: ${message}` })
      )
      return Effect.flatMapEager(readBack, (read) => {
        const diff = findRoundTripDiff(ast, input, read)
        return diff === undefined
          ? Exit.succeed(encoded)
          : Exit.fail(new WouldNotReadBack({ message: formatDiff(diff) }))
      })
    })

export const formatOf = (schema: Schema.Constraint, shape: Shape.Shape): Format => {
  switch (new Layouts(shape).primitiveKind(shape)) {
    case "Number":
      return { schema, toBytes: Bytes.encodeNumber, fromBytes: Bytes.decodeNumber }
    case "String":
      return { schema, toBytes: Bytes.encodeString, fromBytes: Bytes.decodeString }
    case "Boolean":
      return { schema, toBytes: Bytes.encodeBoolean, fromBytes: Bytes.decodeBoolean }
    case "BigInt":
      return { schema, toBytes: Bytes.encodeBigint, fromBytes: Bytes.decodeBigint }
    default:
      return {
        schema: binaryOf(withStrictRecords(schema, shape)),
        toBytes: (bytes: Uint8Array, number) => Bytes.withHeader(Bytes.codecBytes.binary, number, bytes),
        fromBytes: binaryBody
      }
  }
}

const binaryOf = (schema: Schema.Constraint): Schema.Constraint => {
  try {
    return withVisibleTags(SchemaBinary.toCodec(schema))
  } catch (error) {
    const { message } = error as Error
    throw invalidInput(`Values of this Schema cannot be stored: ${message}${adviceFor(message)}`)
  }
}

const adviceFor = (message: string): string => {
  // `SchemaBinary` has no code for its errors, so this one is recognized by its text.
  if (message.includes("has no toCodec")) return ". Give each of your own classes a codec, as `Schema.Class` does"
  // `SchemaBinary` has no code for its error about unions either.
  if (!message.includes("union members")) return ""
  return (
    ". A union can store only one member of each kind without a tag. " +
    "For arrays, use one array of a union: `Schema.Array(Schema.Union([A, B]))`. " +
    "Otherwise give each struct a tag (`Schema.TaggedStruct`), or wrap each member in such a struct"
  )
}

const binaryBody = (bytes: Uint8Array): Uint8Array => {
  if (bytes[0] !== Bytes.codecBytes.binary) {
    throw new RangeError(`codec byte ${bytes[0]} where ${Bytes.codecBytes.binary} was expected`)
  }
  return bytes.subarray(Bytes.headerBytes)
}

/**
 * Returns a `typeof` test if that is all the validation a Schema needs: for a primitive without checks or
 * transformations.
 */
const typeTestOf = (ast: SchemaAST.AST): ((input: unknown) => boolean) | undefined => {
  if (ast.encoding !== undefined || ast.checks !== undefined) return undefined
  switch (ast._tag) {
    case "Number":
      return (input) => typeof input === "number"
    case "String":
      return (input) => typeof input === "string"
    case "Boolean":
      return (input) => typeof input === "boolean"
    case "BigInt":
      return (input) => typeof input === "bigint"
    default:
      return undefined
  }
}

const isPrimitive = (ast: SchemaAST.AST): boolean => {
  switch (ast._tag) {
    case "Number":
    case "String":
    case "Boolean":
    case "BigInt":
    case "Literal":
    case "Null":
    case "Undefined":
    case "TemplateLiteral":
    case "Enum":
      return true
    case "Union":
      return ast.types.every(isPrimitive)
    default:
      return false
  }
}

const hasTransformation = (ast: SchemaAST.AST, seen: Set<SchemaAST.AST>): boolean => {
  if (seen.has(ast)) return false
  seen.add(ast)
  if (ast.encoding !== undefined) return true
  const isTransformed = (inner: SchemaAST.AST) => hasTransformation(inner, seen)
  switch (ast._tag) {
    case "Objects":
      return (
        ast.propertySignatures.some((p) => isTransformed(p.type)) ||
        ast.indexSignatures.some((i) => isTransformed(i.parameter) || isTransformed(i.type))
      )
    case "Arrays":
      return ast.elements.some(isTransformed) || ast.rest.some(isTransformed)
    case "Union":
      return ast.types.some(isTransformed)
    case "Declaration":
      // A declared type may have a parser of the user's own, which could suspend. So it counts as a transformation.
      // Effect's own types never suspend, unless their type parameters do.
      return (
        !String((ast.annotations?.["representation"] as { readonly id?: string } | undefined)?.id).startsWith(
          "effect/"
        ) || ast.typeParameters.some(isTransformed)
      )
    case "Suspend":
      return isTransformed(ast.thunk())
    default:
      return false
  }
}

const reasonOf = (exit: Exit.Failure<unknown, unknown>): string => {
  const reason = exit.cause.reasons[0]
  const what =
    reason === undefined
      ? "no reason given"
      : reason._tag === "Fail"
        ? reason.error
        : reason._tag === "Die"
          ? reason.defect
          : reason._tag
  return what instanceof Error ? what.message : String(what)
}

const cannotWait = (outcome: string): string =>
  mustBeSynchronous(
    "a map with indexes or totals, of a job's result, error or checkpoint, and of their migrations",
    outcome
  )

const invalid = (key: Key, why: string, shown: string): StoreError =>
  invalidInput(
    `The value for ${formatEntry(key)} does not match its Schema: ${why} (given: ${shown}). Nothing was written`,
    atKey(key)
  )

/** The error for stored bytes that do not decode. */
export const undecodableValue = (key: Key, why: string): StoreError =>
  undecodable(
    `The value of ${formatEntry(key)} does not decode with the collection's Schema: ${why}. It is unchanged. ` +
      "Read it with the Schema that it was written under, or add a migration",
    atKey(key)
  )

/** The error for an old value that its migration does not convert. */
export const unmigratable = (key: Key, why: string): StoreError =>
  undecodable(
    `The value of ${formatEntry(key)} can't be converted: ${why}. It is unchanged. Correct the migration, or overwrite or remove the value (in a map, with removeMany)`,
    atKey(key)
  )
