/**
 * Removes the checks from a Schema. The sender of a command runs the checks of its payload, and no replica runs any.
 * A check may read a clock, or be wider in the next release. Running such a check on a replica could stop the node, or
 * make its state diverge from the other replicas.
 *
 * Disabling all checks (Effect's `disableChecks`) would change the decoded values, so these checks are preserved:
 * - Checks by which `SchemaBinary` chooses the encoding of a number, such as `isInt`.
 * - Checks that decide between two members of a union, two index signatures of a struct, or the parts of a template
 *   literal.
 */
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { FIXED_WIDTH, representationOf, structOf } from "./Shape.ts"

type AST = SchemaAST.AST

/** Returns the encoded side of a node, or the decoded one. */
type Side = (ast: AST) => AST

const decoded: Side = (ast) => ast
const encoded: Side = (ast) => (ast.encoding === undefined ? ast : encoded(ast.encoding.at(-1)!.to))

/** Returns the members of a union, including those of nested unions. For any other node, returns that node. */
const alternativesOf = (member: AST, side: Side): ReadonlyArray<AST> => {
  const ast = side(member)
  if (ast._tag === "Suspend") return alternativesOf(ast.thunk(), side)
  return ast._tag === "Union" ? ast.types.flatMap((type) => alternativesOf(type, side)) : [ast]
}

/**
 * Returns a rough kind of a node, such as "string", so that nodes of different kinds never accept the same value.
 * Returns `undefined` if the node may accept values of several kinds.
 */
const kindOf = (ast: AST): string | undefined => {
  switch (ast._tag) {
    case "Literal":
      return typeof ast.literal
    case "TemplateLiteral":
      return "string"
    case "UniqueSymbol":
      return "symbol"
    case "Objects":
      return ast.propertySignatures.length + ast.indexSignatures.length > 0 ? "objects" : undefined
    case "Declaration":
      if (structOf(ast) !== undefined) return "objects"
      return /^effect\/schema\/(?!\w*Json)\w+/.exec(representationOf(ast))?.[0]
    default:
      return ["Any", "Enum", "ObjectKeyword", "Unknown", "Void"].includes(ast._tag) ? undefined : ast._tag.toLowerCase()
  }
}

/** Returns the discriminants of a struct or a class: its required fields whose values are all literals. */
const tagsOf = (ast: AST, side: Side): ReadonlyMap<PropertyKey, ReadonlyArray<unknown>> => {
  const struct = structOf(ast) ?? ast
  return new Map(
    (struct._tag === "Objects" ? struct.propertySignatures : []).flatMap(({ name, type }) => {
      const values = alternativesOf(type, side)
      if (SchemaAST.isOptional(side(type)) || !values.every(SchemaAST.isLiteral)) return []
      return [[name, values.map(({ literal }) => literal)] as const]
    })
  )
}

const areDisjoint = (a: AST, b: AST, side: Side): boolean => {
  const [kind, otherKind] = [kindOf(a), kindOf(b)]
  if (kind === undefined || otherKind === undefined) return false
  if (a._tag === "Literal" && b._tag === "Literal") return a.literal !== b.literal
  const tags = tagsOf(b, side)
  const differs = ([name, values]: readonly [PropertyKey, ReadonlyArray<unknown>]) =>
    tags.get(name)?.every((value) => !values.includes(value)) === true
  return kind !== otherKind || [...tagsOf(a, side)].some(differs)
}

/**
 * Whether the checks of the union's member at `at` must stay. They must if, without them, this member would accept
 * values that belong to another member, in decoding or in encoding.
 */
const needsChecks = (union: SchemaAST.Union, at: number): boolean =>
  [decoded, encoded].some((side) => {
    const own = alternativesOf(union.types[at]!, side)
    return union.types.some((type, other) => {
      // An earlier member of the union is tried first, so this member can't take its values. There is one exception. If
      // both members share an AST node, `SchemaBinary` must still see one node there. Removing the checks would make a
      // copy, so this member is left as it is.
      const isTriedEarlier = other < at && union.options?.mode !== "oneOf"
      const overlaps = (b: AST) => own.some((a) => (isTriedEarlier ? a === b : !areDisjoint(a, b, side)))
      return other !== at && alternativesOf(type, side).some(overlaps)
    })
  })

const wireFormatChecks = (checks: ReadonlyArray<SchemaAST.Check<never>>): ReadonlyArray<SchemaAST.Check<never>> =>
  checks.flatMap((check) => {
    if (check.annotations?.[FIXED_WIDTH] !== undefined || representationOf(check) === "effect/schema/isInt")
      return [check]
    return check._tag === "FilterGroup" ? wireFormatChecks(check.checks) : []
  })

/** Returns the properties that hold a node's children, with the children's checks removed. */
const stripChildren = (ast: AST): object | undefined => {
  switch (ast._tag) {
    case "Arrays":
      return { elements: ast.elements.map(strip), rest: ast.rest.map(strip) }
    case "Objects": {
      const { indexSignatures: records, propertySignatures: fields } = ast
      const key = fields.length + records.length > 1 ? decoded : strip
      return {
        propertySignatures: fields.map(({ name, type }) => new SchemaAST.PropertySignature(name, strip(type))),
        indexSignatures: records.map(({ parameter, type }) => new SchemaAST.IndexSignature(key(parameter), strip(type)))
      }
    }
    case "Union":
      return { types: ast.types.map((type, at) => (needsChecks(ast, at) ? type : strip(type))) }
    case "Declaration":
      return { typeParameters: ast.typeParameters.map(strip) }
    case "Suspend":
      return { thunk: () => strip(ast.thunk()) }
    default:
      return undefined
  }
}

const strip: (ast: AST) => AST = memoize((ast: AST): AST => {
  const parts = stripChildren(ast)
  if (parts === undefined && ast.checks === undefined && ast.encoding === undefined) return ast
  const checks = wireFormatChecks(ast.checks ?? [])
  return Object.assign(Object.create(Object.getPrototypeOf(ast)), ast, parts, {
    checks: checks.length > 0 ? checks : undefined,
    encodingChecks: undefined,
    encoding: ast.encoding?.map(({ to, transformation }) => new SchemaAST.Link(strip(to), transformation))
  })
})

/** Returns a Schema with the same bytes and the same decoded values, which also accepts values that fail a check. */
export const withoutChecks = <A>({ ast }: Schema.ConstraintCodec<A, unknown>): Schema.ConstraintCodec<A, unknown> =>
  Schema.make<Schema.Codec<A, unknown>>(strip(ast))
