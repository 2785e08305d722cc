/**
 * Derives the keys of an index that is declared by `fields`: their type, their Schema, and `of`, the function that
 * reads them from a value. `DMap.indexed` calls it. So does `Api.map` in the clients of a server, so this file imports
 * nothing of the engine.
 */
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { isClass } from "../../../../core/values/Shape.ts"
import { copy } from "../../../schema/astCopies.ts"
import type { Sortable } from "../../../schema/keys/Key.ts"
import { isString, membersOf, schemaOf, typeIdOf } from "../../../schema/keys/keyParts.ts"

type AST = SchemaAST.AST

/** The type of a value if it is present: without `null` and `undefined`, and taken out of its `Option`. */
type Present<A> =
  A extends Option.Option<infer B>
    ? A extends Option.None<B>
      ? never
      : Exclude<B, null | undefined>
    : Exclude<A, null | undefined>

/** The type of an array's elements. Any other type, also a tuple, stays as it is. */
type Elements<A> = A extends ReadonlyArray<infer E> ? (number extends A["length"] ? Present<E> : A) : A

/** The names of the fields that an index can have. A dot leads into a struct, up to three levels deep. */
export type FieldName<V, Depth extends ReadonlyArray<unknown> = []> = Depth["length"] extends 3
  ? never
  : V extends Sortable | ReadonlyArray<unknown> | Function
    ? never
    : {
        [N in keyof V & string]: [Elements<Present<V[N]>>] extends [Sortable]
          ? N
          : `${N}.${FieldName<Present<V[N]>, [...Depth, unknown]>}`
      }[keyof V & string]

/** The type of the index keys that the field `Name` of `V` gives. */
type FieldKeyType<V, Name> = V extends unknown
  ? Name extends keyof V
    ? Elements<Present<V[Name]>>
    : Name extends `${infer N extends keyof V & string}.${infer Rest}`
      ? FieldKeyType<Present<V[N]>, Rest>
      : never
  : never

/** `null` if a value may be absent. */
type NullIfAbsent<A> = A extends null | undefined | Option.None<unknown> ? null : never

/** `null` if a value may be an empty array. */
type NullIfList<A> = A extends ReadonlyArray<unknown> ? (number extends A["length"] ? null : never) : never

/** `null` if an entry may have no value in a field. `mayLack` decides the same for a Schema. */
type NullAt<V, Name> = V extends unknown
  ? Name extends keyof V
    ? NullIfAbsent<V[Name]> | NullIfList<V[Name]>
    : Name extends `${infer N extends keyof V & string}.${infer Rest}`
      ? NullIfAbsent<V[N]> | NullAt<Present<V[N]>, Rest>
      : null
  : never

/** The type of the keys of an index. `D` is its `key`, or its `fields`. Several fields give a tuple. */
export type IndexKey<D, V> = D extends Schema.Constraint
  ? D["Type"]
  : D extends readonly [infer Name]
    ? FieldKeyType<V, Name>
    : { readonly [I in keyof D]: FieldKeyType<V, D[I]> | (I extends "0" ? never : NullAt<V, D[I]>) }

const isNullish = (ast: AST): boolean => ast._tag === "Null" || ast._tag === "Undefined"

const isOption = (ast: AST): boolean => typeIdOf(ast) === "effect/schema/Option"

const fieldTypeOf = (ast: AST, field: string): AST | undefined =>
  ast._tag === "Objects" ? ast.propertySignatures.find(({ name }) => name === field)?.type : undefined

/** Returns the types that a field can have if it has a value. */
const presentTypesOf = (ast: AST): ReadonlyArray<AST> =>
  membersOf(ast).flatMap((member) => {
    if (isNullish(member)) return []
    const isWrapper = member._tag === "Declaration" && (isClass(member) || isOption(member))
    return isWrapper ? presentTypesOf(member.typeParameters[0]!) : [member]
  })

const typesAt = (ast: AST, path: ReadonlyArray<string>): ReadonlyArray<AST> =>
  presentTypesOf(ast).flatMap((member) => {
    if (path.length === 0) return [member]
    const type = fieldTypeOf(member, path[0]!)
    return type === undefined ? [] : typesAt(type, path.slice(1))
  })

const isList = (ast: AST): ast is SchemaAST.Arrays => ast._tag === "Arrays" && ast.rest.length > 0

/** Whether an entry may have no value at a path. An array may be empty, and a member of a union may lack the field. */
const mayLack = (ast: AST, path: ReadonlyArray<string>): boolean =>
  membersOf(ast).some((member) => {
    if (member._tag === "Declaration" && isClass(member)) return mayLack(member.typeParameters[0]!, path)
    if (path.length === 0) return isNullish(member) || isOption(member) || isList(member)
    const type = fieldTypeOf(member, path[0]!)
    return type === undefined || SchemaAST.isOptional(type) || mayLack(type, path.slice(1))
  })

/**
 * Returns the Schema of a type without its checks and literals: `Literals(["a", "b"])` becomes `String`. So the bound
 * of a range may be any string. And if the user adds a literal or widens a check, the index need not be built anew.
 */
const widen = (ast: AST): ReadonlyArray<AST> => {
  const primitives = { string: Schema.String, number: Schema.Number, boolean: Schema.Boolean, bigint: Schema.BigInt }
  const ofLiteral = (literal: unknown) => primitives[typeof literal as keyof typeof primitives].ast
  if (ast._tag === "Enum") return ast.enums.map(([, literal]) => ofLiteral(literal))
  if (ast._tag === "Literal") return [ofLiteral(ast.literal)]
  if (isString(ast)) return [Schema.String.ast]
  const primitive = Object.values(primitives).find((each) => each.ast._tag === ast._tag)
  return [primitive?.ast ?? copy(ast, { checks: undefined, context: undefined })]
}

/** One field of an index. */
interface Field {
  readonly path: ReadonlyArray<string>
  readonly isList: boolean
  /**
   * Whether an entry without a value in this field gets the key part `null`, so that a search by the earlier fields
   * still finds it. Never so for the first field: an entry without a value there is left out of the index.
   */
  readonly isNullable: boolean
  readonly schema: Schema.Constraint
}

const fieldOf = (value: AST, name: string, isFirst: boolean, label: string): Field => {
  const path = name.split(".")
  const types = typesAt(value, path)
  if (types.length === 0)
    throw new RangeError(`The ${label} names ${JSON.stringify(name)}, which is not a field of the values`)
  const elementTypes = types.flatMap((type) =>
    isList(type) ? [...type.elements, ...type.rest].flatMap(presentTypesOf) : [type]
  )
  // Several members of a union may have a field of the same type.
  const distinct = new Map(elementTypes.flatMap(widen).map((type) => [typeIdOf(type) || type, schemaOf(type)]))
  const isNullable = !isFirst && mayLack(value, path)
  const members = [...distinct.values(), ...(isNullable ? [Schema.Null] : [])]
  return {
    path,
    isList: types.some(isList),
    isNullable,
    schema: members.length === 1 ? members[0]! : Schema.Union(members)
  }
}

const unwrap = (value: unknown): unknown => (Option.isOption(value) ? Option.getOrUndefined(value) : value)

const valuesOf = ({ isList, isNullable, path }: Field, value: unknown): ReadonlyArray<unknown> => {
  let found: any = unwrap(value)
  for (const name of path) found = unwrap(found?.[name])
  const all: ReadonlyArray<unknown> = isList && Array.isArray(found) ? found.map(unwrap) : [found]
  if (isNullable) return all.length === 0 ? [null] : all.map((each) => each ?? null)
  return all.filter((each) => each !== undefined && each !== null)
}

/**
 * Returns `key` and `of` for an index by fields. `label` names the index. Throws `RangeError` for an unknown field. It
 * also throws if two fields are arrays, because an entry would get a key for each combination of their elements.
 */
export const byFields = (value: Schema.Constraint, names: ReadonlyArray<string>, label: string) => {
  const fields = names.map((name, i) => fieldOf(SchemaAST.toType(value.ast), name, i === 0, label))
  if (fields.length === 0 || fields.filter((field) => field.isList).length > 1)
    throw new RangeError(`The ${label} needs one or more \`fields\`, of which at most one is an array`)
  if (fields.length === 1) return { key: fields[0]!.schema, of: (entry: unknown) => valuesOf(fields[0]!, entry) }
  const of = (entry: unknown) =>
    fields.reduce<ReadonlyArray<ReadonlyArray<unknown>>>(
      (keys, field) => keys.flatMap((parts) => valuesOf(field, entry).map((part) => [...parts, part])),
      [[]]
    )
  const nullableFields = fields.flatMap(({ isNullable }, i) => (isNullable ? [i] : []))
  return { key: Schema.Tuple(fields.map(({ schema }) => schema)), of, nullableFields }
}
