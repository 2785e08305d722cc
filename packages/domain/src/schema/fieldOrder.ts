/**
 * Puts the fields of decoded structs into their declared order. `SchemaBinary` writes fields in the order of their ids, which
 * are hashes. If a Schema has no check or transformation, it returns them in that order. A row of CSV or an ETag would then
 * depend on whether the process has written the value or decoded it.
 */
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as SchemaAST from "effect/SchemaAST"
import { membersOf, typeIdOf } from "./keyParts.ts"

type AST = SchemaAST.AST

/** Gets a value that has just been decoded, and returns an equal one. */
export type Orderer = (decoded: any) => unknown

const identity: Orderer = (decoded) => decoded

const known = new WeakMap<AST, Orderer>()

/** Only for a Schema without a transformation. Effect's parser decodes all others, and keeps the declared order. */
export const ordererOf = (ast: AST): Orderer => {
  if (!known.has(ast)) known.set(ast, make(ast))
  return known.get(ast)!
}

const make = (ast: AST): Orderer => {
  switch (ast._tag) {
    case "Objects":
      return ofStruct(ast)
    case "Arrays":
      return ofArray(ast)
    case "Union":
      return ofUnion(ast)
    case "Declaration":
      return ofContainer(ast)
    case "Suspend":
      return (decoded) => ordererOf(ast.thunk())(decoded)
    default:
      return identity
  }
}

const ofStruct = ({ indexSignatures, propertySignatures }: SchemaAST.Objects): Orderer => {
  const fields = propertySignatures.map(({ name, type }) => [name, ordererOf(type)] as const)
  const ofEntry = indexSignatures.length === 1 ? ordererOf(indexSignatures[0]!.type) : identity
  if (fields.length === 0 && ofEntry === identity) return identity
  // An assignment to "__proto__" would not make a field.
  if (indexSignatures.length > 0 || fields.some(([name]) => name === "__proto__")) {
    const declared = new Set(fields.map(([name]) => String(name)))
    return (decoded) =>
      Object.fromEntries([
        ...fields.flatMap(([name, order]) => (Object.hasOwn(decoded, name) ? [[name, order(decoded[name])]] : [])),
        ...Object.entries(decoded).flatMap(([name, entry]) => (declared.has(name) ? [] : [[name, ofEntry(entry)]]))
      ])
  }
  return (decoded) => {
    const ordered: Record<PropertyKey, unknown> = {}
    for (const [name, order] of fields) if (Object.hasOwn(decoded, name)) ordered[name] = order(decoded[name])
    return ordered
  }
}

const ofArray = ({ elements, rest }: SchemaAST.Arrays): Orderer => {
  const [first, further] = [elements.map(ordererOf), rest.map(ordererOf)]
  if ([...first, ...further].every((order) => order === identity)) return identity
  return (decoded: ReadonlyArray<unknown>) =>
    decoded.map((element, i) => (first[i] ?? further[Math.max(0, further.length - (decoded.length - i))]!)(element))
}

/** Makes a test of whether a value is of this member of a union, as far as its kind, its tags and its fields tell. */
const testOf = (ast: AST): ((decoded: any) => boolean) => {
  if (ast._tag === "Declaration") return containers[typeIdOf(ast)]!.is
  const parts: ReadonlyArray<readonly [PropertyKey, AST]> =
    ast._tag === "Objects"
      ? ast.propertySignatures.map(({ name, type }) => [name, type])
      : [...(ast as SchemaAST.Arrays).elements.entries()]
  const hasTags = (decoded: any) =>
    parts.every(
      ([at, type]) =>
        type._tag !== "Literal" ||
        decoded[at] === type.literal ||
        (type.context?.isOptional === true && decoded[at] === undefined)
    )
  if (ast._tag !== "Objects") return (decoded) => Array.isArray(decoded) && hasTags(decoded)
  const names = new Set(parts.map(([name]) => String(name)))
  return (decoded) =>
    Object.getPrototypeOf(decoded) === Object.prototype &&
    hasTags(decoded) &&
    (ast.indexSignatures.length > 0 || Object.keys(decoded).every((name) => names.has(name)))
}

const ofUnion = (ast: SchemaAST.Union): Orderer => {
  const compound = membersOf(ast).filter(
    (member) => ["Objects", "Arrays"].includes(member._tag) || typeIdOf(member) in containers
  )
  if (compound.length === 0) return identity
  const tests = compound.map(testOf)
  return (decoded) => {
    const member =
      typeof decoded === "object" && decoded !== null ? compound[tests.findIndex((is) => is(decoded))] : undefined
    return member === undefined ? decoded : ordererOf(member)(decoded)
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

const ofContainer = (ast: SchemaAST.Declaration): Orderer => {
  const container = containers[typeIdOf(ast)]
  const orderers = container === undefined ? [] : ast.typeParameters.map(ordererOf)
  return orderers.every((order) => order === identity) ? identity : (decoded) => container!.map(decoded, ...orderers)
}
