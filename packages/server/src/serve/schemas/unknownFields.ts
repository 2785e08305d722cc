/**
 * Keeps an older client from losing fields that only the server knows. The client reads a value without them, so its
 * write would remove them. The server therefore merges the write with the stored value. If that has fields which
 * the server lacks, too, the collection keeps those. `collections/writes/sentFields.ts` handles a newer client.
 *
 * For example, the store has `{ n: 0, note: "x" }`, and a client that lacks `note` writes `{ n: 1 }`:
 *
 * 1. `findUnknown` encodes the stored value as the client knows it, `{ n: 0 }`, and whole. The two differ by `note`.
 * 2. `mergeAt` applies the change from `{ n: 0 }` to `{ n: 1 }` to the whole value. That gives `{ n: 1, note: "x" }`.
 * 3. `readsAsSent` verifies that the client would read this as `{ n: 1 }`. The server then writes it.
 *
 * If these objects are elements of an array, step 2 can't tell an edited element from a new one. The write then fails.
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

type Outcome =
  | { readonly _tag: "Write"; readonly value: unknown }
  /** The merge can't tell where the unknown field at this path belongs in the new value. */
  | { readonly _tag: "FieldLost"; readonly path: ReadonlyArray<string | number> }
  /** A Schema has failed, as a check may with the kept fields. Or the client would not read back what it has sent. */
  | { readonly _tag: "Mismatch" }

type Refusal = Exclude<Outcome, { readonly _tag: "Write" }>

type Parser = (value: unknown, options?: Options) => Effect.Effect<unknown, unknown, any>

/** Tries without excess fields first. Otherwise a union may choose an earlier member, which drops some fields. */
const exactly = (parse: Parser) => (value: unknown, options?: Options) =>
  Effect.catch(parse(value, { ...options, onExcessProperty: "error" }), () => parse(value, options))

/** These encode only as far as the fields stay visible, so not to JSON text or a ciphertext (`Pairing.ts`). */
interface Parsers {
  readonly encodeWhole: Parser
  /** Drops the fields that the client lacks, and calls `onDrop` for each. Fails if the client rejects the value. */
  readonly encodeKnown: Parser
  readonly decode: Parser
}

const parsersAt = (client: ClientSchemas, { path = [], root = "value" }: Place): Parsers => {
  const whole = client.schemaAt([root, ...path], "whole")
  const known = client.schemaAt([root, ...path], "known")
  return {
    encodeWhole: exactly(Schema.encodeEffect(whole)),
    encodeKnown: exactly(Schema.encodeEffect(known)),
    decode: exactly(Schema.decodeEffect(whole))
  }
}

/** Returns the stored value encoded with and without the unknown fields, or `undefined` if there are none to keep. */
const findUnknown = Effect.fnUntraced(function* ({ decode, encodeKnown, encodeWhole }: Parsers, stored: unknown) {
  let hasDropped = false
  const known = yield* Effect.option(encodeKnown(stored, { onDrop: () => void (hasDropped = true) }))
  if (Option.isSome(known) && !hasDropped) return undefined
  // If this fails too, the server's own Schema is at fault, and the client may read the value. So refuse the write.
  const whole = yield* encodeWhole(stored)
  // A write replaces a value that its client can't read at all.
  if (Option.isNone(known)) return undefined
  // The unknown fields may have only their defaults. Decoding the call has already put those into the new value.
  const refilled = yield* Effect.option(decode(known.value))
  if (Option.exists(refilled, (each) => isSameValue(each, stored, "asStored"))) return undefined
  return { whole, known: known.value }
})

/** Returns `sent` with the unknown fields, or the path of one that has no place in it. All values are encoded. */
const mergeAt = ({ isItem }: Place, { known, whole }: Record<"known" | "whole", unknown>, sent: unknown) => {
  if (isItem !== true) return merge(whole, known, sent, false)
  // A position does not identify an item of a list, so that merges like an element of an array.
  return Result.mapBoth(merge([whole], [known], [sent], false), {
    onSuccess: (items) => (items as [unknown])[0],
    onFailure: (path) => path.slice(1)
  })
}

/**
 * Whether the client would read `merged` as `sent`. It may not, if the write has changed to another member of a union,
 * in which the client knows one of the kept fields.
 */
const readsAsSent = Effect.fnUntraced(function* ({ decode, encodeKnown }: Parsers, merged: unknown, sent: unknown) {
  const read = yield* encodeKnown(merged)
  if (isSameValue(read, sent, "asStored")) return true
  // A field may be encrypted, and so be encoded differently each time. So decoding has the last word.
  return looksSame(yield* decode(read), yield* decode(sent), "asStored")
})

/** Runs the three steps. If a Schema fails or throws, so does this, and the caller takes that for a `Mismatch`. */
const decide = Effect.fnUntraced(function* (
  client: ClientSchemas,
  stored: unknown,
  value: unknown,
  place: Place
): Effect.fn.Return<Outcome, unknown, any> {
  const parsers = parsersAt(client, place)
  const found = yield* findUnknown(parsers, stored)
  if (found === undefined) return { _tag: "Write", value }
  const sent = yield* parsers.encodeKnown(value)
  const result = mergeAt(place, found, sent)
  if (Result.isFailure(result)) return { _tag: "FieldLost", path: result.failure }
  const merged = yield* parsers.decode(result.success)
  return (yield* readsAsSent(parsers, merged, sent)) ? { _tag: "Write", value: merged } : { _tag: "Mismatch" }
})

const errorOf = (name: string, { key, path = [], root = "value" }: Place, refusal: Refusal) => {
  const subject = `The ${root}${key === undefined ? "" : ` at ${format(key)}`} of ${JSON.stringify(name)}`
  const what =
    refusal._tag === "Mismatch"
      ? "has fields that this client does not know. With them, its write does not match the server's Schema"
      : `has the field ${[...path, ...refusal.path].join(".")}, which this client does not know and its write would lose`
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
    // A `set` also replaces a value that the server can't read. An update, which has read the value, fails instead.
    const stored = yield* place.wasRead === true
      ? read
      : Effect.catchReason(read, "StoreError", "Undecodable", () => Effect.succeedNone)
    // A write of `undefined` removes the value, such as a part of a document, and its unknown fields with it.
    if (Option.isNone(stored) || value === undefined) return value
    if (client === "opaque") return yield* outdated(name, "the server can't tell which fields the client knows")
    const outcome = yield* Effect.orElseSucceed(
      catchDecoderDefect(decide(client, stored.value, value, place), Effect.fail),
      (): Outcome => ({ _tag: "Mismatch" })
    )
    return outcome._tag === "Write" ? outcome.value : yield* errorOf(name, place, outcome)
  })
}
