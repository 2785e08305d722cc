/**
 * The maps that contain the requests to the entities of an Effect cluster, and their replies. `Messages.ts` works on
 * them. A request is *open* while it has no final reply, and all its chunks are acknowledged. `inbox` here is unrelated
 * to the inbox of job queues.
 *
 * | map | key | value |
 * | --- | --- | --- |
 * | `requests` | request | the request with everything but the chunks of its stream |
 * | `chunks` | request, number | a chunk |
 * | `inbox` | shard, time, request | its entity and the ids of its messages, while the request is open |
 *
 * The time in the inbox is that of a delayed delivery, or 0.
 */
import * as Snowflake from "effect/cluster/Snowflake"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import { removeByKeys } from "../../data/collections/base/removeByKeys.ts"
import * as DMap from "../../data/collections/map/DMap.ts"
import * as Requests from "../../core/effect/requests.ts"
import type { Store } from "../../stm/store/Store.ts"
import type { Transaction } from "../../stm/kernel/Transaction.ts"
import * as Tx from "../../stm/Tx.ts"
import { readMany } from "./readMany.ts"

type StoredRequest = Requests.StoredRequest

const Json = Schema.Struct({ id: Schema.String, json: Schema.String })
const StoredRequest = Schema.Struct({
  shard: Schema.String,
  entityType: Schema.String,
  entityId: Schema.String,
  json: Schema.String,
  primaryKey: Schema.NullOr(Schema.String),
  deliverAtMillis: Schema.NullOr(Schema.Number),
  chunks: Schema.Int,
  acknowledged: Schema.Int,
  acknowledgement: Schema.NullOr(Json),
  interrupts: Schema.Array(Json),
  exit: Schema.NullOr(Json),
  late: Schema.Array(Json)
})
const InboxEntry = Schema.Struct({
  entityType: Schema.String,
  entityId: Schema.String,
  messageIds: Schema.Array(Schema.String)
})

export type Mailbox = ReturnType<typeof make>

export const make = (name: string) => {
  const requests = DMap.indexed(`${name}/requests`, {
    partitionBy: "local",
    key: Schema.BigInt,
    value: StoredRequest,
    indexes: {
      primaryKey: { key: Schema.String, of: ({ primaryKey }) => (primaryKey === null ? [] : [primaryKey]) },
      entity: {
        key: Schema.Tuple([Schema.String, Schema.String]),
        of: ({ entityId, entityType }) => [[entityType, entityId] as const]
      },
      /** By the time of the exit, in milliseconds since 1970. */
      answered: {
        key: Schema.Tuple([Schema.String, Schema.Number]),
        of: ({ entityType, exit }) =>
          exit === null ? [] : [[entityType, Snowflake.timestamp(Snowflake.Snowflake(exit.id))] as const]
      }
    }
  })
  const chunks = DMap.make(`${name}/chunks`, {
    key: Schema.Tuple([Schema.BigInt, Schema.Int]),
    value: Json,
    partitionBy: "local"
  })
  const inbox = DMap.make(`${name}/inbox`, {
    partitionBy: "local",
    key: Schema.Tuple([Schema.String, Schema.Number, Schema.BigInt]),
    value: InboxEntry
  })

  const inboxKeyOf = (id: bigint, { deliverAtMillis, shard }: StoredRequest) =>
    [shard, deliverAtMillis ?? 0, id] as const

  const storeRequest = (id: bigint, before: StoredRequest | undefined, after: StoredRequest) =>
    Effect.gen(function* () {
      yield* requests.set(id, after)
      if (Requests.isOpen(after)) {
        const messageIds = Requests.messagesOf(String(id), after).map((message) => message.id)
        yield* inbox.set(inboxKeyOf(id, after), { entityType: after.entityType, entityId: after.entityId, messageIds })
      } else if (before !== undefined && Requests.isOpen(before)) yield* inbox.removeMany([inboxKeyOf(id, after)])
    })

  return {
    requests,
    chunks,
    inbox: readMany(inbox).ranges,
    getMany: readMany(requests).get,

    /** Adds a request, within a transaction. */
    add: (id: bigint, request: StoredRequest) => storeRequest(id, undefined, request),

    /** Changes a request. Does nothing if it was deleted, or if `f` returns `undefined`. */
    change: <E>(
      id: bigint,
      f: (request: StoredRequest) => Effect.Effect<StoredRequest | undefined, E, Store | Transaction>
    ): Effect.Effect<void, E | StoreError, Store> =>
      Tx.transact(
        Effect.gen(function* () {
          const before = Option.getOrUndefined(yield* requests.get(id))
          const after = before === undefined ? undefined : yield* f(before)
          if (after !== undefined) yield* storeRequest(id, before, after)
        })
      ),

    /** Deletes requests with their replies, within a transaction. */
    removeAll: (all: ReadonlyArray<readonly [id: bigint, request: StoredRequest]>) =>
      Effect.gen(function* () {
        yield* requests.removeMany(all.map(([id]) => id))
        yield* inbox.removeMany(all.map(([id, request]) => inboxKeyOf(id, request)))
        for (const [id, request] of all) if (request.chunks > 0) yield* removeByKeys(chunks, { prefix: [id] })
      })
  }
}
