/** Finds the defaults of a Schema: the values that it decodes for fields that a stored value lacks. */
import * as Formatter from "effect/Formatter"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { contentText } from "../../../backend/content.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import * as Shape from "../../../core/values/Shape.ts"
import { missingFields } from "../../../core/values/ShapeDifference.ts"
import { kindOf } from "../../../core/values/ShapeLayout.ts"
import type { Codec } from "../codec/Codec.ts"
import { pathsIn } from "../newer/fieldPaths.ts"
import { runForCaller, type SchemaContext } from "../synchronous.ts"
import { partsOfDefault } from "./defaultParts.ts"
import { waitPast, wallMillis } from "./laterMillisecond.ts"

/** Wraps one field in a struct. Decoding `{}` with it gives the field's default. */
export type FieldWrapper = Schema.Codec<{ readonly field: unknown }, object>

const structWith = (field: SchemaAST.AST): FieldWrapper =>
  Schema.Struct({ field: Schema.make<Schema.Codec<unknown>>(field) })

/** Returns `undefined` unless the field is required, and its encoded form is optional. */
export const wrapperOf = (field: SchemaAST.AST): FieldWrapper | undefined =>
  !SchemaAST.isOptional(field) && SchemaAST.isOptional(SchemaAST.toEncoded(field)) ? structWith(field) : undefined

const subject = () => "a field with a default"

const writtenBy = (inStruct: FieldWrapper, field: unknown, context: SchemaContext): object | undefined => {
  const written = runForCaller(() => Schema.encodeUnknownEffect(inStruct)({ field }), context, subject)
  return written._tag === "Success" ? written.value : undefined
}

/** Whether the Schema of a field stores this value by leaving it out. `undefined` if it can't encode the value. */
export const isLeftOut = (inStruct: FieldWrapper, field: unknown, context: SchemaContext): boolean | undefined => {
  const written = writtenBy(inStruct, field, context)
  return written && !("field" in written)
}

/** Returns `None` if the field has no default, or if its default fails or is asynchronous. Throws as `runForCaller` does. */
export const defaultOf = (inStruct: FieldWrapper | undefined, context: SchemaContext): Option.Option<unknown> => {
  const read = inStruct && runForCaller(() => Schema.decodeUnknownEffect(inStruct)({}), context, subject)
  return read?._tag === "Success" ? Option.some(read.value.field) : Option.none()
}

/** Returns the shape of a Schema, and its fields that may have a default, at any depth. `plain` ones are just optional. */
const fieldsWithDefaults = memoize((root: SchemaAST.AST) => {
  const { properties, shape } = Shape.withLinks({ ast: root })
  const fields = [...properties]
    .filter(([field]) => field.optional && field.shape.t === "coded")
    .map(([field, property]) => ({ field, property, inStruct: structWith(property.type) }))
  const plain = [...properties].flatMap(([field, { type }]) =>
    SchemaAST.isOptional(type) && !field.mayBeOmitted ? [field] : []
  )
  return { shape, fields, plain, missingIn: memoize((stored: Shape.Shape) => missingFields(stored, shape)) }
})

export const hasDefault = (ast: SchemaAST.AST): boolean => fieldsWithDefaults(ast).fields.length > 0

/** Whether the values of a stored shape may lack a field for which a Schema may have a default. */
export const lacksDefaults = (ast: SchemaAST.AST, stored: Shape.Shape): boolean => {
  const { fields, missingIn } = fieldsWithDefaults(ast)
  return fields.some(({ field }) => missingIn(stored).has(field))
}

/** Returns the optional fields without a default that a stored shape lacks. */
export const absentFields = (
  ast: SchemaAST.AST,
  stored: Shape.Shape
): ReadonlyArray<{ readonly path: string; readonly looksLikeDefault: boolean }> => {
  const { missingIn, plain, shape } = fieldsWithDefaults(ast)
  return pathsIn(shape, "value").flatMap(([field, path]) =>
    plain.includes(field) && missingIn(stored).has(field)
      ? [{ path, looksLikeDefault: looksLikeDefault(field.shape) }]
      : []
  )
}

interface Default {
  /** The name of its field. Several structs of a Schema may have a field of that name. */
  readonly name: string
  /** Such as `value.address.country`. */
  readonly path: string
  readonly type: SchemaAST.AST
  readonly value: unknown
  /** The value as its Schema writes it, if it does. */
  readonly encoded: unknown
  readonly computeAgain: () => unknown
  /** Whether the Schema itself may write a value without the field, as with `encodingStrategy: "omit"`. */
  readonly mayBeOmitted: boolean
  /** Whether a stored Schema lacks the field, or may omit it. */
  readonly isMissingIn: (stored: Shape.Shape) => boolean
}

/** Computes the defaults of a Schema, at any depth. */
const defaultsIn = (ast: SchemaAST.AST, context: SchemaContext): ReadonlyArray<Default> => {
  const { fields, missingIn, shape } = fieldsWithDefaults(ast)
  const paths = new Map(pathsIn(shape, "value").map(([field, path]) => [field, path]))
  return fields.flatMap(({ field, inStruct, property }) => {
    const compute = () => Option.getOrUndefined(defaultOf(inStruct, context))
    const value = compute()
    if (value === undefined) return []
    const written = writtenBy(inStruct, value, context)
    const isWritten = written !== undefined && "field" in written
    return {
      name: String(property.name),
      path: paths.get(field) ?? String(property.name),
      type: property.type,
      value,
      encoded: isWritten ? written.field : undefined,
      computeAgain: compute,
      mayBeOmitted: !isWritten || SchemaAST.isOptional(property.type),
      isMissingIn: (stored) => missingIn(stored).has(field)
    }
  })
}

/**
 * Returns a default value as text. `Formatter` redacts secrets, and so would hide that a secret has changed. So it is
 * only the fallback for opaque objects. The store gets only a hash of the text.
 */
export const textOf = (value: unknown): string => contentText(value, "asStored") ?? Formatter.format(value)

/** Whether a transformation has a step between two equal shapes, as `withDecodingDefault` and its like make. */
const looksLikeDefault = (shape: Shape.Shape): boolean => {
  if (shape.t !== "coded") return false
  const { encoded, storedAs, type } = shape
  const input = encoded.t === "coded" ? encoded.type : encoded
  const isOptionalOfType = input.t === "union" && input.of.length === 2 && kindOf(input.of[1]!) === "Undefined"
  const inputs = isOptionalOfType ? [input, input.of[0]!] : [input]
  return (storedAs === undefined && inputs.some((each) => Shape.equal(each, type))) || looksLikeDefault(encoded)
}

/** The hash that is recorded for a field which has no default, although its shape looks so. */
export const noDefault = 2

/**
 * For a tool without the application's code: returns the fields of a stored shape that have a default other than
 * `null` or `None`, at any depth. `recorded` are the defaults of `recordedDefaults.ts`. An import brings none along, so
 * the shape decides about the other fields.
 */
export const fieldsWithStoredDefault = (
  shape: Shape.Shape,
  recorded: ReadonlyArray<{ readonly path: string; readonly hash: number }>
): ReadonlyArray<Shape.Field> => {
  const empty = [noDefault, ...[null, Option.none()].map((value) => murmur3(textOf(value)))]
  return pathsIn(shape, "value").flatMap(([field, path]) => {
    if (!field.optional || field.shape.t !== "coded") return []
    const own = recorded.filter((each) => each.path === path)
    const has = own.length > 0 ? own.some(({ hash }) => !empty.includes(hash)) : looksLikeDefault(field.shape)
    return has ? field : []
  })
}

export interface ComputedDefault extends Default {
  readonly text: string
  /** The path and the text of each of its parts (`defaultParts.ts`). */
  readonly parts: ReadonlyArray<readonly [path: string, text: string]>
  /** False for a random token or the current time. Their values differ in each process, although no code has changed. */
  readonly isConstant: boolean
}

const computeDefaults = ({ schema }: Codec<any>, context: SchemaContext): ReadonlyArray<ComputedDefault> => {
  const defaults = defaultsIn(schema.ast, context)
  // Let the clock advance, so that a default that is the current time differs when it is computed again.
  if (defaults.length > 0) waitPast(wallMillis())
  return defaults.map((each) => {
    const text = textOf(each.value)
    const parts = [...partsOfDefault(each.type, each.value, each.path)].map(
      ([path, values]) => [path, values.map(textOf).join()] as const
    )
    return { ...each, text, parts, isConstant: text === textOf(each.computeAgain()) }
  })
}

const defaultsByStore = memoize((context: SchemaContext) =>
  memoize((codec: Codec<any>) => computeDefaults(codec, context))
)

/** Returns the defaults of a codec, at any depth. They are computed once for each store. */
export const computedDefaultsOf = (codec: Codec<any>, context: SchemaContext): ReadonlyArray<ComputedDefault> =>
  defaultsByStore(context)(codec)
