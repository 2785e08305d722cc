/**
 * Five real processes take turns on one key, while the holders of turns are paused and killed, and the store fails
 * over. `WEFT_SEED=n` replays.
 */
import { fork } from "node:child_process"
import { once } from "node:events"
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, type Scope } from "effect"
import { History, Serializability } from "@weft/domain/testing"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "@weft/domain/test/until"
import { generousMillis } from "@weft/domain/test/timeouts"
import { networkTo, scoped, startServer } from "../../packages/backends/test/postgres/operations/support.ts"
import { ask, follow, serverOf as redisServerOf } from "../../packages/backends/test/redis/support.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { startCluster } from "../../packages/backends/test/services/redis.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { serve } from "../../packages/server/test/support/served.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import type { Counts, Order } from "./worker.ts"

const seed = chooseSeed()

/** Commits of all processes between two faults. */
const commitsPerPhase = isFullScale ? 1_000 : 250

const startWorker = Effect.fnUntraced(function* (url: string, folder: string, index: number) {
  const file = join(folder, `${index}.jsonl`)
  const child = yield* Effect.acquireRelease(
    Effect.sync(() => fork(join(import.meta.dirname, "worker.ts"), [url, `${index}`, `${seed + index}`, file])),
    (each) => Effect.sync(() => each.kill("SIGKILL"))
  )
  const exited = once(child, "exit")
  const next = () =>
    Promise.race([once(child, "message"), exited.then(() => assert.fail(`process ${index} has ended`))])
  yield* Effect.promise(next)
  const tell = (order: Order) =>
    Effect.promise(() => {
      child.send(order)
      return next().then(([counts]) => counts as Counts)
    })
  const hasSignalled = Effect.sync(() => existsSync(`${file}.signalled`))
  return {
    tell,
    signalInTurn: (signal: Order) => Effect.andThen(tell(signal), until(hasSignalled, Boolean)),
    resume: Effect.sync(() => child.kill("SIGCONT")),
    history: Effect.promise(() => exited.then(() => History.fromLines(readFileSync(file, "utf8"))))
  }
})

type Worker = Effect.Success<ReturnType<typeof startWorker>>

/** Waits until some processes have made further commits, each of them also in turns. */
const awaitProgress = Effect.fnUntraced(function* (workers: ReadonlyArray<Worker>) {
  const counts = Effect.forEach(workers, ({ tell }) => tell("count"), { concurrency: "unbounded" })
  const before = yield* counts
  const growth = (now: ReadonlyArray<Counts>) => now.map(({ commits }, i) => commits - before[i]!.commits)
  const total = (now: ReadonlyArray<Counts>) => growth(now).reduce((a, b) => a + b)
  const isOver = (now: ReadonlyArray<Counts>) =>
    total(now) >= commitsPerPhase && now.every(({ turns }, i) => turns > before[i]!.turns + 10)
  yield* until(counts, isOver)
})

/** Runs the workers through a pause, a kill and `failOver`, which must lose no commit. Then checks their history. */
const play = Effect.fnUntraced(function* (url: string, failOver: Effect.Effect<unknown, unknown, Scope.Scope>) {
  const folder = yield* directory
  const workers = yield* Effect.forEach([0, 1, 2, 3, 4], (i) => startWorker(url, folder, i), { concurrency: 5 })
  const [killed, paused, ...others] = workers as [Worker, Worker, ...Array<Worker>]
  yield* awaitProgress(workers)
  yield* paused.signalInTurn("SIGSTOP")
  yield* awaitProgress([killed, ...others])
  yield* paused.resume
  yield* killed.signalInTurn("SIGKILL")
  yield* awaitProgress([paused, ...others])
  yield* failOver
  yield* awaitProgress([paused, ...others])
  yield* Effect.forEach([paused, ...others], ({ tell }) => tell("end"))
  const history = History.merge(yield* Effect.forEach(workers, (worker) => worker.history))
  const verdict = Serializability.check(history)
  assert(verdict.ok, Serializability.format(history, verdict))
})

const title = `each process gets turns, and the history is strictly serializable (WEFT_SEED=${seed})`

withPostgres("PostgreSQL", () =>
  it.live(title, () =>
    Effect.gen(function* () {
      const primary = yield* startServer()
      const network = yield* networkTo(primary)
      // The standby is a copy of the primary, so it must be made after the store has been created.
      const failOver = Effect.flatMap(
        scoped(() => primary.standby()),
        (standby) =>
          Effect.promise(async () => {
            await primary.stop()
            await standby.promote()
            network.target = standby
          })
      )
      yield* play(network.url, failOver)
    })
  )
)

withRedis("Redis", () => {
  it.live(title, () =>
    Effect.gen(function* () {
      const [primary, replica] = [yield* redisServerOf(), yield* redisServerOf()]
      let target = primary
      const { port } = yield* proxy(() => target.port)
      const failOver = Effect.all([
        follow(replica, primary),
        ask(primary, "FAILOVER"),
        until(ask(replica, "INFO", "replication"), (info) => info.includes("role:master")),
        Effect.promise(() => {
          target = replica
          return primary.stop()
        })
      ])
      yield* play(`redis://127.0.0.1:${port}`, failOver)
    })
  )

  it.live(`in a cluster, ${title}`, () =>
    Effect.gen(function* () {
      const cluster = yield* scoped(() => startCluster(3, 0, { "cluster-node-timeout": generousMillis }))
      const cut = Effect.forEach(cluster.nodes, (node) => ask(node, "CLIENT", "KILL", "TYPE", "pubsub"))
      yield* play(cluster.url, cut)
    })
  )
})

describe("a server", () =>
  it.live(title, () =>
    Effect.gen(function* () {
      const server = yield* serve({})
      const { cut, port } = yield* proxy(() => server)
      yield* play(`weft://127.0.0.1:${port}`, Effect.sync(cut))
    })
  ))
