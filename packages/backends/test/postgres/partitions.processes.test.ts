/** Partitions on two PostgreSQL servers. */
import { assert, expect, it } from "@effect/vitest"
import * as NodeServices from "@effect/platform-node/NodeServices"
import { Effect, FileSystem, Layer, Option, Schema, Stream } from "effect"
import { Backup, DJobs, DMap, Partitions, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { withPostgres } from "../services/onPostgres.ts"
import { type PostgresServer, startPostgres } from "../services/postgres.ts"

const balances = DMap.make("balances", { key: Schema.Int, value: Schema.Int, partitionBy: (key) => key })
const credits = DJobs.make("credits", { value: Schema.Int })
const accounts = Array.from({ length: 12 }, (_, i) => i)

const server = Effect.acquireRelease(
  Effect.promise(() => startPostgres()),
  (one) => Effect.promise(() => one.remove())
)

const backendOn = ({ url }: PostgresServer, index: number) => PostgresBackend.layer({ url, namespace: `shop-${index}` })

const partitionsOn = (servers: ReadonlyArray<PostgresServer>) => {
  const backend = (index: number) => backendOn(servers[index]!, index)
  class Shards extends Partitions.Service<Shards>()("Shards", { count: servers.length, backend }) {}
  return Shards
}

withPostgres("partitions on two servers", () => {
  it.live("jobs cross between the servers, an empty store is refused, and a partition moves with its backup", () =>
    Effect.gen(function* () {
      const [one, two] = yield* Effect.all([server, server], { concurrency: 2 })
      const Before = partitionsOn([one, one, one, two])
      const credit = (account: number, run: DJobs.Run) =>
        Tx.transact(
          Effect.andThen(
            balances.modifyAt(account, (n) => Option.some(Option.getOrElse(n, () => 0) + 1)),
            run.complete()
          )
        )
      const backup = yield* Effect.gen(function* () {
        // The jobs wait in all partitions, or in their outboxes, when the worker starts.
        for (const n of accounts) yield* Effect.provide(Before.send(credits, n, n), Before.get(n + 1))
        const sizes = Effect.repeat(Effect.delay(Before.all(balances.size), 20), {
          until: (all) => all.reduce((a, b) => a + b) === accounts.length
        })
        assert.notInclude(yield* Effect.raceFirst(sizes, Before.worker(credits, credit, { concurrency: 4 })), 0)
        return yield* Effect.provide(Stream.runCollect(Backup.stream()), Before.at(2))
      }).pipe(Effect.provide(Before.layer))

      const After = partitionsOn([one, one, two, two])
      const { message } = yield* Effect.flip(Effect.scoped(Layer.build(After.layer)))
      expect(message).toMatchSnapshot()
      yield* Effect.provide(Backup.restore(Stream.fromIterable(backup)), Store.layer(backendOn(two, 2)))
      const all = Effect.forEach(accounts, (n) => Effect.provide(balances.get(n), After.get(n)))
      assert.deepStrictEqual(
        yield* Effect.provide(all, After.layer),
        accounts.map(() => Option.some(1))
      )
    })
  )

  it.live("a backup during transfers is consistent, and the processes continue after its restore", () =>
    Effect.gen(function* () {
      const [one, two] = yield* Effect.all([server, server], { concurrency: 2 })
      const Bank = partitionsOn([one, one, two, two])
      const directory = yield* (yield* FileSystem.FileSystem).makeTempDirectoryScoped()
      const change = (account: number, amount: number) =>
        balances.modifyAt(account, (n) => Option.some(Option.getOrElse(n, () => 0) + amount))
      const transfer = (from: number, to: number) =>
        Effect.provide(Tx.transact(Effect.andThen(change(from, -1), Bank.send(credits, to, to))), Bank.get(from))
      const total = Effect.map(Bank.all(balances.values()), (all) => all.flat().reduce((a, b) => a + b, 0))
      const running = yield* Layer.build(Bank.layer)
      const worker = Bank.worker(credits, (to, run) => Tx.transact(Effect.andThen(change(to, 1), run.complete())))
      yield* Effect.forkScoped(Effect.provideContext(worker, running))
      const round = Effect.provideContext(
        Effect.forEach(accounts, (n) => transfer(n, (n + 1) % accounts.length)),
        running
      )
      yield* round
      yield* Effect.raceFirst(Bank.backup(directory), Effect.forever(round))
      yield* round
      yield* Bank.restore(directory, { replace: true })
      yield* Effect.eventually(round)
      yield* until(Effect.provideContext(Effect.eventually(total), running), (sum) => sum === 0)
    }).pipe(Effect.provide(NodeServices.layer))
  )
})
