/**
 * Keeps an older server from losing fields that only its client knows. Decoding drops them, so the server would store the
 * value without them, and report success. So it refuses such a write. `KnownFields.ts` has the opposite case.
 */
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { JsonCodec } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { schemaMismatch } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Returns the path of a field that `sent` has, and `kept` lacks. */
const firstDropped = (sent: unknown, kept: unknown): string | undefined => {
  if (!Predicate.isObjectOrArray(sent) || !Predicate.isObjectOrArray(kept)) return undefined
  const keptParts = new Map(Object.entries(kept))
  for (const [key, part] of Object.entries(sent)) {
    // A set or a map may have fewer elements than were sent, because equal ones are joined.
    const below = keptParts.has(key) || Array.isArray(sent) ? firstDropped(part, keptParts.get(key)) : ""
    if (below !== undefined) return `.${key}${below}`
  }
  return undefined
}

/**
 * Decodes JSON, and returns the path of a field that this has dropped, if there is one. `matters` selects the part of the
 * JSON in which that counts. Without unknown fields, it costs no more than decoding.
 */
export const decodeNoticing = <A>(
  codec: Schema.Codec<A, Schema.Json, any, any>,
  json: unknown,
  matters: (json: unknown) => unknown = (all) => all
): Effect.Effect<{ readonly value: A; readonly dropped?: string | undefined }, Schema.SchemaError, any> =>
  Effect.catchEager(
    Effect.mapEager(Schema.decodeUnknownEffect(codec)(json, { onExcessProperty: "error" }), (value) => ({ value })),
    // A transformation of the application may drop fields on purpose. These come back when the value is encoded.
    () =>
      Effect.gen(function* () {
        const value = yield* Schema.decodeUnknownEffect(codec)(json)
        return { value, dropped: firstDropped(matters(json), yield* Schema.encodeEffect(codec)(value)) }
      })
  )

/** The decoded payloads that lack a field which was sent, each with the path of that field. */
const incomplete = sharedByCopies("incompletePayloads", () => new WeakMap<object, string>())

/**
 * Returns the Schema of the payload of a call that writes. A payload that the server can't decode gives the client no typed
 * error. So decoding only notes a dropped field, and the handler asks `refusalOf`. Unknown fields of the payload itself are
 * those of a newer version of Weft, and may be ignored.
 */
export const writePayload = (fields: Schema.Struct.Fields): Schema.Codec<object, unknown> => {
  const struct: Schema.Constraint = Schema.Struct(fields)
  let made: Schema.Codec<object, Schema.Json> | undefined
  // The cast is right: a payload is a struct, and the types of a served record allow no services.
  const codec = () => (made ??= JsonCodec.of(struct) as Schema.Codec<object, Schema.Json>)
  const known = (json: unknown) => Object.fromEntries(Object.entries(json as object).filter(([name]) => name in fields))
  const decode = (json: unknown) =>
    Effect.mapEager(decodeNoticing(codec(), json, known), ({ dropped, value }) => {
      if (dropped !== undefined) incomplete.set(value, dropped)
      return value
    }) as Effect.Effect<object, Schema.SchemaError>
  const withIssue = <A>(effect: Effect.Effect<A, Schema.SchemaError>) =>
    Effect.mapErrorEager(effect, ({ issue }) => issue)
  return Schema.Json.pipe(
    Schema.decodeTo(Schema.declare(Predicate.isObjectKeyword), {
      decode: SchemaGetter.transformEffect((json) => withIssue(decode(json))),
      encode: SchemaGetter.transformEffect((payload) => withIssue(Schema.encodeEffect(codec())(payload)))
    })
  )
}

export const wouldDrop = (collection: string, path: string): StoreError =>
  schemaMismatch(
    `The client has sent ${JSON.stringify(collection)} the field ${path.slice(1)}, which the server's Schema lacks, so it would be lost. ` +
      "Nothing was written. Deploy the new field to the servers first",
    { collection }
  )

/** Returns the error for a payload of `writePayload` that has lost a field. */
export const refusalOf = (collection: string, payload: unknown): StoreError | undefined => {
  const path = incomplete.get(payload as object)
  return path === undefined ? undefined : wouldDrop(collection, path)
}
