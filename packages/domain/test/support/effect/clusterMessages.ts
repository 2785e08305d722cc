/**
 * Makes messages for tests of a cluster: those that Effect's `Sharding` sends to an entity, and the replies to them.
 */
import * as Context from "effect/Context"
import * as DeliverAt from "effect/cluster/DeliverAt"
import * as EntityAddress from "effect/cluster/EntityAddress"
import * as EntityId from "effect/cluster/EntityId"
import * as EntityType from "effect/cluster/EntityType"
import * as Envelope from "effect/cluster/Envelope"
import * as Message from "effect/cluster/Message"
import * as Reply from "effect/cluster/Reply"
import * as ShardId from "effect/cluster/ShardId"
import * as Snowflake from "effect/cluster/Snowflake"
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Headers from "effect/http/Headers"
import * as Option from "effect/Option"
import * as PrimaryKey from "effect/PrimaryKey"
import * as Rpc from "effect/rpc/Rpc"
import * as Schema from "effect/Schema"

class Payload extends Schema.Class<Payload>("Payload")({ n: Schema.Int, key: Schema.String, atMillis: Schema.Number }) {
  [PrimaryKey.symbol](): string {
    return this.key
  }
  [DeliverAt.symbol](): DateTime.DateTime {
    return DateTime.makeUnsafe(this.atMillis)
  }
}

/** Requests without a key, with a key and a time, and with a stream. */
const Plain = Rpc.make("Plain", { payload: Schema.Int, success: Schema.Int })
const Keyed = Rpc.make("Keyed", { payload: Payload, success: Schema.Int })
const Count = Rpc.make("Count", { payload: Schema.Int, success: Schema.Int, stream: true })

export const shard = ShardId.make("default", 7)

export const addressOf = (entityId: string, entityType = "Counter", shardId = shard) =>
  EntityAddress.make({ shardId, entityType: EntityType.make(entityType), entityId: EntityId.make(entityId) })

let ids = 1

/** Returns a new id, with a time in milliseconds since 1970. */
export const newId = (timestamp = 1_800_000_000_000): Snowflake.Snowflake =>
  Snowflake.Snowflake((BigInt(timestamp - Snowflake.constEpochMillis) << 22n) | BigInt(ids++))

const request =
  <R extends Rpc.Any>(rpc: R) =>
  (
    payload: Rpc.Payload<R>,
    address = addressOf("a"),
    // Every Rpc has annotations.
    { annotations } = rpc as R & Rpc.AnyWithProps
  ) =>
    new Message.OutgoingRequest<R>({
      envelope: Envelope.makeRequest<R>({
        requestId: newId(),
        address,
        tag: rpc._tag as Rpc.Tag<R>,
        payload,
        headers: Headers.empty
      }),
      context: Context.empty() as Context.Context<Rpc.Services<R>>,
      lastReceivedReply: Option.none(),
      rpc,
      respond: () => Effect.void,
      annotations
    })

/** Makes a request without a key. */
export const plain = request(Plain)
/** Makes a request with a key and a time. */
export const keyed = (n: number, key: string, address?: EntityAddress.EntityAddress, atMillis = 0) =>
  request(Keyed)(new Payload({ n, key, atMillis }), address)
/** Makes a request whose reply is a stream. */
export const count = request(Count)

type Request = Message.OutgoingRequest<any>

const withContext = ({ rpc }: Request, reply: Reply.Reply<any>): Reply.ReplyWithContext<any> =>
  new Reply.ReplyWithContext<any>({ reply, rpc, context: Context.empty() as Context.Context<any> })

/** Makes the last reply to a request. */
export const exit = (message: Request, value: number | undefined, id = newId()) =>
  withContext(message, new Reply.WithExit({ id, requestId: message.envelope.requestId, exit: Exit.succeed(value) }))

/** Makes a reply with one part of a stream. */
export const chunk = (message: Request, sequence: number, id = newId()) =>
  withContext(
    message,
    new Reply.Chunk({ id, requestId: message.envelope.requestId, sequence, values: [sequence as never] })
  )

/** Makes the client's message that it has received a part of a stream. */
export const acknowledgement = (message: Request, replyId: Snowflake.Snowflake) => {
  const { address, requestId } = message.envelope
  return new Message.OutgoingEnvelope({
    envelope: new Envelope.AckChunk({ id: newId(), address, requestId, replyId }),
    rpc: Count
  })
}

/** Makes the client's message that interrupts a request. */
export const interrupt = ({ envelope: { address, requestId } }: Request) =>
  Message.OutgoingEnvelope.interrupt({ address, id: newId(), requestId })
