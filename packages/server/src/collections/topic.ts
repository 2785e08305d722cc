/** Topics (`DTopic`) over RPC: the operations of the server, and the handle of a client. */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schema from "effect/Schema"
import type { DTopic, Message, Subscription } from "@weft/domain/DTopic"
import type { StoreKey } from "@weft/domain/extension"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { Remote } from "../client/Remote.ts"
import { StampWire, wire } from "../protocol/Wire.ts"
import { rpc, limitField, type OperationTable } from "./call.ts"
import { untilReady } from "./queueOperations.ts"
import { type Listen, type Send, limitPayload } from "./Send.ts"

const Last = Schema.Struct({ last: Schema.Int })
const From = Schema.Union([Schema.Literal("start"), StampWire, Last])

export const topicTable = (schema: Schema.Constraint, store: StoreKey<any>): OperationTable => {
  const value = wire<any>(schema)
  const message = Schema.Struct({ value, position: StampWire, hasMissed: Schema.Boolean })
  const name = { name: Schema.String }
  const from = { from: Schema.optional(From) }
  return {
    publishAll: rpc("write", { values: Schema.Array(value) }, Schema.Void, (h, p) => h.publishAll(p.values)),
    messages: rpc("feed", from, message, (h, p) => h.messages(p)),
    subscribe: rpc("write", { ...name, ...from }, Schema.Void, (h, p) => Effect.asVoid(h.subscribe(p.name, p))),
    next: rpc("wait", name, message, (h, p) => untilReady(h.subscription(p.name).take)),
    // Moves on only if the message is still the next one.
    done: rpc(
      "write",
      { ...name, position: StampWire },
      Schema.Void,
      (h, p) => {
        const taken = Effect.flatMap(h.subscription(p.name).take as Effect.Effect<Message<unknown>>, ({ position }) =>
          Equal.equals({ ...position }, { ...p.position }) ? Effect.void : new SubscriptionMoved()
        )
        const moved = Tx.transactWith(
          Tx.orElse(taken, () => Effect.void),
          { store }
        )
        return Effect.catchTag(moved, "Moved", () => Effect.void)
      },
      { transact: true }
    ),
    seek: rpc("write", { ...name, to: From }, Schema.Void, (h, p) => h.subscription(p.name).seek(p.to)),
    unsubscribe: rpc("write", name, Schema.Void, (h, p) => h.subscription(p.name).remove),
    subscriptions: rpc("read", {}, Schema.Array(Schema.String), (h) => h.subscriptions),
    values: rpc("read", limitField, Schema.Array(value), (h, p) => h.values(p.limit)),
    trim: rpc("write", { to: Schema.Union([StampWire, Last]) }, Schema.Void, (h, p) => h.trim(p.to))
  }
}

/** Somebody has moved the subscription in the meantime. */
class SubscriptionMoved extends Data.TaggedError("Moved")<{}> {}

/** Takes of a subscription join transactions, so a client has none. */
export type RemoteSubscription<A> = Omit<Subscription<A, Remote>, "take">

export interface RemoteTopic<in out A> extends Omit<DTopic<A, Remote>, "subscribe"> {
  readonly subscribe: (
    ...args: Parameters<DTopic<A, Remote>["subscribe"]>
  ) => Effect.Effect<RemoteSubscription<A>, StoreError, Remote>
}

export const topicHandle = (name: string, send: Send, listen: Listen): RemoteTopic<any> => {
  const publishAll = (values: Iterable<unknown>) => send("publishAll", { values: Array.from(values) })
  const subscription = (name: string): RemoteSubscription<any> => ({
    name,
    process: (handler) =>
      Effect.flatMap(send("next", { name }) as Effect.Effect<Message<any>, StoreError, Remote>, (message) =>
        Effect.tap(
          Effect.suspend(() => handler(message)),
          send("done", { name, position: message.position })
        )
      ),
    seek: (to) => send("seek", { name, to }),
    remove: send("unsubscribe", { name })
  })
  return {
    name,
    publish: (value) => publishAll([value]),
    publishAll,
    messages: (options) => listen(options, "messages"),
    subscribe: (name, options) => Effect.as(send("subscribe", { name, ...options }), subscription(name)),
    subscriptions: send("subscriptions"),
    values: (limit) => send("values", limitPayload(limit)),
    trim: (to) => send("trim", { to })
  }
}
