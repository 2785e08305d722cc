/**
 * The maps that contain the requests to the entities of an Effect cluster, and their replies. `Messages.ts` works on
 * them. A request is *open* while it has no final reply, and all its chunks are acknowledged.
 *
 * | map | key | value |
 * | --- | --- | --- |
 * | `requests` | request | the request with everything but the chunks of its stream |
 * | `chunks` | request, number | a chunk |
 * | `order` | see `MessageOrder.ts` | the header of a message |
 */
import * as Snowflake from "effect/cluster/Snowflake"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import { removeByKeys } from "../../data/collections/base/removeByKeys.ts"
import * as DMap from "../../data/collections/map/DMap.ts"
import type * as Requests from "../../core/effect/requests.ts"
import type { Store } from "../../stm/store/Store.ts"
import type { Transaction } from "../../stm/kernel/Transaction.ts"
import * as Tx from "../../stm/Tx.ts"
import { MessageOrder } from "./MessageOrder.ts"

type StoredRequest = Requests.StoredRequest

const JsonMessage = Schema.Struct({ id: Schema.String, json: Schema.String })
const StoredRequest = Schema.Struct({
  shard: Schema.String,
  entityType: Schema.String,
  entityId: Schema.String,
  json: Schema.String,
  primaryKey: Schema.NullOr(Schema.String),
  deliverAtMillis: Schema.NullOr(Schema.Number),
  chunks: Schema.Int,
  acknowledged: Schema.Int,
  acknowledgement: Schema.NullOr(JsonMessage),
  interrupts: Schema.Array(JsonMessage),
  exit: Schema.NullOr(JsonMessage),
  late: Schema.Array(JsonMessage)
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
      /** Finished requests by the time of their final reply (`exit`), in milliseconds since 1970. */
      answered: {
        key: Schema.Tuple([Schema.String, Schema.Number]),
        of: ({ entityType, exit }) =>
          exit === null ? [] : [[entityType, Snowflake.timestamp(Snowflake.Snowflake(exit.id))] as const]
      }
    }
  })
  const chunks = DMap.make(`${name}/chunks`, {
    key: Schema.Tuple([Schema.BigInt, Schema.Int]),
    value: JsonMessage,
    partitionBy: "local"
  })
  const order = new MessageOrder(`${name}/order`)

  return {
    requests,
    chunks,
    order,

    /** Adds a request, within a transaction. */
    add: (id: bigint, request: StoredRequest) => Effect.andThen(requests.set(id, request), order.add(id, request)),

    /** Changes a request. Does nothing if it was deleted, or if `f` returns `undefined`. */
    change: <E>(
      id: bigint,
      f: (request: StoredRequest) => Effect.Effect<StoredRequest | undefined, E, Store | Transaction>
    ): Effect.Effect<void, E | StoreError, Store> =>
      Tx.transact(
        Effect.gen(function* () {
          const before = Option.getOrUndefined(yield* requests.get(id))
          const after = before === undefined ? undefined : yield* f(before)
          if (after === undefined) return
          yield* requests.set(id, after)
          yield* order.update(id, after)
        })
      ),

    /** Deletes requests with their replies, within a transaction. */
    removeAll: (all: ReadonlyArray<readonly [id: bigint, request: StoredRequest]>) =>
      Effect.gen(function* () {
        const ids = all.map(([id]) => id)
        yield* requests.removeMany(ids)
        yield* order.remove(ids)
        for (const [id, request] of all) if (request.chunks > 0) yield* removeByKeys(chunks, { prefix: [id] })
      })
  }
}
