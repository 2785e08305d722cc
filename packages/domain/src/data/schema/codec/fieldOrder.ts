/**
 * Puts the fields of decoded structs into their declared order, for `Codec.decode`. `SchemaBinary` writes fields in the
 * order of their ids, which are hashes. If a Schema has no check or transformation, it returns them in that order. A
 * row of CSV or an ETag would then depend on whether the process has written the value or decoded it.
 */
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as SchemaAST from "effect/SchemaAST"
import { membersOf, typeIdOf } from "../keys/keyParts.ts"

type AST = SchemaAST.AST

/**
 * Gets a value that has just been decoded, and returns an equal one with its fields in order. In a union it may get the
 * value of another member. So it returns a value unchanged if that is not of the expected kind.
 */
export type Orderer = (decoded: any) => unknown

const identity: Orderer = (decoded) => decoded

/**
 * Returns the `Orderer` of a Schema, which must have no transformation. Other Schemas need none, because Effect's
 * parser decodes them, and keeps the declared order.
 */
export const ordererOf: (ast: AST) => Orderer = memoize((ast: AST): Orderer => {
  switch (ast._tag) {
    case "Objects":
      return structOrderer(ast)
    case "Arrays":
      return arrayOrderer(ast)
    case "Union":
      return unionOrderer(ast)
    case "Declaration":
      return containerOrderer(ast)
    case "Suspend":
      return (decoded) => ordererOf(ast.thunk())(decoded)
    default:
      return identity
  }
})

const isPlain = (decoded: unknown): boolean =>
  typeof decoded === "object" && decoded !== null && Object.getPrototypeOf(decoded) === Object.prototype

const structOrderer = ({ indexSignatures, propertySignatures }: SchemaAST.Objects): Orderer => {
  const fields = propertySignatures.map(({ name, type }) => [name, ordererOf(type)] as const)
  const orderEntry = indexSignatures.length === 1 ? ordererOf(indexSignatures[0]!.type) : identity
  if (fields.length === 0 && orderEntry === identity) return identity
  const declared = new Set(fields.map(([name]) => String(name)))
  return (decoded) => {
    if (!isPlain(decoded)) return decoded
    const ordered: Record<PropertyKey, unknown> = {}
    for (const [name, order] of fields) if (Object.hasOwn(decoded, name)) assign(ordered, name, order(decoded[name]))
    for (const name in decoded) if (!declared.has(name)) assign(ordered, name, orderEntry(decoded[name]))
    return ordered
  }
}

/** A plain assignment to "__proto__" would not make a field. */
const assign = (to: Record<PropertyKey, unknown>, name: PropertyKey, value: unknown): void => {
  if (name !== "__proto__") to[name] = value
  else Object.defineProperty(to, name, { value, enumerable: true, writable: true, configurable: true })
}

const arrayOrderer = ({ elements, rest }: SchemaAST.Arrays): Orderer => {
  const [first, further] = [elements.map(ordererOf), rest.map(ordererOf)]
  if ([...first, ...further].every((order) => order === identity)) return identity
  const ordererAt = (i: number, length: number) =>
    first[i] ?? further[Math.max(0, further.length - (length - i))] ?? identity
  return (decoded) => (Array.isArray(decoded) ? decoded.map((each, i) => ordererAt(i, decoded.length)(each)) : decoded)
}

/** Returns the required fields or elements that have a single literal. They name a member of a union. */
const tagsOf = (ast: AST): ReadonlyArray<readonly [PropertyKey, unknown]> => {
  const fields = ast._tag === "Objects" ? ast.propertySignatures.map(({ name, type }) => [name, type] as const) : []
  return [...fields, ...(ast._tag === "Arrays" ? ast.elements.entries() : [])].flatMap(([at, type]) =>
    type._tag === "Literal" && type.context?.isOptional !== true ? [[at, type.literal] as const] : []
  )
}

const kindTestOf = (ast: AST): ((decoded: unknown) => boolean) | undefined =>
  ast._tag === "Objects" ? isPlain : ast._tag === "Arrays" ? Array.isArray : containers[typeIdOf(ast)]?.is

/** As in `SchemaBinary`, the kind and the tags of a value choose its member. */
const unionOrderer = (ast: SchemaAST.Union): Orderer => {
  const members = membersOf(ast)
    .flatMap((member) => {
      const is = kindTestOf(member)
      return is === undefined ? [] : [{ member, is, tags: tagsOf(member) }]
    })
    .toSorted((a, b) => b.tags.length - a.tags.length)
  if (members.length === 0) return identity
  return (decoded) => {
    const found = members.find(({ is, tags }) => is(decoded) && tags.every(([at, tag]) => decoded[at] === tag))
    return found === undefined ? decoded : ordererOf(found.member)(decoded)
  }
}

/** The declared types with parameters that `SchemaBinary` decodes by itself. */
const containers: Readonly<
  Record<
    string,
    { readonly is: (decoded: unknown) => boolean; readonly map: (decoded: any, ...orderers: Array<Orderer>) => unknown }
  >
> = {
  "effect/schema/Option": { is: Option.isOption, map: (option, value) => Option.map(option, value) },
  "effect/schema/Result": {
    is: Result.isResult,
    map: (result, onSuccess, onFailure) => Result.mapBoth(result, { onSuccess, onFailure })
  },
  "effect/schema/Exit": { is: Exit.isExit, map: (exit, value) => Exit.map(exit, value) }
}

const containerOrderer = (ast: SchemaAST.Declaration): Orderer => {
  const container = containers[typeIdOf(ast)]
  const orderers = container === undefined ? [] : ast.typeParameters.map(ordererOf)
  if (orderers.every((order) => order === identity)) return identity
  return (decoded) => (container!.is(decoded) ? container!.map(decoded, ...orderers) : decoded)
}
