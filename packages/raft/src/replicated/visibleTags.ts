/**
 * Lets the decoder choose the member of a union by its tag, which `SchemaBinary` of Effect 4.2.3 hides behind a link to
 * `Unknown`. The file of the same name in `@weft/domain` says why, and when both can go. Neither package may import the
 * other.
 */
import { identity, memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"

type AST = SchemaAST.AST

/** Returns a Schema that decodes the same values as this codec of `SchemaBinary`. Don't encode with it. */
export const withVisibleTags = <A>(codec: Schema.ConstraintCodec<A, Uint8Array>): Schema.ConstraintDecoder<A> =>
  Schema.make<Schema.Codec<A, Uint8Array>>(rewrite(codec.ast))

/** Whether this is the link to `Unknown` that `SchemaBinary` adds to each member of a union. */
const isUnknownLink = ({ to, transformation }: SchemaAST.Link): boolean =>
  to === Schema.Unknown.ast && Reflect.get(transformation.decode, "transform") === identity

const withoutUnknownLink = (member: AST): AST => {
  const links = member.encoding ?? []
  if (links.length === 0 || !isUnknownLink(links.at(-1)!)) return member
  return copy(member, { encoding: links.length > 1 ? links.slice(0, -1) : undefined })
}

const copy = <A extends object>(node: A, changes: object | undefined): A =>
  Object.assign(Object.create(Object.getPrototypeOf(node)), node, changes)

const rewriteChildren = (ast: AST): object | undefined => {
  switch (ast._tag) {
    case "Arrays":
      return { elements: ast.elements.map(rewrite), rest: ast.rest.map(rewrite) }
    case "Objects":
      return {
        propertySignatures: ast.propertySignatures.map((field) => copy(field, { type: rewrite(field.type) })),
        indexSignatures: ast.indexSignatures.map((record) => copy(record, { type: rewrite(record.type) }))
      }
    case "Union":
      return { types: ast.types.map((member) => rewrite(withoutUnknownLink(member))) }
    case "Declaration":
      return { typeParameters: ast.typeParameters.map(rewrite) }
    case "Suspend":
      return { thunk: () => rewrite(ast.thunk()) }
    default:
      return undefined
  }
}

const rewrite: (ast: AST) => AST = memoize((ast: AST): AST => {
  const parts = rewriteChildren(ast)
  if (parts === undefined && ast.encoding === undefined) return ast
  const encoding = ast.encoding?.map(({ to, transformation }) => new SchemaAST.Link(rewrite(to), transformation))
  return copy(ast, { ...parts, encoding })
})
