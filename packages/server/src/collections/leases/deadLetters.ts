/**
 * The dead letters of queues, tuple spaces and subscriptions over RPC: the operations that a server runs, and the
 * methods of a client's handle.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DQueue, Undelivered } from "@weft/domain/DQueue"
import type { DeadLetterPage } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { requireKnownOptions, withOptionalSelection } from "@weft/domain/internal/client"
import type { Remote } from "../../client/Remote.ts"
import { omittable, StampWire, wire, type Wire } from "../../protocol/Wire.ts"
import { limitField } from "../fields.ts"
import { type Call, rpc, type Stub } from "../Kind.ts"

/** The methods of a queue or a space, which lists its dead letters as `L`. */
export interface DeadLetterMethods<L, R> extends Pick<DQueue<unknown, R>, "retryDeadLetters" | "removeDeadLetters"> {
  readonly deadLetters: (page?: DeadLetterPage) => Effect.Effect<ReadonlyArray<L>, StoreError, R>
}

/** The fields that the dead letters of both kinds have. */
export const deadLetterFields = <A>(value: Wire<A>) => ({
  stamp: StampWire,
  value: Schema.Option(value),
  unreadable: Schema.optional(Schema.String),
  deliveries: Schema.Int,
  failure: Schema.UndefinedOr(Schema.String)
})

/** The Schema of a list of `Undelivered`. */
export const undeliveredList = <A>(value: Wire<A>) =>
  wire<ReadonlyArray<Undelivered<A>>>(
    Schema.Array(
      Schema.Struct({
        ...deadLetterFields(value),
        dueMillis: Schema.UndefinedOr(Schema.Number),
        schema: Schema.Int,
        bytes: Schema.Uint8ArrayFromBase64
      })
    )
  )

/**
 * `h` returns the server's handle. It is a function because a client builds this table too, and has no such handle.
 * `fields` are in each payload, and select that handle.
 */
export const deadLetterTable = <L, const F extends Schema.Struct.Fields = {}>(
  h: (payload: Schema.Struct.Type<F>) => DeadLetterMethods<L, any>,
  letters: Wire<ReadonlyArray<L>>,
  fields?: F
) => {
  const page = { ...limitField, after: omittable(StampWire) }
  /** Which dead letters: the oldest, up to this number, or those with these stamps. */
  const which = { which: omittable(Schema.Union([Schema.Int, Schema.Array(StampWire)])) }
  // The casts add `fields`, which the compiler can't follow through a spread.
  const of = (payload: object) => h(payload as Schema.Struct.Type<F>)
  const withFields = <P, A>(call: Call<P, A, never>) => call as unknown as Call<P & Schema.Struct.Type<F>, A, never>
  const change = (method: "retryDeadLetters" | "removeDeadLetters") =>
    withFields(
      rpc("write", { ...(fields as {}), ...which }, Schema.Int, (p) =>
        // The method itself refuses `undefined`.
        "which" in p ? of(p)[method](p.which!) : of(p)[method]()
      )
    )
  return {
    deadLetters: withFields(
      rpc("read", { ...(fields as {}), ...page }, letters, (p) => of(p).deadLetters({ after: p.after, limit: p.limit }))
    ),
    retryDeadLetters: change("retryDeadLetters"),
    removeDeadLetters: change("removeDeadLetters")
  }
}

export const deadLetterMethods = <L>(
  send: Stub<ReturnType<typeof deadLetterTable<L>>>["send"]
): DeadLetterMethods<L, Remote> => ({
  deadLetters: (page = {}) =>
    Effect.andThen(
      requireKnownOptions("`deadLetters`", page, { after: true, limit: true }),
      send("deadLetters", { after: page.after, limit: page.limit })
    ),
  retryDeadLetters: withOptionalSelection("retryDeadLetters", (which) => send("retryDeadLetters", { which })),
  removeDeadLetters: withOptionalSelection("removeDeadLetters", (which) => send("removeDeadLetters", { which }))
})
