/**
 * A runner of an Effect cluster: `clusterWorker.ts FILE PORT`. It serves accounts until it is killed, and records
 * violations of invariants in the store. The parent uses the same entity and collections.
 */
import * as NodeClusterSocket from "@effect/platform-node/NodeClusterSocket"
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import * as Entity from "effect/cluster/Entity"
import { MessageStorage } from "effect/cluster/MessageStorage"
import * as RunnerAddress from "effect/cluster/RunnerAddress"
import type * as ShardingConfig from "effect/cluster/ShardingConfig"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as References from "effect/References"
import * as Rpc from "effect/rpc/Rpc"
import * as Schema from "effect/Schema"
import * as FileBackend from "@weft/backends/FileBackend"
import * as DMap from "@weft/domain/DMap"
import * as DSet from "@weft/domain/DSet"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as WeftCluster from "@weft/domain/effect/WeftCluster"
import { outsideTransactions } from "@weft/domain/internal"
import { existingSessions } from "../../packages/domain/src/effect/internal/RunnerSessions.ts"
import { Registered } from "../../packages/domain/src/effect/internal/ShardLocks.ts"

const Request = { key: Schema.String, cents: Schema.Int }
const primaryKey = ({ key }: { readonly key: string }) => key

/** `Pay` does something outside of the store. `Deposit` changes the store in the transaction that has its response. */
export const Account = Entity.make("Account", [
  Rpc.make("Pay", { payload: Request, success: Schema.Int, primaryKey }),
  Rpc.make("Deposit", { payload: Request, success: Schema.Int, primaryKey }).annotate(
    ClusterSchema.WithTransaction,
    true
  )
]).annotateRpcs(ClusterSchema.Persisted, true)

export const balances = DMap.make("balances", { key: Schema.String, value: Schema.Int })
/** How often the handler of each payment has started. */
export const runs = DMap.make("runs", { key: Schema.String, value: Schema.Int })
/** The session of the runner that handles a request of an account now. */
export const active = DMap.make("active", { key: Schema.String, value: Schema.String })
export const violations = DSet.make("violations", { value: Schema.String })

export const layer = (file: string, config: Partial<ShardingConfig.ShardingConfig["Service"]>, clientOnly = false) =>
  NodeClusterSocket.layer({
    storage: "byo",
    clientOnly,
    shardingConfig: {
      shardsPerGroup: 20,
      shardLockExpiration: "1500 millis",
      shardLockRefreshInterval: "500 millis",
      refreshAssignmentsInterval: "100 millis",
      entityMessagePollInterval: "100 millis",
      entityReplyPollInterval: "50 millis",
      entityTerminationTimeout: "1 second",
      runnerHealthCheckInterval: "1 second",
      ...config
    }
  }).pipe(Layer.provideMerge(WeftCluster.layer()), Layer.provideMerge(Store.layer(FileBackend.layer({ path: file }))))

const locks = DMap.make("cluster/shards", { key: Schema.String, value: Schema.String })
const runners = DMap.make("cluster/runners", { key: Schema.String, value: Registered })

/**
 * Returns the session of this runner if it holds the shard. On a busy machine it can lose the shard while it handles
 * the request. What it does then has no effect.
 */
const holding = (me: string, shard: string) =>
  Effect.gen(function* () {
    const own = Option.map(yield* runners.get(me), ({ session }) => session)
    return Option.filter(yield* locks.get(shard), (holder) => Option.contains(own, holder))
  })

/** Records that this runner handles a request of the account. No other live runner may do so at the same time. */
const enter = (account: string, me: string, shard: string) =>
  Tx.transact(
    Effect.gen(function* () {
      const own = yield* holding(me, shard)
      const other = yield* active.get(account)
      if (Option.isNone(own)) return
      if (Option.isSome(other) && other.value !== own.value && (yield* existingSessions([other.value])).size > 0) {
        yield* violations.add(`${account} has the owners ${other.value} and ${own.value}`)
      }
      yield* active.set(account, own.value)
    })
  )

const leave = (account: string, me: string) =>
  Effect.flatMap(runners.get(me), (own) =>
    active.modifyAt(
      account,
      Option.filter((session) => !Option.exists(own, (runner) => runner.session === session))
    )
  )

const accounts = (me: string) =>
  Account.toLayer(
    Effect.gen(function* () {
      const { entityId: account, shardId } = yield* Entity.CurrentAddress
      const shard = String(shardId)
      const storage = yield* MessageStorage
      const serving = <A, E, R>(self: Effect.Effect<A, E, R>) =>
        Effect.acquireUseRelease(
          Effect.orDie(outsideTransactions(enter(account, me, shard))),
          () => self,
          () => Effect.orDie(outsideTransactions(leave(account, me)))
        )
      return Account.of({
        Pay: ({ payload: { cents, key }, requestId }) =>
          Effect.gen(function* () {
            const replies = yield* storage.repliesForUnfiltered([requestId])
            const hasReply = replies.length > 0 && Option.isSome(yield* holding(me, shard))
            if (hasReply) yield* violations.add(`${key} runs although it has a response`)
            yield* runs.modifyAt(key, (times) => Option.some(Option.getOrElse(times, () => 0) + 1))
            yield* Effect.sleep("5 millis")
            return cents
          }).pipe(Effect.orDie, serving),
        Deposit: ({ payload: { cents } }) =>
          Effect.gen(function* () {
            const before = Option.getOrElse(yield* balances.get(account), () => 0)
            // Long enough to be killed or paused before the commit.
            yield* Effect.sleep("20 millis")
            yield* balances.set(account, before + cents)
            return before + cents
          }).pipe(Effect.orDie, serving)
      })
    }),
    { disableFatalDefects: true }
  )

if (process.argv[1] === import.meta.filename) {
  const [, , file, port] = process.argv as [string, string, string, string]
  process.on("disconnect", () => process.exit(0))
  const address = Option.some(RunnerAddress.make("127.0.0.1", Number(port)))
  await accounts(`127.0.0.1:${port}`).pipe(
    Layer.provide(layer(file, { runnerAddress: address })),
    Layer.launch,
    Effect.provideService(References.MinimumLogLevel, "Error"),
    Effect.runPromise
  )
}
