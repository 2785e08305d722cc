/**
 * Lets a space have tuples that differ only in their length, such as `["job", id]` and `["job", id, name]`.
 * `SchemaBinary` knows the members of a union only by their literals, so it refuses such a union.
 */
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"

const membersOf = (ast: SchemaAST.AST): ReadonlyArray<SchemaAST.AST> =>
  ast._tag === "Union" && ast.encoding === undefined ? ast.types.flatMap(membersOf) : [ast]

const literalsOf = ({ elements }: SchemaAST.Arrays): string =>
  elements
    .flatMap((element, i) => {
      const isTag = element._tag === "Literal" && element.context?.isOptional !== true
      return isTag ? [`${i} ${typeof element.literal} ${element.literal}`] : []
    })
    .join("\n")

/**
 * Returns a Schema of the same tuples that can be stored and sent. That is the given one, unless tuples of different
 * lengths have the same literals. Then each tuple is encoded with the number of elements that its Schema declares.
 */
export const byLength = (schema: Schema.Constraint): Schema.Constraint => {
  const groups = new Map<number, Array<Schema.Top>>()
  const lengths = new Map<string, number>()
  let isAmbiguous = false
  for (const member of membersOf(schema.ast)) {
    const encoded = SchemaAST.toEncoded(member)
    if (encoded._tag !== "Arrays") return schema
    const [length, literals] = [encoded.elements.length, literalsOf(encoded)]
    isAmbiguous ||= (lengths.get(literals) ?? length) !== length
    lengths.set(literals, length)
    groups.set(length, [...(groups.get(length) ?? []), Schema.make<Schema.Top>(member)])
  }
  if (!isAmbiguous) return schema
  const union = Schema.Union(Array.from(groups, ([length, members]) => withLength(length, Schema.Union(members))))
  return hasUnionChecks(schema.ast) ? union.check(Schema.makeFilter(Schema.is(schema))) : union
}

const hasUnionChecks = (ast: SchemaAST.AST): boolean =>
  ast._tag === "Union" && (ast.checks !== undefined || ast.types.some(hasUnionChecks))

const withLength = (length: number, tuple: Schema.Top): Schema.Top =>
  Schema.Struct({ length: Schema.Literal(length), tuple }).pipe(
    Schema.decodeTo(Schema.toType(tuple), {
      decode: SchemaGetter.transform((stored) => stored.tuple),
      encode: SchemaGetter.transform((tuple) => ({ length, tuple }))
    })
  )
