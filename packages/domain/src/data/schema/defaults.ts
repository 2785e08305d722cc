/** Finds the defaults of a Schema: what it makes of required fields that a stored value lacks. */
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { rewriteAll } from "./astCopies.ts"

/** A struct with only one field, which shows what the Schema makes of it if it is missing. */
export type InStruct = Schema.Codec<{ readonly field: unknown }, object>

/** Returns `undefined` unless the field is required, and its encoded form is optional. */
export const inStructOf = (field: SchemaAST.AST): InStruct | undefined =>
  !SchemaAST.isOptional(field) && SchemaAST.isOptional(SchemaAST.toEncoded(field))
    ? Schema.Struct({ field: Schema.make<Schema.Codec<unknown>>(field) })
    : undefined

/** Returns `None` if the field has no default, or one that needs a service or waits. */
export const defaultOf = (inStruct: InStruct | undefined): Option.Option<unknown> => {
  const read = inStruct && Schema.decodeUnknownExit(inStruct)({})
  return read?._tag === "Success" ? Option.some(read.value.field) : Option.none()
}

/** Returns the fields that may have a default, at any depth, except behind `Schema.suspend`. */
const defaultedIn = memoize((root: SchemaAST.AST): ReadonlyArray<InStruct> => {
  const fields: Array<SchemaAST.PropertySignature> = []
  rewriteAll(root, (ast) => {
    if (ast._tag === "Objects") fields.push(...ast.propertySignatures)
    return ast
  })
  return fields.flatMap(({ type }) => inStructOf(type) ?? [])
})

export const hasDefault = (ast: SchemaAST.AST): boolean => defaultedIn(ast).length > 0

export const defaultsIn = (ast: SchemaAST.AST): ReadonlyArray<unknown> =>
  defaultedIn(ast).flatMap((field) => Option.toArray(defaultOf(field)))
