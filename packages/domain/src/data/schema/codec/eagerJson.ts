/**
 * Lets `Schema.fromJsonString` return its result synchronously. Its transformation never waits, and needs no service.
 * But it returns an effect that must be run, so each operation would be suspended for it (`CodecEffects.ts`).
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import { changed, copy, mapOrSame, rewriteAll } from "../astCopies.ts"

type Getter = SchemaGetter.Getter<unknown, any, any>

const sourceOf = (getter: Getter) => (getter._tag === "TransformEffect" ? String(getter.transform) : undefined)

/** Effect makes new getters for each Schema, so its JSON getters can only be recognized by their source text. */
const isJson = (decode: Getter, encode: Getter): boolean =>
  sourceOf(decode) !== undefined &&
  sourceOf(decode) === sourceOf(SchemaGetter.parseJson()) &&
  sourceOf(encode) === sourceOf(SchemaGetter.stringifyJson())

const eager = (getter: Getter): Getter =>
  getter._tag === "TransformEffect"
    ? SchemaGetter.transformEffect((input, options) =>
        // The cast is right, because neither getter needs a service.
        Effect.runSyncExit(getter.transform(input, options) as Effect.Effect<unknown>)
      )
    : getter

/** Returns the Schema itself if it has no JSON text. */
export const withEagerJson = (schema: Schema.Constraint): Schema.Constraint => {
  let hasJson = false
  const rewriteLink = (link: SchemaAST.Link): SchemaAST.Link => {
    const { transformation } = link
    if (transformation._tag === "Middleware" || !isJson(transformation.decode, transformation.encode)) return link
    hasJson = true
    const getters = { decode: eager(transformation.decode), encode: eager(transformation.encode) }
    return copy(link, { transformation: copy(transformation, getters) })
  }
  const ast = rewriteAll(schema.ast, (node) =>
    changed(node, { encoding: node.encoding && mapOrSame(node.encoding, rewriteLink) })
  )
  return hasJson ? Schema.make<Schema.Top>(ast) : schema
}
