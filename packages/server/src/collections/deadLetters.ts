/** The dead letters of queues and tuple spaces over RPC: their rows in a table, and the methods of a client's handle. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DQueue } from "@weft/domain/DQueue"
import { requireKnownOptions, withOptionalSelection } from "@weft/domain/internal/client"
import type { Remote } from "../client/Remote.ts"
import { omittable, StampWire, type Wire } from "../protocol/Wire.ts"
import { limitField } from "./fields.ts"
import { rpc, type Stub } from "./Kind.ts"

export type DeadLetterMethods<A, R> = Pick<DQueue<A, R>, "deadLetters" | "retryDeadLetters" | "removeDeadLetters">

/** `schema` is the number of the schema that the item was written under. `bytes` is the item as it is stored. */
export const undeliveredOf = <A>(value: Wire<A>) =>
  Schema.Array(
    Schema.Struct({
      stamp: StampWire,
      value: Schema.Option(value),
      unreadable: Schema.optional(Schema.String),
      deliveries: Schema.Int,
      failure: Schema.UndefinedOr(Schema.String),
      dueMillis: Schema.UndefinedOr(Schema.Number),
      schema: Schema.Int,
      bytes: Schema.Uint8ArrayFromBase64
    })
  )

/** `h` is a function, because a client builds the table without a collection. */
export const deadLetterTable = <A>(h: () => DeadLetterMethods<A, any>, value: Wire<A>) => {
  const page = { ...limitField, after: omittable(StampWire) }
  /** Which dead letters: the oldest, up to this number, or those with these stamps. */
  const which = { which: omittable(Schema.Union([Schema.Int, Schema.Array(StampWire)])) }
  const change = (method: "retryDeadLetters" | "removeDeadLetters") =>
    rpc("write", which, Schema.Int, (p) => ("which" in p ? h()[method](p.which) : h()[method]()))
  return {
    deadLetters: rpc("read", page, undeliveredOf(value), (p) => h().deadLetters(p)),
    retryDeadLetters: change("retryDeadLetters"),
    removeDeadLetters: change("removeDeadLetters")
  }
}

export const deadLetterMethods = <A>(
  send: Stub<ReturnType<typeof deadLetterTable<A>>>["send"]
): DeadLetterMethods<A, Remote> => ({
  deadLetters: (page = {}) =>
    Effect.andThen(
      requireKnownOptions("`deadLetters`", page, { after: true, limit: true }),
      send("deadLetters", { after: page.after, limit: page.limit })
    ),
  retryDeadLetters: withOptionalSelection("retryDeadLetters", (which) => send("retryDeadLetters", { which })),
  removeDeadLetters: withOptionalSelection("removeDeadLetters", (which) => send("removeDeadLetters", { which }))
})
