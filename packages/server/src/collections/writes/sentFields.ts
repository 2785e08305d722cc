/**
 * Keeps an older server from losing fields that only its client knows. Decoding drops them, so the server would store the
 * value without them, and report success. So it refuses such a call. `serve/schemas/unknownFields.ts` has the
 * opposite case.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaIssue from "effect/SchemaIssue"
import { JsonCodec } from "@weft/domain/internal"
import { unlessWriteOnly } from "@weft/domain/internal/client"
import { sharedByCopies } from "@weft/domain/internal/copies"
import type { StoreError } from "@weft/domain/StoreError"
import { isEncoded, UnencodablePayload } from "../../client/calls/fixedPayload.ts"
import { outdated } from "../../protocol/calls/signatures.ts"
import { argumentsOf, fieldsOf, type Payload } from "../../protocol/calls/payloads.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"

/** Returns the path of a field that `sent` has, and `kept` lacks. */
const firstDropped = (sent: unknown, kept: unknown): string | undefined => {
  if (!Predicate.isObjectOrArray(sent) || !Predicate.isObjectOrArray(kept)) return undefined
  const keptParts = new Map(Object.entries(kept))
  for (const [key, part] of Object.entries(sent)) {
    // An array may be a set or a map, which is shorter after decoding if it had equal elements. So a missing element of
    // an array does not count as dropped.
    const below = keptParts.has(key) || Array.isArray(sent) ? firstDropped(part, keptParts.get(key)) : ""
    if (below !== undefined) return `.${key}${below}`
  }
  return undefined
}

/** Like any defect on the server, a decoder's defect goes only to the log. It may reveal keys or decrypted data. */
const refuseAfterDefect = (defect: unknown) => {
  const message =
    "the server's decoder has thrown, perhaps because it lacks the client's key. The server's log has the details"
  return Effect.andThen(
    Effect.logWarning(
      "A call was refused, because a Schema has thrown while it decoded what the client sent",
      Cause.die(defect)
    ),
    Effect.fail(new Schema.SchemaError(new SchemaIssue.InvalidValue({ message })))
  )
}

/**
 * Decodes JSON, and also returns the path of a field that decoding has dropped, if there is one. `matters` selects the
 * part of the JSON in which to look for dropped fields. If there are no unknown fields, this costs no more than
 * decoding.
 */
export const decodeReportingDropped = <A, R>(
  codec: Schema.Codec<A, Schema.Json, R, R>,
  json: unknown,
  selectChecked: (json: unknown) => unknown = (all) => all
): Effect.Effect<{ readonly value: A; readonly dropped?: string | undefined }, Schema.SchemaError, R> =>
  catchDecoderDefect(
    Effect.catchEager(
      Effect.mapEager(Schema.decodeUnknownEffect(codec)(json, { onExcessProperty: "error" }), (value) => ({ value })),
      // Strict decoding has failed, but that proves no loss: a transformation of the application may drop fields on
      // purpose, and restore them when it encodes. So decode leniently, encode again, and compare.
      () =>
        Effect.gen(function* () {
          const value = yield* Schema.decodeUnknownEffect(codec)(json)
          return { value, dropped: firstDropped(selectChecked(json), yield* Schema.encodeEffect(codec)(value)) }
        })
    ),
    refuseAfterDefect
  )

/**
 * A payload that does not match its Schema is decoded to an empty object, its *stand-in*. This map has the reason for
 * the mismatch of each stand-in.
 */
const mismatches = sharedByCopies("misfitPayloads", () => new WeakMap<object, string>())

const mismatch = (why: string): object => {
  const standIn = {}
  mismatches.set(standIn, why)
  return standIn
}

/**
 * Returns a Schema for a payload that notices if decoding would lose a field.
 *
 * If decoding failed, `effect/rpc` would send the client a defect instead of a typed error. So this Schema always
 * succeeds, if need be with a stand-in, and the handler must check the payload with `refusalOf`.
 *
 * `areArguments` says that the fields are the arguments of an application's function or query. Otherwise they are
 * Weft's own, and unknown fields at the top level are ignored, because they come from a newer version of Weft.
 */
export const checkedPayload = (declared: Payload, areArguments: boolean): Schema.Codec<object, unknown> => {
  const fields = fieldsOf(declared)
  const struct: Schema.Constraint = areArguments ? argumentsOf(declared) : Schema.Struct(fields)
  let made: Schema.Codec<object, Schema.Json> | undefined
  // The cast is right: a payload is a struct, and the types of a served API allow no services.
  const codec = () => (made ??= JsonCodec.of(struct) as Schema.Codec<object, Schema.Json>)
  const known = (json: unknown) => Object.fromEntries(Object.entries(json as object).filter(([name]) => name in fields))
  const decode = (json: unknown) =>
    Effect.matchEager(decodeReportingDropped(codec(), json, areArguments ? undefined : known), {
      onFailure: ({ message }) => mismatch(message),
      onSuccess: ({ dropped, value }) => (dropped === undefined ? value : mismatch(whyDropped(dropped)))
    }) as Effect.Effect<object>
  const encode = (payload: object) =>
    isEncoded(payload)
      ? Effect.succeed(payload.json)
      : Effect.mapErrorEager(Schema.encodeEffect(codec())(payload), ({ issue }) => issue)
  // `effect/rpc` reports an invalid payload and an unreadable response as the same defect. A client tells them apart by
  // encoding the payload again, but only synchronously. So a Schema with effects marks its failure as
  // `UnencodablePayload`.
  const encodeToSend = (payload: object) => {
    const encoded = encode(payload)
    if (Exit.isExit(encoded as unknown)) return encoded
    return encoded.pipe(
      Effect.catch((issue) => Effect.die(new Schema.SchemaError(issue))),
      Effect.catchDefect((cause) => Effect.die(new UnencodablePayload({ cause })))
    )
  }
  const readBack = (payload: object) =>
    unlessWriteOnly(Effect.flatMap(Effect.orDie(encode(payload)), Schema.decodeUnknownEffect(codec())))
  return Schema.Json.pipe(
    Schema.decodeTo(Schema.declare(Predicate.isObjectKeyword, { encodePayload: encode, readBack }), {
      decode: SchemaGetter.transformEffect(decode),
      encode: SchemaGetter.transformEffect(encodeToSend)
    })
  )
}

const whyDropped = (path: string): string =>
  `the client sent the field ${path.slice(1)}, which the server's Schema lacks, so it would be lost`

export const wouldDrop = (collection: string, path: string): StoreError => outdated(collection, whyDropped(path))

/** Returns the error for a payload of `checkedPayload` that does not match. */
export const refusalOf = (name: string, payload: unknown): StoreError | undefined => {
  const why = mismatches.get(payload as object)
  return why === undefined ? undefined : outdated(name, why)
}
