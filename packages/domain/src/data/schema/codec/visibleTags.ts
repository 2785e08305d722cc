/**
 * Lets the decoder choose the member of a union by its tag. In a union such as `NullOr(A)`, `SchemaBinary` of Effect
 * 4.2.3 ends each member with a link to `Unknown`, which records the chosen member during encoding. That link hides the
 * tags, so decoding runs the code of all earlier members on the value, and dies if that code throws.
 *
 * `unionTags.test.ts` fails once Effect has fixed that. Then require that version, and delete this file and its
 * namesake in `@weft/raft`.
 */
import { identity, memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaParser from "effect/SchemaParser"
import { changed, mapOrSame, rewriteAll } from "../astCopies.ts"

type Codec<A, RD, RE> = Schema.Codec<A, unknown, RD, RE>

/** Takes a codec of `SchemaBinary`, and returns one with the same bytes and values. Most come back unchanged. */
export const withVisibleTags = memoize(<A, RD, RE>(codec: Codec<A, RD, RE>): Codec<A, RD, RE> => {
  const ast = rewriteAll(codec.ast, (node) =>
    node._tag === "Union" ? changed(node, { types: mapOrSame(node.types, withoutMarkerLink) }) : node
  )
  if (ast === codec.ast) return codec
  // Only the decoder can do without the links.
  const decode = SchemaParser.decodeUnknownEffect(Schema.make<typeof codec>(ast))
  const encode = SchemaParser.encodeUnknownEffect(codec)
  return Schema.decodeTo<Schema.Any, Schema.Unknown, RD, RE>(Schema.Any, {
    decode: SchemaGetter.transformEffect(decode),
    encode: SchemaGetter.transformEffect(encode)
  })(Schema.Unknown)
})

const withoutMarkerLink = (member: SchemaAST.AST): SchemaAST.AST => {
  const links = member.encoding ?? []
  const last = links.at(-1)
  if (last?.to !== Schema.Unknown.ast) return member
  if (Reflect.get(last.transformation.decode, "transform") !== identity) return member
  return changed(member, { encoding: links.length > 1 ? links.slice(0, -1) : undefined })
}
