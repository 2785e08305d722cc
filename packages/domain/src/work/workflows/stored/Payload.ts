/** The payload with which a parent starts a child, and its comparison with the payload in that child's journal. */
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { isSameValue } from "../../../backend/content.ts"
import * as Secrets from "../../../core/values/Secrets.ts"
import * as Tx from "../../../stm/Tx.ts"
import { jsonCodec } from "./outcomes.ts"

export interface Payload {
  readonly json: Schema.Json
  /** Says in words how a stored payload differs from this one. Returns `undefined` if it does not. */
  readonly differenceFrom: (stored: Schema.Json) => Effect.Effect<string | undefined>
}

/** Returns the fields of a payload under today's Schema, both decoded and encoded. */
const read = Effect.fnUntraced(function* (schema: Schema.Constraint, json: Schema.Json) {
  const { decode, encode } = jsonCodec(schema)
  const decoded: Record<string, unknown> = yield* decode(json)
  const encoded: Record<string, unknown> = Object(Secrets.unlabelled(yield* encode(decoded)))
  return { decoded, encoded }
})

/**
 * A field is the same if either of its forms is. An encrypted field has other JSON each time, and only the JSON shows the
 * private fields of a class.
 */
const difference = Effect.fnUntraced(
  function* (schema: Schema.Constraint, stored: Schema.Json, json: Schema.Json) {
    if (isSameValue(stored, json, "asStored")) return undefined
    const [old, next] = [yield* read(schema, stored), yield* read(schema, json)]
    const isSame = (name: string) =>
      isSameValue(old.decoded[name], next.decoded[name], "asStored") ||
      (name in old.encoded && isSameValue(old.encoded[name], next.encoded[name], "asStored"))
    const field = Object.keys({ ...old.decoded, ...next.decoded }).find((name) => !isSame(name))
    return field === undefined ? undefined : `${JSON.stringify(field)} differs`
  },
  Effect.orElseSucceed(() => "this code can't read the old one")
)

export const make = Effect.fnUntraced(function* (schema: Schema.Constraint, value: unknown): Effect.fn.Return<Payload> {
  const json = yield* Effect.orDie(jsonCodec(schema).encode(value))
  // The comparison runs in a commit of the run, but only the caller has the services of the Schema.
  const context = yield* Effect.context<never>()
  return {
    json,
    differenceFrom: (stored) => Effect.provideContext(Tx.outside(difference(schema, stored, json)), context)
  }
})
