/** Finds the defaults of a Schema: the values that it decodes for fields that a stored value lacks. */
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Shape from "../../../core/values/Shape.ts"
import { missingFields } from "../../../core/values/ShapeDifference.ts"
import { runForCaller, type SchemaContext } from "../synchronous.ts"

/** Wraps one field in a struct. Decoding `{}` with it gives the field's default. */
export type FieldWrapper = Schema.Codec<{ readonly field: unknown }, object>

const structWith = (field: SchemaAST.AST): FieldWrapper =>
  Schema.Struct({ field: Schema.make<Schema.Codec<unknown>>(field) })

/** Returns `undefined` unless the field is required, and its encoded form is optional. */
export const wrapperOf = (field: SchemaAST.AST): FieldWrapper | undefined =>
  !SchemaAST.isOptional(field) && SchemaAST.isOptional(SchemaAST.toEncoded(field)) ? structWith(field) : undefined

const subject = () => "a field with a default"

/** Whether the Schema of a field stores this value by leaving it out. `undefined` if it can't encode the value. */
export const isLeftOut = (inStruct: FieldWrapper, field: unknown, context: SchemaContext): boolean | undefined => {
  const written = runForCaller(() => Schema.encodeUnknownEffect(inStruct)({ field }), context, subject)
  return written._tag === "Success" ? !("field" in written.value) : undefined
}

/** Returns `None` if the field has no default, or if its default fails or is asynchronous. Throws as `runForCaller` does. */
export const defaultOf = (inStruct: FieldWrapper | undefined, context: SchemaContext): Option.Option<unknown> => {
  const read = inStruct && runForCaller(() => Schema.decodeUnknownEffect(inStruct)({}), context, subject)
  return read?._tag === "Success" ? Option.some(read.value.field) : Option.none()
}

/** Returns the shape of a Schema, and its fields that may have a default, at any depth. */
const fieldsWithDefaults = memoize((root: SchemaAST.AST) => {
  const { properties, shape } = Shape.withLinks({ ast: root })
  const fields = [...properties]
    .filter(([field]) => field.optional && field.shape.t === "coded")
    .map(([field, property]) => ({ field, property, inStruct: structWith(property.type) }))
  return { shape, fields }
})

export const hasDefault = (ast: SchemaAST.AST): boolean => fieldsWithDefaults(ast).fields.length > 0

export interface Default {
  /** The name of its field. Several structs of a Schema may have a field of that name. */
  readonly name: string
  readonly value: unknown
  readonly computeAgain: () => unknown
  /** Whether the Schema itself may write a value without the field, as with `encodingStrategy: "omit"`. */
  readonly mayBeOmitted: boolean
  /** Whether a stored Schema lacks the field, or may omit it. */
  readonly isMissingIn: (stored: Shape.Shape) => boolean
}

/** Computes the defaults of a Schema, at any depth. */
export const defaultsIn = (ast: SchemaAST.AST, context: SchemaContext): ReadonlyArray<Default> => {
  const { fields, shape } = fieldsWithDefaults(ast)
  const missingIn = memoize((stored: Shape.Shape) => missingFields(stored, shape))
  return fields.flatMap(({ field, inStruct, property }) => {
    const compute = () => Option.getOrUndefined(defaultOf(inStruct, context))
    const value = compute()
    if (value === undefined) return []
    const isWritten = isLeftOut(inStruct, value, context) === false
    return {
      name: String(property.name),
      value,
      computeAgain: compute,
      mayBeOmitted: !isWritten || SchemaAST.isOptional(property.type),
      isMissingIn: (stored) => missingIn(stored).has(field)
    }
  })
}
