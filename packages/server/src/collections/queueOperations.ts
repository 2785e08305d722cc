/**
 * The operations that queues offer over RPC. In the functions here, `h` is the handle of the queue, and `p` the input
 * of the call.
 *
 * An operation that may wait has two calls. One does it, or returns `None` if it would have to wait. The other ends in
 * `Ready`, and waits until the first would succeed. So a caller that is interrupted while it waits has taken nothing.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Tx from "@weft/domain/Tx"
import type { Stamp } from "@weft/domain/core/keys/Key"
import { changeOf, timeToLive, wire, type Wire } from "../protocol/Wire.ts"
import { rpc, limitField, optionsOf, changesPayload, type OperationTable } from "./call.ts"

/** Ends a transaction that would have succeeded, so that it changes nothing. */
class Ready extends Data.TaggedError("Ready")<{ readonly result: unknown }> {}

/** Runs the operation, or returns `None` if it would have to wait. Inside a transaction. */
const orNone = (operation: Effect.Effect<any, any, any>): Effect.Effect<any, any, any> =>
  Tx.orElse(Effect.asSome(operation), () => Effect.succeedNone)

/**
 * Waits until the operation would succeed, and changes nothing. Inside a transaction, which it ends with `Ready` and
 * the result.
 */
export const untilReady = (operation: Effect.Effect<any, any, any>): Effect.Effect<never, any, any> =>
  Effect.flatMap(operation, (result) => new Ready({ result }))

/** Turns the error `Ready` into the result that it contains. */
export const unwrapReady = <E, R>(
  waited: Effect.Effect<never, E | Ready, R>
): Effect.Effect<unknown, Exclude<E, Ready>, R> =>
  Effect.catchIf(
    waited as Effect.Effect<never, E | Ready, R>,
    (error): error is E & Ready => error instanceof Ready,
    ({ result }) => Effect.succeed(result)
  ) as Effect.Effect<unknown, Exclude<E, Ready>, R> // `catchIf` narrows a type parameter no further

/** Converts options from the wire to `PriorityOptions`. */
const toOfferOptions = (payload: Parameters<typeof optionsOf>[0] & { readonly priority?: number }) => ({
  ...optionsOf(payload),
  priority: payload.priority
})

/** Also for priority queues. Others ignore the priority. */
export const queueOperations = (schema: Schema.Constraint, stamp: Wire<Stamp>): OperationTable => {
  const value = wire<any>(schema)
  const values = Schema.Array(value)
  const offering = {
    delayMillis: Schema.optionalKey(Schema.Number),
    priority: Schema.optional(Schema.Number),
    ...timeToLive
  }
  /** `schema` is the number of the schema that the item was written under. `bytes` is the item as it is stored. */
  const undelivered = Schema.Array(
    Schema.Struct({
      stamp,
      value: Schema.Option(value),
      deliveries: Schema.Int,
      failure: Schema.UndefinedOr(Schema.String),
      dueMillis: Schema.UndefinedOr(Schema.Number),
      schema: Schema.Int,
      bytes: Schema.Uint8ArrayFromBase64
    })
  )
  /** Which dead letters: the oldest, up to this number, or those with these stamps. */
  const which = { which: Schema.optionalKey(Schema.Union([Schema.Int, Schema.Array(stamp)])) }
  const between = { min: Schema.Int, max: Schema.Int }
  return {
    offer: rpc(
      "write",
      { value, ...offering },
      Schema.Option(Schema.Boolean),
      (h, p) => orNone(h.offer(p.value, toOfferOptions(p))),
      { transact: true }
    ),
    offerReady: rpc("wait", {}, Schema.Void, (h) =>
      Effect.flatMap(h.isFull as Effect.Effect<boolean>, (full) => untilReady(Tx.check(!full)))
    ),
    offerIfRoom: rpc("write", { value, ...offering }, Schema.Boolean, (h, p) =>
      h.offerIfRoom(p.value, toOfferOptions(p))
    ),
    offerAll: rpc(
      "write",
      { values, ...offering },
      Schema.Option(values),
      (h, p) => orNone(h.offerAll(p.values, toOfferOptions(p))),
      { transact: true }
    ),
    offerAllReady: rpc("wait", { values }, Schema.Void, (h, p) => untilReady(Effect.asVoid(h.offerAll(p.values)))),
    takeBetween: rpc("take", between, Schema.Option(values), (h, p) => orNone(h.takeBetween(p.min, p.max)), {
      transact: true
    }),
    takeBetweenReady: rpc("wait", between, Schema.Void, (h, p) =>
      untilReady(Effect.asVoid(h.takeBetween(p.min, p.max)))
    ),
    pollUpTo: rpc("take", { max: Schema.Int }, values, (h, p) => h.pollUpTo(p.max)),
    peek: rpc("read", {}, Schema.Option(value), (h) => h.peek),
    values: rpc("read", limitField, values, (h, p) => h.values(p.limit)),
    size: rpc("read", {}, Schema.Int, (h) => h.size),
    isEmpty: rpc("read", {}, Schema.Boolean, (h) => h.isEmpty),
    isFull: rpc("read", {}, Schema.Boolean, (h) => h.isFull),
    clear: rpc("write", {}, Schema.Void, (h) => h.clear),
    delayed: rpc("read", limitField, undelivered, (h, p) => h.delayed(p.limit)),
    deadLetters: rpc("read", { ...limitField, after: Schema.optionalKey(stamp) }, undelivered, (h, p) =>
      h.deadLetters(p)
    ),
    reviveDeadLetters: rpc("write", which, Schema.Int, (h, p) => h.reviveDeadLetters(p.which)),
    clearDeadLetters: rpc("write", which, Schema.Int, (h, p) => h.clearDeadLetters(p.which)),
    changes: rpc("feed", changesPayload, changeOf(stamp, value), (h, p) => h.changes(p))
  }
}
