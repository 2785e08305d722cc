/**
 * Runs an Effect cluster on a Weft store, without SQL.
 *
 * ```ts
 * const cluster = NodeClusterSocket.layer({ storage: "byo" }).pipe(
 *   Layer.provide(WeftCluster.layer()),
 *   Layer.provide(Store.layer(backend))
 * )
 * ```
 *
 * - **Each shard has one runner at a time.** If a runner dies, others get its shards after its `shardLockExpiration`. If it
 *   was only paused, it gets no more messages of shards that it has lost, and the store rejects its replies.
 * - **Each request has one response.** Once that is stored, no runner runs the request again.
 * - **Handlers with the annotation `ClusterSchema.WithTransaction` are transactions of this store.** What they change in it
 *   takes effect together with the response, exactly once. If another transaction changes what a handler has read, the
 *   handler runs again. Give such an entity `disableFatalDefects`, or each conflict restarts it.
 */
import * as Context from "effect/Context"
import * as MessageStorage from "effect/cluster/MessageStorage"
import * as RunnerStorage from "effect/cluster/RunnerStorage"
import * as Snowflake from "effect/cluster/Snowflake"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { independently } from "../transaction/external/strayWrites.ts"
import { Store } from "../transaction/Store.ts"
import { StoreError } from "../backend/StoreError.ts"
import * as Tx from "../transaction/Tx.ts"
import { encodedStorage } from "./internal/encodedStorage.ts"
import { RunnerSessions } from "./internal/RunnerSessions.ts"
import { ShardLocks } from "./internal/ShardLocks.ts"

export interface Options {
  /** Prefix of the collections that have the state of the cluster. Default `cluster`. */
  readonly name?: string | undefined
}

/**
 * Provides what `NodeClusterSocket.layer({ storage: "byo" })` needs. All processes of a cluster need the same store.
 */
export const layer = ({ name = "cluster" }: Options = {}): Layer.Layer<
  MessageStorage.MessageStorage | RunnerStorage.RunnerStorage,
  never,
  Store
> =>
  Layer.effectContext(
    Effect.gen(function* () {
      const store = yield* Store
      const locks = new ShardLocks(name, new RunnerSessions(yield* Effect.scope))
      const messages = yield* MessageStorage.makeEncoded(encodedStorage(store, name, locks))
      return Context.make(RunnerStorage.RunnerStorage, RunnerStorage.makeEncoded(locks.toRunnerStorage(store))).pipe(
        Context.add(MessageStorage.MessageStorage, { ...messages, withTransaction: withTransaction(store) })
      )
    })
  ).pipe(Layer.provide(Snowflake.layerGenerator))

/** Effect keeps here what it does after the commit of a transaction. */
const AfterCommit = Context.Reference<Array<Effect.Effect<void, unknown>> | undefined>(
  "effect/cluster/MessageStorage/TransactionNotifications",
  { defaultValue: () => undefined }
)

/**
 * Does what that of `MessageStorage.make` does, with a list and a scope for each attempt. Otherwise a caller could get
 * the response of an attempt that was not committed.
 */
const withTransaction =
  (store: Store.Shape) =>
  <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
    AfterCommit.use((outer) => {
      const attempt = Effect.suspend(() => {
        const later: Array<Effect.Effect<void, unknown>> = []
        return Effect.map(Effect.provideService(Effect.scoped(self), AfterCommit, later), (value) => ({ value, later }))
      })
      const committed = Tx.transact(attempt).pipe(
        independently,
        Effect.provideService(Store, store),
        Effect.catchIf((error) => StoreError.is(error), Effect.die)
      )
      // It needs what `self` needs but the scope, and fails as `self` does.
      return Effect.flatMap(committed as Effect.Effect<Effect.Success<typeof attempt>, E, R>, ({ later, value }) => {
        const done = Effect.orDie(Effect.all(later, { discard: true }))
        return Effect.as(outer === undefined ? done : Effect.sync(() => void outer.push(...later)), value)
      })
    })
