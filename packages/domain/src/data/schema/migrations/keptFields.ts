/**
 * The rule for migrations: a field that keeps its name and its Schema keeps its value. Each conversion of a value
 * checks the rule. So an index on such *kept* fields stays valid across a migration, and an old release can index a
 * value that it can't read.
 *
 * The rule covers the top-level fields of a struct or a class.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import { fromBytes, type Key } from "../../../core/keys/Key.ts"
import { isSameValue, looksSame } from "../../../backend/content.ts"
import { isClass, keptFields, type Shape } from "../../../core/values/Shape.ts"
import { Value } from "../../../core/values/Value.ts"
import { copy } from "../astCopies.ts"
import { Codec } from "../codec/Codec.ts"
import { type SchemaContext, withCallersSettings } from "../synchronous.ts"

const structOf = (ast: SchemaAST.AST): SchemaAST.Objects => {
  if (ast._tag === "Objects") return ast
  return structOf(ast._tag === "Suspend" ? ast.thunk() : ast.encoding![0].to)
}

const codecs = new WeakMap<Codec<any>, Map<string | undefined, Codec<any>>>()

/**
 * Returns a synchronous codec for a struct that has only `field` of a codec's values. Without `field`, the codec is for
 * whole values.
 */
const fieldCodecOf = (codec: Codec<any>, field: string | undefined): Codec<any> => {
  const known = codecs.get(codec) ?? new Map<string | undefined, Codec<any>>()
  if (known.has(field)) return known.get(field)!
  const only = (struct: SchemaAST.Objects) => {
    const propertySignatures = struct.propertySignatures.filter(({ name }) => String(name) === field)
    return Schema.make<Schema.Constraint>(copy(struct, { propertySignatures, checks: undefined }))
  }
  const made = new Codec(field === undefined ? codec.schema : only(structOf(codec.schema.ast)), true)
  codecs.set(codec, known.set(field, made))
  return made
}

/** Whether two values have the same stored form, each under its codec. With `field`, compares only that field. */
export const isStoredAlike = (
  a: any,
  codecA: Codec<any>,
  b: any,
  codecB: Codec<any>,
  context: SchemaContext,
  field?: string
): boolean => {
  const [left, right] = field === undefined ? [a, b] : [a[field], b[field]]
  if (isSameValue(left, right, "asStored")) return true
  const formOf = (value: any, codec: Codec<any>) => {
    const input = field === undefined ? value : field in value ? { [field]: value[field] } : {}
    return Result.getOrUndefined(
      Result.try(() => fromBytes(fieldCodecOf(codec, field).encode(input, 0, "", withCallersSettings(context)).bytes))
    )
  }
  const form = formOf(a, codecA)
  if (form !== undefined && form === formOf(b, codecB)) return true
  // An asynchronous Schema, or one that lacks a service, gives no bytes here. A Schema that encrypts gives different
  // bytes each time. In these cases the decoded values are compared instead.
  return (form === undefined || form !== formOf(a, codecA)) && looksSame(left, right, "asStored")
}

/**
 * Calls `use` with a proxy that has only the fields `names`, read through `get`, and returns that proxy. Returns
 * `undefined` if `use` accesses anything else, even if `use` catches the error.
 */
export const viewIfSufficient = (
  names: ReadonlyArray<string>,
  get: (name: string) => unknown,
  use: (view: any) => unknown
) => {
  let isSufficient = true
  const refuse = (): never => {
    isSufficient = false
    throw new Error("A migration has changed this field")
  }
  const read = (_: object, name: string | symbol) => {
    // Effect reads such properties of any object, to learn its type.
    if (String(name).startsWith("~effect/")) return undefined
    return names.includes(name as string)
      ? Result.getOrElse(
          Result.try(() => get(name as string)),
          refuse
        )
      : refuse()
  }
  const has = (target: object, name: string | symbol) => read(target, name) !== undefined
  const view = new Proxy(
    {},
    { get: read, has, ownKeys: refuse, getPrototypeOf: refuse, getOwnPropertyDescriptor: refuse }
  )
  Result.try(() => use(view))
  return isSufficient ? view : undefined
}

/** Whether the stored fields are those of the decoded value. A transformation to a type of the user's may change them. */
const hasStoredFields = (ast: SchemaAST.AST): boolean =>
  ast._tag === "Suspend" ? hasStoredFields(ast.thunk()) : ast._tag !== "Declaration" || isClass(ast)

/** Returns the kept fields that can be decoded without the rest of a value. */
export const readableFields = (codec: Codec<any>, other: Shape): ReadonlyArray<string> =>
  hasStoredFields(codec.schema.ast) ? keptFields(codec.shape, other) : []

/** Like `viewIfSufficient`, for the fields that `own` shares with a value that was stored under another shape. */
export const readKept = (
  own: Codec<any>,
  stored: Shape,
  value: Value,
  key: Key,
  context: SchemaContext,
  use: (view: any) => unknown
) => {
  const names = readableFields(own, stored)
  const get = (name: string) => fieldCodecOf(own, name).decode(new Value(value.bytes), key, context)[name]
  return names.length === 0 ? undefined : viewIfSufficient(names, get, use)
}
