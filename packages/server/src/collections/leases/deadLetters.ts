/**
 * The dead letters of queues and tuple spaces over RPC: the operations that a server runs, and the methods of a
 * client's handle.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { DQueue } from "@weft/domain/DQueue"
import type { DeadLetterPage } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { requireKnownOptions, withOptionalSelection } from "@weft/domain/internal/client"
import type { Remote } from "../../client/Remote.ts"
import { omittable, StampWire, type Wire } from "../../protocol/Wire.ts"
import { limitField } from "../fields.ts"
import { rpc, type Stub } from "../Kind.ts"

/** The methods of a queue or a space, which lists its dead letters as `L`. */
interface DeadLetterMethods<L, R> extends Pick<DQueue<unknown, R>, "retryDeadLetters" | "removeDeadLetters"> {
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

/** `h` returns the server's handle. It is a function because a client builds this table too, and has no such handle. */
export const deadLetterTable = <L>(h: () => DeadLetterMethods<L, any>, letters: Wire<ReadonlyArray<L>>) => {
  const page = { ...limitField, after: omittable(StampWire) }
  /** Which dead letters: the oldest, up to this number, or those with these stamps. */
  const which = { which: omittable(Schema.Union([Schema.Int, Schema.Array(StampWire)])) }
  const change = (method: "retryDeadLetters" | "removeDeadLetters") =>
    rpc("write", which, Schema.Int, (p) => ("which" in p ? h()[method](p.which) : h()[method]()))
  return {
    deadLetters: rpc("read", page, letters, (p) => h().deadLetters(p)),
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
