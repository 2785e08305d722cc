/** Handles the RPCs of a store: reads, commits and streams of changes. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import type { Headers } from "effect/http/Headers"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest, ReadRequest, RecentKeys } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import { contendedOn, type ContendedTransaction } from "@weft/domain/internal"
import { denied, invalidInput } from "@weft/domain/internal/errors"
import { make as storeError, type StoreError } from "@weft/domain/StoreError"
import { inMessages, repliesInOneMessage } from "../protocol/messageSize.ts"
import { agree } from "../protocol/protocols.ts"
import { chunksOf, fitsOneChunk, type ReadResponse } from "../protocol/readChunks.ts"
import { identityHeader, StoreRpcs } from "../protocol/StoreRpcs.ts"
import { isChanges, isCommit, isId, isRead, isVersion } from "../protocol/wellFormed.ts"
import { changeCodec, readCodec, replyCodec, requestCodec } from "../protocol/wireValues.ts"
import { answerWhenRead, partsWhenRead } from "./backpressure.ts"
import { streamWithoutDefects, withoutDefects } from "./defects.ts"
import * as HeldResponses from "./HeldResponses.ts"
import { share } from "./idempotency.ts"

/** The store as the client of this connection may use it. Default: the one that `layerHandlers` got. */
export const ConnectionStore = Context.Reference<Backend["Service"] | undefined>("@weft/server/ConnectionStore", {
  defaultValue: () => undefined
})

/** Serves the store of the context. */
export const layerHandlers: Layer.Layer<
  Rpc.ToHandler<RpcGroup.Rpcs<typeof StoreRpcs>>,
  never,
  Backend
> = StoreRpcs.toLayer(
  Effect.map(Effect.all([Backend, HeldResponses.make]), ([shared, held]) => {
    share(shared)
    const contended = contendedOn(shared.capabilities)
    const storeFor = ({ headers }: { readonly headers: Headers }, isWellFormed: boolean) => {
      if (!isWellFormed) return Effect.fail(malformed)
      const opened = headers[identityHeader]
      return opened === undefined || opened === shared.capabilities.identity
        ? Effect.map(ConnectionStore, (own) => own ?? shared)
        : Effect.fail(otherStore)
    }
    return StoreRpcs.of({
      "Store.open": ({ oldest, protocol: newest }) =>
        Effect.zipWith(
          Effect.mapError(agree({ oldest: oldest ?? newest, newest }), storeError),
          ConnectionStore,
          (protocol, own) => ({ ...(own ?? shared).capabilities, protocol })
        ),
      "Store.read": ({ request, since }, call) =>
        withoutDefects(
          "Store.read",
          Effect.flatMap(storeFor(call, isRead(request)), (own) =>
            answerWhenRead(
              Effect.map(read(own, request, since), (whole) =>
                fitsOneChunk(whole) ? readCodec.encode(whole) : held.hold(call.client, whole)
              )
            )
          )
        ),
      "Store.readInChunks": ({ request, since, ticket }, call) =>
        streamWithoutDefects(
          "Store.readInChunks",
          Effect.flatMap(storeFor(call, isRead(request)), (own) => {
            const whole = held.take(call.client, ticket)
            return whole === undefined ? read(own, request, since) : Effect.succeed(whole)
          }).pipe(
            Effect.map((whole) => Stream.fromIterable(chunksOf(whole), { chunkSize: 1 })),
            Stream.unwrap,
            Stream.map((chunk) => readCodec.encode(chunk)),
            partsWhenRead
          )
        ),
      "Store.commit": ({ requests: sent, since }, call) => {
        const requests = sent.map((request) => requestCodec.decode<CommitRequest>(request))
        return withoutDefects(
          "Store.commit",
          Effect.flatMap(storeFor(call, requests.every(isCommit)), (own) => commit(own, requests, since)),
          requests.find(({ id }) => id !== undefined)?.id
        )
      },
      "Store.outcome": ({ id }, call) =>
        withoutDefects(
          "Store.outcome",
          Effect.flatMap(storeFor(call, isId(id)), (own) => own.outcome(id))
        ),
      "Store.raiseEpoch": ({ above }, call) =>
        withoutDefects(
          "Store.raiseEpoch",
          Effect.flatMap(storeFor(call, isVersion(above)), (own) => own.raiseEpoch?.(above) ?? Effect.fail(noNewEpoch))
        ),
      "Store.changes": ({ request }, call) =>
        streamWithoutDefects(
          "Store.changes",
          inMessages(
            partsWhenRead(Stream.unwrap(Effect.map(storeFor(call, isChanges(request)), (own) => own.changes(request))))
          ).pipe(Stream.map((change) => changeCodec.encode(change)))
        ),
      "Store.contended": ({ transactions }) =>
        Effect.map(ConnectionStore, (own) => transactions.forEach((each) => contended.add(signed(each, own))))
    })
  })
)

/** Only administrators see these reports. They must not take that of a user for one of another. */
const signed = (transaction: ContendedTransaction, store: Backend["Service"] | undefined): ContendedTransaction => {
  const user = store?.capabilities.user
  return user === undefined ? transaction : { ...transaction, label: `${user}: ${transaction.label}` }
}

/** What a client needs to bring its read cache from version `since` to `version`. */
const recentKeysOf = (store: Backend["Service"], since: Version | undefined, version: Version): RecentKeys =>
  since !== undefined && isVersion(since) && since < version ? (store.recentKeys?.(since, version) ?? []) : []

const read = (
  store: Backend["Service"],
  request: ReadRequest,
  since: Version | undefined
): Effect.Effect<ReadResponse, StoreError> =>
  Effect.map(store.read(request), (reply) => ({ ...reply, recentKeys: recentKeysOf(store, since, reply.version) }))

const commit = (store: Backend["Service"], requests: ReadonlyArray<CommitRequest>, since: Version | undefined) =>
  Effect.map(store.commit(requests), (replies) => {
    const version = replies.reduce(
      (last, reply) => (reply._tag === "Refused" ? last : Math.max(last, reply.version)),
      -1
    )
    const sent = repliesInOneMessage(replies).map((reply) => replyCodec.encode(reply))
    return { replies: sent, version, recentKeys: recentKeysOf(store, since, version) }
  })

const malformed = invalidInput(
  "The request has a character that is no byte, or a number that is no version or limit. Nothing was read or written. Use the client of @weft/server"
)

const noNewEpoch = denied(
  "Only an administrator may begin a new epoch, and only on a store that supports it. Nothing was changed. Use the administrator's token"
)

const otherStore = denied(
  "The store that this process has opened is not the one that this server has. If it was in the memory of a server that has ended, the data is lost. If it is a Raft cluster, these nodes have begun another one. " +
    "Nothing was read or written here. Open the store again"
)
