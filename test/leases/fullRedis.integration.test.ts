/** Typed clients drain a Redis that has reached `maxmemory`, although their calls store outcomes. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Schedule, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { DSet, Sessions, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { any } from "@weft/tuplespace/TupleSpace"
import { maxMoveBytes, reserveBytes } from "../../packages/backends/src/internal/redis/lua/luaFull.ts"
import { ask, serverOf } from "../../packages/backends/test/redis/support.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { api as leased, gaugeOf, kinds, put } from "../../packages/server/test/client/simulation/leases/api.ts"

const { jobs, queue, tuples } = leased
const set = DSet.make("set", { value: Schema.Int })
const outcomeBytes = maxMoveBytes / 2

const finish = ServerFunction.make("finish", {
  payload: { kind: Schema.Literals(kinds), lease: ServerFunction.Lease },
  error: Sessions.LeaseLost,
  run: ({ kind, lease }) =>
    kind === "jobs" ? ServerFunction.complete(jobs, lease, "") : ServerFunction.complete({ queue, tuples }[kind], lease)
})

/** Has a large outcome. */
const remove = ServerFunction.make("remove", {
  payload: { n: Schema.Int },
  success: Schema.String,
  run: ({ n }) => Effect.as(set.remove(n), "x".repeat(outcomeBytes))
})

const api = { jobs, queue, tuples, set, finish, remove }
const remote = Collections.remote(api)
const range = (length: number) => Array.from({ length }, (_, i) => i)

type Step<A = unknown> = Effect.Effect<A, unknown, Store | Collections.Remote>

/** Runs `fill`, and then `use` with a new client of a full Redis. */
const whenFull = Effect.fnUntraced(function* (fill: Effect.Effect<unknown, unknown, Store>, use: Step) {
  const redis = yield* serverOf()
  const store = Store.layer(RedisBackend.layer({ url: redis.url }))
  const server = yield* Layer.build(Layer.provideMerge(StoreServer.layerWith(api, { port: 0 }), store))
  yield* Effect.provide(Tx.transact(fill), server)
  yield* ask(redis, "CONFIG", "SET", "maxmemory", 1)
  const { port } = Context.get(server, SocketServer).address as { readonly port: number }
  yield* use.pipe(
    Effect.provide(Client.layer(api, `weft://127.0.0.1:${port}`, { retry: Schedule.recurs(0) })),
    Effect.provide(server)
  )
})

interface Given {
  readonly lease: typeof ServerFunction.Lease.Type
  readonly done?: Step
  readonly complete?: (result: string) => Step
}

type Handler = (value: unknown, given: Given) => Step<string>

const takers = (handler: Handler, options = { concurrency: 64 }) => ({
  jobs: { process: remote.jobs.process(handler), worker: remote.jobs.worker(handler, options) },
  queue: { process: remote.queue.process(handler), worker: remote.queue.worker(handler, options) },
  tuples: {
    process: remote.tuples.process([any, any], handler),
    worker: remote.tuples.worker([any, any], handler, options)
  }
})

withRedis("a typed client of a full Redis", () => {
  for (const kind of kinds)
    it.live(`drains ${kind}, however its handlers acknowledge`, () => {
      // The results of a worker's jobs together exceed what one commit may add.
      const result = "x".repeat(maxMoveBytes / 8)
      let runs = 0
      const { process, worker } = takers((_, { complete, done, lease }) => {
        const ways: Array<Step> = [remote.finish({ kind, lease }), done ?? complete!(result), Effect.void]
        // In runs of five, the tenth call deletes nothing, and its outcome grows by a digit.
        return Effect.as(ways[Math.floor(runs++ / 5) % 3]!, result)
      })[kind]
      const drain = Effect.gen(function* () {
        yield* Effect.replicateEffect(process as Step, 15)
        yield* Effect.replicateEffect(process as Step, 12, { concurrency: 12 })
        // The gauge only peeks at leased items, so on Redis it can miss those that are being taken.
        const empty = until(yield* gaugeOf(kind), ({ left }) => left === 0)
        yield* Effect.raceFirst(
          worker,
          Effect.andThen(
            until(() => runs >= 70),
            empty
          )
        )
        assert.strictEqual(runs, 70)
      })
      return whenFull(
        Effect.forEach(range(70), (i) => put(kind, `${i}`, "red")),
        drain
      )
    })

  it.live("removes what may be missing, but adds nothing", () =>
    whenFull(
      set.addMany(range(3)),
      Effect.gen(function* () {
        yield* Effect.forEach([-1, 0, -2, 1], (n) => remote.set.remove(n), { concurrency: 4 })
        const additions: Array<Step> = [
          remote.set.add(9),
          remote.jobs.add(""),
          remote.queue.offer(""),
          remote.tuples.out(["", ""])
        ]
        for (const add of additions) assert.match(String(yield* Effect.flip(add)), /out of memory/)
        assert.deepStrictEqual(yield* set.values(), [2])
      })
    )
  )

  it.live("leaves a part of the reserve to deletions, and another one to sessions and workers", () => {
    const quarter = reserveBytes / outcomeBytes / 4
    const countRemovals = Effect.fnUntraced(function* (sign: number) {
      for (let n = sign; ; n += sign)
        if (yield* Effect.isFailure(remote.remove({ n }, { idempotencyKey: `${n}` }))) return Math.abs(n) - 1
    })
    return whenFull(
      Effect.all([set.addMany(range(4 * quarter)), jobs.add("")]),
      Effect.gen(function* () {
        assert.closeTo(yield* countRemovals(-1), 2 * quarter, 3)
        assert.closeTo(yield* countRemovals(1), quarter, 3)
        const worker = remote.jobs.worker(() => Effect.succeed("x".repeat(1.5 * outcomeBytes)))
        yield* Effect.raceFirst(worker, until(Effect.map(jobs.counts, ({ completed }) => completed === 1)))
      })
    )
  })
})
