/**
 * Keeps an older client from losing fields that only the server knows. The client reads a value without them, so its
 * write would remove them. The server therefore merges the write with the stored value. Its own handle then does the
 * same for the fields of a release that is newer still. `collections/writes/sentFields.ts` has the opposite case.
 */
import * as Effect from "effect/Effect"
import { format } from "effect/Formatter"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { permissionsMap } from "@weft/domain/core/SystemKeys"
import { merge } from "@weft/domain/internal"
import { isSameValue, looksSame } from "@weft/domain/internal/client"
import { undecodable } from "@weft/domain/internal/errors"
import type { Merge, Place } from "../../collections/Kind.ts"
import { outdated } from "../../protocol/calls/signatures.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import type { Client, ClientSchemas } from "./ClientSchemas.ts"
import type { Options } from "./Pairing.ts"

type Parser = (value: unknown, options?: Options) => Effect.Effect<unknown, unknown, any>

/** Tries without excess fields first. Otherwise a union may choose an earlier member, which drops some fields. */
const exactly = (parse: Parser) => (value: unknown, options?: Options) =>
  Effect.catch(parse(value, { ...options, onExcessProperty: "error" }), () => parse(value, options))

/** Returns the value to write, or the path of an unknown field that has no place in it, if known. */
const merged = Effect.fnUntraced(function* (client: ClientSchemas, stored: unknown, value: unknown, place: Place) {
  const { isItem, path = [], root = "value" } = place
  const [whole, known] = (["whole", "known"] as const).map((purpose) => client.schemaAt([root, ...path], purpose))
  const [encodeKnown, decode] = [exactly(Schema.encodeEffect(known!)), exactly(Schema.decodeEffect(whole!))]
  let hasUnknown = false
  const seen = yield* Effect.option(encodeKnown(stored, { onDrop: () => void (hasUnknown = true) }))
  if (Option.isSome(seen) && !hasUnknown) return Result.succeed(value)
  const all = yield* exactly(Schema.encodeEffect(whole!))(stored)
  // Only the client's tests have failed. A write replaces a value that its client can't read at all.
  if (Option.isNone(seen)) return Result.succeed(value)
  // Decoding the call has filled in the defaults of the unknown fields. They may be all that the stored value has.
  const refilled = yield* Effect.option(decode(seen.value))
  if (Option.exists(refilled, (each) => isSameValue(each, stored, "asStored"))) return Result.succeed(value)
  // A position does not identify an item of a list, so that merges like an element of an array.
  const wrap = (side: unknown) => (isItem === true ? [side] : side)
  const next = yield* encodeKnown(value)
  const result = merge(wrap(all), wrap(seen.value), wrap(next), false)
  if (Result.isFailure(result)) return Result.fail(result.failure.slice(isItem === true ? 1 : 0))
  const written = yield* decode(isItem === true ? (result.success as [unknown])[0] : result.success)
  // The client must read what it has sent. A cipher encodes that differently each time, so decoding has the last word.
  const read = yield* encodeKnown(written)
  if (isSameValue(read, next, "asStored") || looksSame(yield* decode(read), yield* decode(next), "asStored"))
    return Result.succeed(written)
  return Result.fail(undefined)
})

const wouldLose = (
  name: string,
  { key, path = [], root = "value" }: Place,
  field: ReadonlyArray<string | number> | undefined
) => {
  const subject = `The ${root}${key === undefined ? "" : ` at ${format(key)}`} of ${JSON.stringify(name)}`
  const what =
    field === undefined
      ? "has fields that this client does not know. With them, its write does not match the server's Schema"
      : `has the field ${[...path, ...field].join(".")}, which this client does not know and its write would lose`
  const advice = "Use a newer client, or discard what this one does not know by getAndSet or remove"
  return undecodable(`${subject} ${what}. Nothing was written. ${advice}`, { key: name })
}

/**
 * Returns how to merge the writes of a client, or `undefined` if it knows all fields. Permissions are never merged,
 * because an unknown field may grant something.
 */
export const mergeOf = (name: string, client: Client): Merge | undefined => {
  if (client === "equal" || (client !== "opaque" && client.knowsAll) || name === permissionsMap) return undefined
  return Effect.fnUntraced(function* (read: Effect.Effect<Option.Option<unknown>, any, any>, value: any, place: Place) {
    // A `set` also replaces a value that the server can't read.
    const stored = yield* place.wasRead === true
      ? read
      : Effect.catchReason(read, "StoreError", "Undecodable", () => Effect.succeedNone)
    if (Option.isNone(stored) || value === undefined) return value
    if (client === "opaque") return yield* outdated(name, "the server can't tell which fields the client knows")
    const result = yield* Effect.mapError(
      catchDecoderDefect(merged(client, stored.value, value, place), Effect.fail),
      () => wouldLose(name, place, undefined)
    )
    return Result.isSuccess(result) ? result.success : yield* wouldLose(name, place, result.failure)
  })
}
