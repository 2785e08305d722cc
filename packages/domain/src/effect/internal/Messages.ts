/**
 * Saves the messages of an Effect cluster in a Weft store, and hands them to the runner that owns their shard. Each
 * operation is one transaction. `encodedStorage.ts` gives Effect these operations. A reply is a *chunk* of a stream, or
 * the *exit* that ends its request.
 */
import type * as Envelope from "effect/cluster/Envelope"
import * as MessageStorage from "effect/cluster/MessageStorage"
import type * as Reply from "effect/cluster/Reply"
import * as ShardId from "effect/cluster/ShardId"
import * as Snowflake from "effect/cluster/Snowflake"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreError } from "../../backend/StoreError.ts"
import { removeByKeys } from "../../data/collections/base/removeByKeys.ts"
import * as Requests from "../../core/effect/requests.ts"
import type { Store } from "../../stm/store/Store.ts"
import * as Tx from "../../stm/Tx.ts"
import { DeliveredMessages, entityKey } from "./DeliveredMessages.ts"
import * as Mailbox from "./Mailbox.ts"
import type { Header } from "./MessageOrder.ts"
import type { ShardLocks } from "./ShardLocks.ts"
import { shortKey } from "./shortKey.ts"

type Encoded = MessageStorage.Encoded
type StoredRequest = Requests.StoredRequest

/** A message for an entity, with its own id and its request. */
type Message = Effect.Success<ReturnType<Encoded["unprocessedMessages"]>>[number] & {
  readonly id: string
  readonly request: StoredRequest
}

// The cast is right, because only encoded replies are stored in these fields.
const replyOf = ({ json }: Requests.Json): Reply.Encoded => JSON.parse(json) as Reply.Encoded
export const envelopeOf = ({ json }: Pick<Requests.Json, "json">) => JSON.parse(json) as Envelope.Encoded

class NotStored extends Data.TaggedError("NotStored")<{ readonly message: string }> {}

const notStored = (reply: Reply.Encoded, why: string) =>
  Effect.fail(new NotStored({ message: `The reply to request ${reply.requestId} was not stored: ${why}` }))

export class Messages {
  readonly mailbox: Mailbox.Mailbox
  readonly delivered = new DeliveredMessages()
  private readonly locks: ShardLocks

  constructor(name: string, locks: ShardLocks) {
    this.mailbox = Mailbox.make(name)
    this.locks = locks
  }

  // Requests ---------------------------------------------------------------------------------------------------------

  saveRequest({ deliverAt, envelope, primaryKey }: Parameters<Encoded["saveEnvelope"]>[0]) {
    const { requests } = this.mailbox
    return Tx.transact(
      Effect.gen({ self: this }, function* () {
        const id = BigInt(envelope.requestId)
        const key = primaryKey === null ? null : yield* shortKey(primaryKey)
        const [known] =
          key === null
            ? Option.toArray(yield* requests.get(id)).map((request) => [id, request] as const)
            : yield* requests.by.primaryKey.get(key)
        if (known !== undefined) {
          return MessageStorage.SaveResultEncoded.Duplicate({
            originalId: Snowflake.Snowflake(known[0]),
            lastReceivedReply: Option.map(yield* this.lastReceived(...known), replyOf)
          })
        }
        const { entityId, entityType, shardId } = envelope.address
        const shard = ShardId.toString(shardId)
        const json = JSON.stringify(envelope)
        const given = { shard, entityType, entityId, json, primaryKey: key, deliverAtMillis: deliverAt }
        yield* this.mailbox.add(id, Requests.newRequest(given))
        return MessageStorage.SaveResultEncoded.Success()
      })
    )
  }

  /**
   * Returns the last reply that the sender of a duplicate request counts as received. That is the exit if all chunks
   * are acknowledged, and otherwise the last acknowledged chunk.
   */
  private lastReceived(id: bigint, request: StoredRequest) {
    return request.exit !== null && request.acknowledged === request.chunks
      ? Effect.succeedSome(request.exit)
      : this.chunk(id, request.acknowledged - 1)
  }

  private chunk(id: bigint, number: number): Effect.Effect<Option.Option<Requests.Json>, StoreError, Store> {
    return number < 0 ? Effect.succeedNone : this.mailbox.chunks.get([id, number])
  }

  /** Saves an acknowledgement or an interrupt. */
  saveFollowUp(envelope: Envelope.AckChunkEncoded | Envelope.InterruptEncoded) {
    const id = BigInt(envelope.requestId)
    const message = { id: envelope.id, json: JSON.stringify(envelope) }
    return this.mailbox.change(id, (request) => {
      if (envelope._tag === "Interrupt") return Effect.succeed(Requests.withInterrupt(request, message))
      const waiting = this.mailbox.chunks.entries({ from: [id, request.acknowledged], until: [id, request.chunks] })
      return Effect.map(waiting, (all) => {
        const found = all.find(([, reply]) => reply.id === envelope.replyId)
        return found && Requests.withAcknowledgement(request, found[0][1], message)
      })
    })
  }

  /** Loads the messages of these headers, if their requests are open and due. */
  private load(headers: ReadonlyArray<Header>, now: number) {
    return Effect.gen({ self: this }, function* () {
      const requests = yield* this.mailbox.requests.getMany(headers.map(({ requestId }) => BigInt(requestId)))
      const messages = new Map<string, Message>()
      for (const [i, header] of headers.entries()) {
        const request = Option.getOrUndefined(requests[i]!)
        if (request === undefined || !Requests.isOpen(request) || (request.deliverAtMillis ?? 0) > now) continue
        // If a request opens again between two pages, the search finds only its later messages. The entity would ignore
        // them, so each message brings its request along.
        for (const { id, json } of Requests.messagesOf(header.requestId, request)) {
          const isRequest = id === header.requestId
          if (messages.has(id) || (!isRequest && id !== header.id)) continue
          const last = isRequest ? yield* this.chunk(BigInt(id), request.chunks - 1) : Option.none()
          messages.set(id, { id, request, envelope: envelopeOf({ json }), lastSentReply: Option.map(last, replyOf) })
        }
      }
      return [...messages.values()]
    })
  }

  /** Returns the requests among `ids` that are open (`Mailbox.ts`) and due, oldest first. */
  requestsById(ids: ReadonlyArray<bigint>, now: number) {
    return Effect.flatMap(this.mailbox.order.sort(ids), (headers) => this.load(headers, now))
  }

  /** Hands out the due messages of shards that this process holds, oldest first. */
  takeMessages(
    shards: ReadonlyArray<string>,
    now: number,
    { addresses, limit = Number.POSITIVE_INFINITY }: Parameters<Encoded["unprocessedMessages"]>[2] = {}
  ) {
    const entities = addresses && new Set(addresses.map(entityKey))
    const isWanted = (header: Header) =>
      !this.delivered.has(header.id, now) && (entities === undefined || entities.has(entityKey(header)))
    return Effect.gen({ self: this }, function* () {
      let headers = yield* this.mailbox.order.oldest(new Set(shards), now, limit, isWanted)
      if (headers.length === 0) return []
      // A runner has hundreds of shards, and rarely loses one. So it first checks only those that have messages.
      const used = [...new Set(headers.map(({ shard }) => shard))]
      if ((yield* this.locks.heldShards(used)).length < used.length)
        headers = yield* this.mailbox.order.oldest(new Set(yield* this.locks.heldShards(shards)), now, limit, isWanted)
      const taken = (yield* this.load(headers, now)).filter(({ id }) => !this.delivered.has(id, now)).slice(0, limit)
      for (const { id, request } of taken) this.delivered.add(id, now, request)
      return taken
    })
  }

  // Replies ----------------------------------------------------------------------------------------------------------

  /**
   * Saves a chunk or the exit of a request. A saved reply is final: saving it again does nothing, and another reply in
   * its place fails with `NotStored`. Only the process that holds the request's shard can save replies.
   */
  saveReply(reply: Reply.Encoded) {
    const id = BigInt(reply.requestId)
    const stored = { id: reply.id, json: JSON.stringify(reply) }
    return this.mailbox.change(id, (request) =>
      Effect.gen({ self: this }, function* () {
        const existing =
          reply._tag === "WithExit" ? request.exit : Option.getOrNull(yield* this.chunk(id, reply.sequence))
        if (existing?.id === reply.id) return undefined
        if (existing !== null || request.exit !== null) return yield* notStored(reply, "another reply already exists")
        if ((yield* this.locks.heldShards([request.shard])).length === 0) {
          const why = `this runner has lost the shard ${request.shard}. The runner that holds it now will respond to the request`
          return yield* notStored(reply, why)
        }
        if (reply._tag === "WithExit") {
          // Once the request has its exit, any process can restart it. It must then be delivered again, so this process
          // forgets that it has delivered it.
          yield* Tx.onCommit(Effect.sync(() => this.delivered.delete(reply.requestId)))
          return Requests.withExit(request, stored)
        }
        yield* this.mailbox.chunks.set([id, reply.sequence], stored)
        return Requests.withChunk(request, reply.sequence)
      })
    )
  }

  /** Restarts a request by deleting its replies. With `expected`, does so only if its last reply has that id. */
  clearReplies(id: bigint, expected: bigint | undefined) {
    return this.mailbox.change(id, (request) =>
      Effect.gen({ self: this }, function* () {
        const last = request.exit ?? Option.getOrUndefined(yield* this.chunk(id, request.chunks - 1))
        if (expected !== undefined && last?.id !== String(expected)) return undefined
        yield* removeByKeys(this.mailbox.chunks, { prefix: [id] })
        return Requests.restarted(request, expected !== undefined)
      })
    )
  }

  /** Returns the exits of requests, and their chunks starting at the number that `first` returns. */
  repliesOf(requestIds: ReadonlyArray<string>, first: (request: StoredRequest) => number) {
    return Effect.gen({ self: this }, function* () {
      const ids = requestIds.map(BigInt)
      const replies: Array<Requests.Json> = []
      for (const [i, request] of (yield* this.mailbox.requests.getMany(ids)).map(Option.getOrUndefined).entries()) {
        if (request === undefined) continue
        const range = { from: [ids[i]!, first(request)], until: [ids[i]!, request.chunks] } as const
        if (first(request) < request.chunks) replies.push(...(yield* this.mailbox.chunks.values(range)))
        if (request.exit !== null) replies.push(request.exit)
      }
      return replies.map(replyOf)
    })
  }
}
