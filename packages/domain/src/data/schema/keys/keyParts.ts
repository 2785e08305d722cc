/**
 * Inspects the Schema of a key, and derives the Schemas of its prefixes and range bounds. Clients of a server use this
 * too, so it imports nothing of the engine.
 */
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"

type AST = SchemaAST.AST

/** The type `Check` has ensured that the Schema of a key needs no services. */
export const schemaOf = (ast: AST): Schema.Codec<unknown, unknown> => Schema.make(ast)

/** Names one of Effect's declared types, such as "effect/schema/Date". Empty for all other Schemas. */
export const typeIdOf = (ast: AST): string =>
  (ast._tag === "Declaration" && (ast.annotations?.["representation"] as { id?: string } | undefined)?.id) || ""

export const isStamp = (ast: AST): boolean => ast.annotations?.["identifier"] === "Stamp"

/**
 * Returns the members of a union, also of nested unions, or else the Schema itself. A Schema with a transformation is
 * not split.
 */
export const membersOf = (ast: AST): ReadonlyArray<AST> => {
  if (ast.encoding !== undefined) return [ast]
  if (ast._tag === "Suspend") return membersOf(ast.thunk())
  return ast._tag === "Union" ? ast.types.flatMap(membersOf) : [ast]
}

export const isString = (ast: AST): boolean =>
  ast._tag === "String" ||
  ast._tag === "TemplateLiteral" ||
  (ast._tag === "Literal" && typeof ast.literal === "string") ||
  (ast._tag === "Enum" && ast.enums.some(([, value]) => typeof value === "string"))

/**
 * Returns the tuples among a key's members. That includes a key of another type, such as a struct, that encodes to a
 * tuple. It excludes a tuple that is transformed as a whole, which has no prefixes.
 */
const tuplesOf = (ast: AST): ReadonlyArray<SchemaAST.Arrays> =>
  membersOf(ast).flatMap((member) => {
    if (member.encoding === undefined) return member._tag === "Arrays" ? [member] : []
    return member._tag === "Arrays" ? [] : tuplesOf(member.encoding.at(-1)!.to)
  })

/** Returns the Schema of the prefixes of a tuple that have at least `minParts` parts. */
const prefixesOf = ({ elements, rest }: SchemaAST.Arrays, minParts: number): Schema.Codec<unknown, unknown> => {
  const parts = elements.map((element, i) => (i < minParts ? element : Schema.optionalKey(schemaOf(element)).ast))
  const further = rest.length > 1 ? [Schema.Union(rest.map(schemaOf)).ast] : rest
  return schemaOf(new SchemaAST.Arrays(false, parts, further))
}

/** Returns the Schema of the first parts of keys, or `undefined` if no key is a tuple. */
export const firstPartsOf = (ast: AST): Schema.Codec<unknown, unknown> | undefined => {
  const tuples = tuplesOf(ast).map((tuple) => prefixesOf(tuple, 0))
  return tuples.length > 1 ? Schema.Union(tuples) : tuples[0]
}

/**
 * Returns the minimum number of parts of a complete tuple key, or 0 if range bounds can't be prefixes of this member.
 */
const fullLengthOf = (member: AST): number =>
  member._tag === "Arrays" && member.encoding === undefined && member.elements.length > 0
    ? member.elements.length + Math.max(0, member.rest.length - 1)
    : 0

/** Returns the minimum length at which a bound is a whole key. */
export const wholeLengthOf = (ast: AST): number => Math.max(0, ...membersOf(ast).map(fullLengthOf))

/** Returns the Schema of the bounds of a range: whole keys, and one or more first parts of tuples. */
export const boundsOf = (ast: AST): Schema.Codec<unknown, unknown> => {
  if (wholeLengthOf(ast) < 2) return schemaOf(ast)
  const members = membersOf(ast).map((member) =>
    member._tag === "Arrays" && fullLengthOf(member) > 1 ? prefixesOf(member, 1) : schemaOf(member)
  )
  return members.length > 1 ? Schema.Union(members) : members[0]!
}

/** Whether the key of a record accepts all strings, and stores them as they are. */
export const isEveryString = (ast: SchemaAST.AST): boolean =>
  ast._tag === "String" && ast.checks === undefined && ast.encoding === undefined
