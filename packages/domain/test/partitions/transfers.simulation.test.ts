/** Money moves between partitions by jobs, while nodes are killed and cut off, and messages are lost. */
import { assert, it } from "vitest"
import { Clock, Effect, Option, Schema } from "effect"
import { DCounter, DJobs, DMap, DSet, Partitions, Tx } from "../../src/index.ts"
import * as SimCluster from "../../testing/SimCluster.ts"
import { isFullScale } from "../../testing/scale.ts"

class Shards extends Partitions.Service<Shards>()("Shards", { count: 3, backend: SimCluster.backend }) {}

const rounds = 8
const transfers = 3 * rounds
const sent = DSet.make("sent", { value: Schema.Int, partitionBy: (id) => `from ${id % rounds}` })
/** How often each transfer has arrived. */
const arrived = DMap.make("arrived", { key: Schema.Int, value: Schema.Int, partitionBy: (id) => `to ${id % rounds}` })
const money = DCounter.make("money", { partitionBy: "local" })
const credits = DJobs.make("credits", { value: Schema.Int })

const sum = (numbers: ReadonlyArray<number>) => numbers.reduce((a, b) => a + b, 0)

/** Three transfers go the same way at the same time, so that the relays of the nodes race. */
const transfer = (id: number) =>
  Effect.gen(function* () {
    if (yield* sent.has(id)) return
    yield* sent.add(id)
    yield* money.add(-id)
    yield* Shards.send(credits, `to ${id % rounds}`, id)
  }).pipe(Tx.transact, Effect.provide(Shards.get(`from ${id % rounds}`)))

const credit = (id: number, run: DJobs.Run) =>
  Tx.transact(
    Effect.all([
      arrived.modifyAt(id, (n) => Option.some(Option.getOrElse(n, () => 0) + 1)),
      money.add(id),
      run.complete()
    ])
  )

const node = Effect.fnUntraced(
  function* (name: string) {
    yield* Effect.forkScoped(Shards.worker(credits, credit, { concurrency: 3 }))
    for (let round = 0; round < rounds; round++) {
      yield* Effect.sleep(2000 - ((yield* Clock.currentTimeMillis) % 2000))
      yield* Effect.eventually(transfer((Number(name.at(-1)) - 1) * rounds + round))
    }
    const count = Effect.delay(Effect.map(Shards.all(Effect.eventually(arrived.size)), sum), 1000)
    yield* Effect.repeat(count, { until: (n) => n >= transfers })
    // Leaves time for a duplicate to arrive.
    yield* Effect.sleep("6 seconds")
  },
  Effect.scoped,
  Effect.provide(Shards.layer)
)

const check = Effect.gen(function* () {
  const times = (yield* Shards.all(arrived.values())).flat()
  assert.deepStrictEqual(
    times,
    Array.from({ length: transfers }, () => 1)
  )
  assert.strictEqual(sum(yield* Shards.all(money.get)), 0)
  assert.strictEqual(sum((yield* Shards.all(credits.counts)).flatMap((counts) => Object.values(counts))), 0)
}).pipe(Effect.provide(Shards.layer))

it("each job that a transaction sends arrives exactly once", { timeout: 3_600_000 }, async () => {
  const runs = isFullScale ? 100 : 3
  const reports = await SimCluster.search({ node, check, kills: 8, runs, timeout: 300_000 })
  assert.isAbove(sum(reports.map(({ kills }) => kills)), runs * 2)
})
