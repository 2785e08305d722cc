/**
 * Reads the type tags of 634d63edc, whose JSON is still in stores and exports. That release did not escape records.
 * Instead, a record got a type tag as soon as its union had any, and that shifted the numbers of its neighbours:
 *
 * | member of `Union([Record, Struct])` | former tag | current tag |
 * | ----------------------------------- | ---------- | ----------- |
 * | the record                          | `object`   | none        |
 * | the struct                          | `object 2` | `object`    |
 *
 * So a tag can have two owners. The current one gets the value if it reads all of it, because it still writes that tag.
 */
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaParser from "effect/SchemaParser"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { escape, formsOf, hasFieldsOf, isRecord, isTypeTag, type Rules, typeTagForm, typeTagKey } from "./forms.ts"

type AST = SchemaAST.AST
type Json = Schema.Json

/** The name in the type tag of each member that has one. */
export type TagNames = ReadonlyMap<AST, string>

export const formerRules: Rules = {
  formsOf: (ast) => {
    const forms = formsOf(ast)
    return forms.every(({ type }) => type === "object") ? forms.filter((form) => form !== typeTagForm) : forms
  },
  isMistakenFor: hasFieldsOf
}

/** Returns a function that gives the bare JSON of a member the tag that it has now. */
const taggerOf = (member: AST, name: string | undefined) => {
  const inner = formsOf(member).every(isRecord) ? escape : identity<Json>
  return (json: Json): Json => (name === undefined ? inner(json) : { [typeTagKey]: name, value: inner(json) })
}

/**
 * Returns the conversion from either JSON of a union to its current one, or `undefined` if they are the same. `union`
 * reads the current JSON.
 */
export const fromFormerTags = (union: AST, members: ReadonlyArray<AST>, former: TagNames, current: TagNames) => {
  const moved = members.filter((member) => former.get(member) !== current.get(member))
  if (moved.length === 0) return undefined
  const taggers = Map.groupBy(
    moved.map((member) => ({ name: former.get(member), tag: taggerOf(member, current.get(member)) })),
    ({ name }) => name
  )
  const currentNames = new Set([undefined, ...current.values()])
  const firstWhole = firstReadWholeBy(union)
  // Each trial parses the inner values again. Without this memory, a recursive union would take exponential time.
  const converted = new WeakMap<object, Json>()
  const decode = (json: Json): Effect.Effect<Json> => {
    const [name, bare] = isTypeTag(json) ? [json[typeTagKey], json.value] : [undefined, json]
    const readings = taggers.get(name)?.map(({ tag }) => tag(bare))
    if (readings === undefined) return Effect.succeed(json)
    const key = Predicate.isObjectOrArray(json) ? json : {}
    if (converted.has(key)) return Effect.succeed(converted.get(key)!)
    return Effect.mapEager(firstWhole([json, ...readings], currentNames.has(name) ? json : readings[0]!), (whole) => {
      converted.set(key, whole)
      return whole
    })
  }
  return SchemaTransformation.transformEffect<Json, Json>({ decode, encode: Effect.succeed })
}

/** Returns a function that picks the first JSON that a union reads without dropping a field. */
const firstReadWholeBy = (union: AST) => {
  const codec = Schema.toCodecJson(Schema.make<Schema.Codec<unknown>>(union))
  const parse = SchemaParser.decodeUnknownEffect(codec, { onExcessProperty: "error" })
  const pick = ([first, ...rest]: ReadonlyArray<Json>, otherwise: Json): Effect.Effect<Json> =>
    first === undefined
      ? Effect.succeed(otherwise)
      : Effect.catchEager(
          Effect.mapEager(parse(first), () => first),
          () => pick(rest, otherwise)
        )
  return pick
}
