/**
 * Implements Effect's `MessageStorage`, which keeps the messages of a cluster, for `WeftCluster.ts`. It maps each
 * method to `Messages.ts` or to the maps of `Mailbox.ts`, and turns their errors into Effect's.
 */
import * as ClusterError from "effect/cluster/ClusterError"
import type * as Envelope from "effect/cluster/Envelope"
import * as MessageStorage from "effect/cluster/MessageStorage"
import * as Snowflake from "effect/cluster/Snowflake"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { removeByIndex } from "../../data/collections/base/removeByKeys.ts"
import { independently } from "../../stm/interop/strayWrites.ts"
import { Store } from "../../stm/store/Store.ts"
import { withOwnCommits } from "../../stm/operations/ownCommits.ts"
import * as Tx from "../../stm/Tx.ts"
import { envelopeOf, Messages } from "./Messages.ts"
import type { ShardLocks } from "./ShardLocks.ts"
import { shortKey } from "./shortKey.ts"

const isRequest = (envelope: Envelope.Encoded): envelope is Envelope.PartialRequestEncoded =>
  envelope._tag === "Request"

/** `locks` says which shards this process may serve. */
export const encodedStorage = (store: Store.Shape, name: string, locks: ShardLocks): MessageStorage.Encoded => {
  const messages = new Messages(name, locks)
  const { delivered, mailbox } = messages
  const { by } = mailbox.requests
  const run = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.mapError(
      independently(Effect.provideService(self, Store, store)),
      (cause) => new ClusterError.PersistenceError({ cause })
    )

  return {
    saveEnvelope: (options) =>
      run(
        options.envelope._tag === "Request"
          ? messages.saveRequest(options)
          : Effect.as(messages.saveFollowUp(options.envelope), MessageStorage.SaveResultEncoded.Success())
      ),
    // The client must see a chunk before the handler continues, so it can't wait for the handler's transaction.
    saveReply: (reply) => {
      const saved = run(messages.saveReply(reply))
      return reply._tag === "Chunk" ? withOwnCommits("A chunk of a reply", saved) : saved
    },
    clearReplies: (requestId, options) =>
      Effect.tap(run(messages.clearReplies(requestId, options?.expectedReplyId)), () =>
        Effect.sync(() => delivered.delete(String(requestId)))
      ),
    requestIdForPrimaryKey: (primaryKey) =>
      run(
        Effect.map(
          Effect.flatMap(shortKey(primaryKey), (key) => by.primaryKey.get(key)),
          ([known]) => Option.fromUndefinedOr(known && Snowflake.Snowflake(known[0]))
        )
      ),
    requestsForAddress: ({ address, tag }) =>
      run(
        Effect.map(by.entity.get([address.entityType, address.entityId]), (all) =>
          all
            .map(([, request]) => envelopeOf(request))
            .filter(isRequest)
            .filter((envelope) => envelope.tag === tag)
        )
      ),
    repliesFor: (ids) => run(messages.repliesOf(ids, ({ acknowledged }) => acknowledged)),
    repliesForUnfiltered: (ids) => run(messages.repliesOf(ids, () => 0)),
    unprocessedMessages: (shards, now, options) => run(messages.takeMessages(shards, now, options)),
    unprocessedMessagesById: (ids, now) => run(messages.requestsById(ids, now)),
    resetRequests: (ids) => Effect.sync(() => ids.forEach((id) => delivered.delete(String(id)))),
    resetAddresses: (addresses) => Effect.sync(() => delivered.deleteEntities(addresses)),
    resetShards: (shards) => Effect.sync(() => delivered.deleteShards(shards)),
    // An entity may have more requests than one commit can delete.
    clearAddress: ({ entityId, entityType }) => {
      const step = Effect.fnUntraced(function* (limit: number) {
        const some = yield* by.entity.entries({ equals: [entityType, entityId], limit })
        yield* mailbox.removeAll(some)
        return [some.length, some.length] as const
      })
      return run(Effect.asVoid(removeByIndex((limit) => Tx.transact(step(limit)))))
    },
    deleteProcessed: ({ completedBefore, entityType, limit }) => {
      if (Number.isNaN(completedBefore)) return Effect.succeed(0)
      const old = by.answered.entries({ prefix: [entityType], until: [entityType, completedBefore], limit })
      return run(Tx.transact(Effect.flatMap(old, (all) => Effect.as(mailbox.removeAll(all), all.length))))
    },
    // `withTransactions.ts` replaces this.
    withTransaction: (effect) => effect
  }
}
