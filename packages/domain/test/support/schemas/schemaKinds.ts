/** Schemas with transformations, as applications have them. Their values take other paths than those of plain structs. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"

export const withDefault = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))

/** Has the values of `schema`, but its codec suspends for those that `waitsFor` chooses, in both directions. */
export const waiting = <A>(
  schema: Schema.Codec<A, unknown>,
  waitsFor: (value: A) => boolean = () => true
): Schema.Codec<A, unknown> => {
  const wait = SchemaGetter.transformEffect((value: A) =>
    waitsFor(value) ? Effect.as(Effect.yieldNow, value) : Effect.succeed(value)
  )
  return schema.pipe(Schema.decodeTo(Schema.toType(schema), { decode: wait, encode: wait }))
}
