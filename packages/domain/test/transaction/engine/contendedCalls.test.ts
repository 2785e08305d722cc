/** What transactions cost that compete with other processes. The store is 1 ms away, in simulated time. */
import { Array, Effect, Random, Schema } from "effect"
import { expect, it } from "vitest"
import { ReadCache } from "../../../src/backend/ReadCache.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { DMap, Tx } from "../../../src/index.ts"
import { Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../verify/support/farStore.ts"

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: Schema.Int })
const [warehouses, districts, stock] = [mapOf("warehouses"), mapOf("districts"), mapOf("stock")]
const items = Array.range(0, 999)
const atOnce = { concurrency: "unbounded" } as const
const increment = (n: number) => n + 1

/** As in TPC-C, each order reads the warehouse that each payment rewrites. Four processes have four terminals each. */
const openShop = Effect.gen(function* () {
  const random = new Prng(1)
  const open = farStore(MemoryBackend.make())
  const processes = yield* Effect.replicateEffect(open({ hasCache: true, millis: () => 0.9 + random.unit() / 5 }), 4)
  for (const map of [warehouses, districts, stock]) yield* processes[0]!.run(map.setMany(items.map((i) => [i, 0])))
  for (const { run } of processes) yield* run(stock.getMany(items))
  const next = (warehouse: number) => {
    const district = districts.modify(10 * warehouse + random.below(10), increment)
    const lines = Array.makeBy(5, () => stock.modify(random.pick(items), increment))
    const steps = random.chance(0.5)
      ? [warehouses.modify(warehouse, increment), district]
      : [warehouses.get(warehouse), district, ...lines]
    return Tx.transact(Effect.all(steps))
  }
  const terminals = processes.flatMap(({ run }) =>
    [0, 1, 0, 1].map((warehouse) => run(Effect.suspend(() => next(warehouse))))
  )
  return {
    processes,
    calls: () => processes.reduce((sum, { counts }) => sum + counts.calls, 0),
    sell: (times: number) => Effect.forEach(terminals, (one) => Effect.replicateEffect(one, times), atOnce)
  }
})

it("contended orders share their calls, and a read of another key waits for none of them", () => {
  const sim = new Sim({ taskMillis: 0.001, idleTurns: 1 })
  const program = Effect.gen(function* () {
    const { calls, processes, sell } = yield* openShop
    yield* sell(2)
    const before = calls()
    yield* sell(20)
    expect((calls() - before) / (16 * 20)).toBeLessThan(3.1)

    yield* Effect.forkChild(sell(100))
    for (let key = 100; key < 120; key++) {
      yield* Effect.sleep(3)
      const sinceMillis = sim.elapsedMillis
      yield* processes[1]!.run(warehouses.get(key))
      expect(sim.elapsedMillis - sinceMillis).toBeLessThan(2.3)
    }
  })
  return sim.run(Random.withSeed(Effect.scoped(program), 1))
})

it("a retry sends no commit whose conflict the read cache knows", () => {
  const program = Effect.gen(function* () {
    const open = farStore()
    const [own, other] = [yield* open({ hasCache: true }), yield* open()]
    yield* own.run(stock.set(0, 0))
    const before = own.stats.batches
    const slow = Tx.transact(Effect.andThen(stock.modify(0, increment), Effect.sleep(20)))
    const overwrite = Effect.andThen(other.run(stock.modify(0, increment)), own.run(stock.get(1)))
    yield* other.run(stock.get(0))
    yield* Effect.all([own.run(slow), Effect.delay(overwrite, 2), Effect.delay(overwrite, 28)], atOnce)
    // The first of its two losses passes as a wrong guess.
    expect([own.stats.foreignConflicts, own.stats.batches - before]).toEqual([1, 2])
    expect(yield* other.run(stock.values())).toEqual([3])
  })
  return new Sim().run(Effect.scoped(program))
})

it("a call does not name the parts of a collection that it names", () => {
  const keys = [encode(["a", true, 1]), encode(["a", null, "indexes"]), encode(["b", null, "indexes"])]
  expect(new ReadCache().ask({ keys, ranges: [] }).channels).toEqual([encode(["a"]), keys[2]])
})
