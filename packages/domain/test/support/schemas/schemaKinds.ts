/** Schemas with transformations, as applications have them. Their values take other paths than those of plain structs. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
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

/** Makes a Schema with the same values as the given one, which stores them in another way. */
export type SchemaKind = <A>(schema: Schema.Codec<A, unknown>) => Schema.Codec<A, unknown>

const inClass: SchemaKind = <A>(schema: Schema.Codec<A, unknown>) => {
  class Box extends Schema.Class<Box>("Box")({ value: schema as Schema.Codec<any, unknown>, plan: withDefault }) {}
  return Box.pipe(
    Schema.decodeTo(Schema.toType(schema), {
      decode: SchemaGetter.transform(({ value }: Box): A => value),
      encode: SchemaGetter.transform((value: A) => new Box({ value, plan: "paid" }))
    })
  )
}

export const schemaKinds: Readonly<Record<string, SchemaKind>> = {
  "a class with a default": inClass,
  "a codec that waits": waiting
}

export const CurrentKind = Context.Reference<SchemaKind>("test/CurrentKind", { defaultValue: () => (schema) => schema })

/** For the values of a law's collection: `schema`, or its equivalent of the kind with which the suite runs the law. */
export const ofKind: SchemaKind = (schema) => Fiber.getCurrent()?.getRef(CurrentKind)(schema) ?? schema
