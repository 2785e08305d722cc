/**
 * Tests for any implementation of Effect's `RunnerStorage`, which gives the shards of a cluster to its runners. Each
 * test uses two processes, `a` and `b`, that share their data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * RunnerStorageSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Effect from "effect/Effect"
import * as Runner from "effect/cluster/Runner"
import * as RunnerAddress from "effect/cluster/RunnerAddress"
import { RunnerStorage } from "effect/cluster/RunnerStorage"
import * as ShardId from "effect/cluster/ShardId"
import { assert, describe } from "@effect/vitest"
import { lawsFor, type Options } from "./lawsFor.ts"

/** Effect's cluster puts the number of a runner's machine, modulo this, into the ids of its messages. */
const maxMachines = 1_024

const one = RunnerAddress.make("one", 1)
const two = RunnerAddress.make("two", 2)
const runner = (address: RunnerAddress.RunnerAddress) => Runner.make({ address, groups: ["default"], weight: 1 })

const shards = Array.from({ length: 300 }, (_, i) => ShardId.make("default", i + 1))
const some = shards.slice(0, 3)

const namesOf = (all: ReadonlyArray<ShardId.ShardId>) => all.map((shard) => shard.toString()).sort()

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<RunnerStorage>): void => {
  describe(`${name} > RunnerStorage`, () => {
    const law = lawsFor(RunnerStorage, options)
    const runners = (storage: RunnerStorage["Service"]) =>
      Effect.map(storage.getRunners, (all) =>
        Object.fromEntries(all.map(([{ address }, healthy]) => [address.host, healthy]))
      )

    law("every process sees who is registered and healthy", (a, b) =>
      Effect.gen(function* () {
        const ids = [yield* a.register(runner(one), true), yield* b.register(runner(two), false)]
        assert.notStrictEqual(ids[0]! % maxMachines, ids[1]! % maxMachines)
        assert.deepStrictEqual(yield* runners(a), { one: true, two: false })
        yield* a.setRunnerHealth(two, true)
        yield* b.setRunnerHealth(one, false)
        assert.deepStrictEqual(yield* runners(b), { one: false, two: true })
        // The machine of a runner that registers again has the same number.
        assert.strictEqual(yield* a.register(runner(one), true), ids[0])
        yield* b.unregister(two)
        yield* b.setRunnerHealth(two, true)
        assert.deepStrictEqual(yield* runners(a), { one: true })
      })
    )

    law("each shard has one owner, however many ask concurrently", (a, b) =>
      Effect.gen(function* () {
        yield* Effect.all([a.register(runner(one), true), b.register(runner(two), true)])
        const [mine, yours] = yield* Effect.all([a.acquire(one, shards), b.acquire(two, shards.toReversed())], {
          concurrency: "unbounded"
        })
        assert.deepStrictEqual(namesOf([...mine, ...yours]), namesOf(shards))
        assert.deepStrictEqual(namesOf(yield* a.refresh(one, shards)), namesOf(mine))
        assert.deepStrictEqual(namesOf(yield* b.refresh(two, shards)), namesOf(yours))
      })
    )

    law("an owner keeps its shards until it releases them", (a, b) =>
      Effect.gen(function* () {
        assert.deepStrictEqual(namesOf(yield* a.acquire(one, some)), namesOf(some))
        assert.deepStrictEqual(namesOf(yield* a.acquire(one, some.slice(1))), namesOf(some.slice(1)))
        yield* b.release(two, some[0]!)
        yield* b.releaseAll(two)
        assert.deepStrictEqual(yield* b.acquire(two, some), [])
        yield* a.release(one, some[0]!)
        assert.deepStrictEqual(yield* b.acquire(two, some), [some[0]])
        assert.deepStrictEqual(namesOf(yield* a.refresh(one, some)), namesOf(some.slice(1)))
        assert.deepStrictEqual(yield* a.refresh(one, []), [])
        yield* a.releaseAll(one)
        assert.deepStrictEqual(namesOf(yield* b.acquire(two, some)), namesOf(some))
      })
    )
  })
}
