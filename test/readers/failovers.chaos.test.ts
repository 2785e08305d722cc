/**
 * Long read-only transactions must see one consistent version, also through failovers of real servers. The failovers of
 * Redis and PostgreSQL lose commits that the readers have already seen. `throughFault` and `throughLoss` run readers
 * across a fault or a loss of commits, and return the kinds of readers that have failed.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { makeCluster } from "@weft/backends/test/raftCluster"
import { Backend } from "@weft/domain/Backend"
import { subjects } from "@weft/domain/test/readers/subjects"
import { throughFault, throughLoss } from "@weft/domain/test/readers/reports"
import { playRounds } from "@weft/domain/test/readers/rounds"
import { World } from "@weft/domain/test/readers/World"
import { until } from "@weft/domain/test/until"
import { isolated, networkTo, scoped, startServer } from "../../packages/backends/test/postgres/operations/support.ts"
import { PromptNetwork, quick } from "../../packages/backends/test/raft/support.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { ask, serverOf as redisServerOf } from "../../packages/backends/test/redis/support.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"

withRedis("Redis", () => {
  it.live("readers stay consistent when a lagging replica takes over", () =>
    Effect.gen(function* () {
      const [primary, replica] = [yield* redisServerOf(), yield* redisServerOf()]
      let target = primary
      const { port } = yield* proxy(() => target.port)
      const world = yield* World.make({ backend: RedisBackend.layer({ url: `redis://127.0.0.1:${port}` }) }, subjects)
      const detach = Effect.all([
        ask(replica, "REPLICAOF", "127.0.0.1", primary.port),
        until(ask(replica, "INFO", "replication"), (info) => info.includes("master_link_status:up")),
        ask(replica, "REPLICAOF", "NO", "ONE")
      ])
      const promote = Effect.promise(() => {
        target = replica
        return primary.stop()
      })
      assert.deepStrictEqual(yield* throughLoss(world, detach, promote), ["readOnly"])
    })
  )

  it.live("readers keep their snapshots when all connections break", () =>
    Effect.gen(function* () {
      const server = yield* redisServerOf()
      const { cut, port } = yield* proxy(() => server.port)
      const world = yield* World.make({ backend: RedisBackend.layer({ url: `redis://127.0.0.1:${port}` }) }, subjects)
      assert.deepStrictEqual(yield* throughFault(world, { fault: Effect.sync(cut) }), [])
    })
  )
})

withPostgres("PostgreSQL", () => {
  it.live("readers keep their snapshots through a restart, and stay consistent when a lagging standby takes over", () =>
    Effect.gen(function* () {
      const primary = yield* startServer()
      const network = yield* networkTo(primary)
      const world = yield* World.make(
        { backend: Layer.suspend(() => PostgresBackend.layer(isolated(network.url))) },
        subjects
      )
      assert.deepStrictEqual(yield* throughFault(world, { fault: Effect.promise(() => primary.restart()) }), [])
      const standby = yield* scoped(() => primary.standby())
      const promote = Effect.promise(async () => {
        await primary.crash()
        await standby.start()
        await standby.promote()
        network.target = standby
      })
      const detach = Effect.promise(() => standby.stop())
      assert.deepStrictEqual(yield* throughLoss(world, detach, promote), ["readOnly"])
    })
  )
})

it.live("readers keep their snapshots when Raft elects another leader, and when their own node is partitioned", () =>
  Effect.gen(function* () {
    const network = new PromptNetwork(3)
    const settings = { ...quick, transport: network, leaderWaitTimeout: 600_000, raftLimits: { electionTicks: 50 } }
    const nodes = yield* makeCluster(["a", "b", "c"], () => settings)
    const [a, b] = nodes.map((node) => Layer.succeed(Backend, Context.get(node, Backend)))
    const world = yield* World.make({ backend: b!, readersBackend: a! }, subjects)
    // The node of the readers is the first leader. It misses these writes, and catches up when it returns.
    const fault = Effect.all([
      Effect.sync(() => network.isolated.add("a")),
      world.writeMany(subjects.length, subjects),
      Effect.sync(() => network.isolated.clear())
    ])
    assert.deepStrictEqual(yield* throughFault(world, { fault }), [])
    yield* playRounds(world, subjects, 4)
  })
)
