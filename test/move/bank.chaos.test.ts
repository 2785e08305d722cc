/**
 * Four processes of a bank (`bank.ts`) keep working while `weft move` moves their store between real servers. Each
 * acknowledged write must be in the new store exactly once.
 */
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { threeServers } from "../../packages/server/test/support/serveProcess.ts"
import { checkBooks, awaitProgress, killedMove, move, movesTo, on, openBank, redisCluster, timeout } from "./bank.ts"

withRedis("a bank moves", () =>
  onPostgres("from a file to PostgreSQL and to a Redis Cluster", ({ address }) =>
    it.live(
      "and loses no write, although the mover is killed in each phase, and a process is paused",
      () =>
        Effect.gen(function* () {
          const [postgres, redis] = [address(), yield* redisCluster]
          const { announce, file, members } = yield* openBank
          announce(postgres)
          for (const phase of ["check", "copy", "compare", "follow", "fence"] as const)
            yield* killedMove(file, postgres, phase)
          yield* move(file, postgres)
          yield* awaitProgress(members)

          // The pause comes only after the move from the file, where a paused process may hold SQLite's write lock.
          const [paused, ...others] = members
          paused!.child.kill("SIGSTOP")
          announce(redis)
          yield* killedMove(postgres, redis, "handOver")
          yield* move(postgres, redis)
          yield* awaitProgress(others)
          paused!.child.kill("SIGCONT")
          yield* on(redis)(checkBooks(members))
        }).pipe(Effect.scoped),
      timeout
    )
  )
)

it.live("a bank moves to three Raft servers", () => Effect.scoped(Effect.flatMap(threeServers, movesTo)), timeout)
