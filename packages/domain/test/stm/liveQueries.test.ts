/** What live queries cost writers, and how they continue after an outage or a new epoch. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { Backend } from "../../src/backend/Backend.ts"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Unavailable } from "../../src/backend/StoreError.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { nextOf } from "../support/collections/liveLaws.ts"
import { until } from "../support/until.ts"

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })

const storeOn = (backend: Backend["Service"]) => Store.layer(Layer.succeed(Backend, backend))

it.live("a commit between the ranges of 1,000 live queries runs none, and looks at O(log n) of them", () =>
  Effect.gen(function* () {
    const { stats, waiters } = (yield* Store).engine
    yield* numbers.set(-1, 0)
    for (let i = 0; i < 1_000; i++) {
      const query = Effect.all([numbers.get(10 * i), numbers.values({ from: 10 * i + 1, until: 10 * i + 5 })])
      yield* Effect.forkChild(Stream.runDrain(Tx.live(query)))
    }
    yield* until(() => waiters.size === 1_000)
    const [attempts, comparisons] = [stats.attempts, waiters.byRange.comparisons]
    for (let i = 0; i < 100; i++) yield* numbers.set(100 * i + 7, 0)
    yield* Effect.yieldNow
    assert.strictEqual(stats.attempts - attempts, 100)
    // Each commit changes an entry and the size.
    assert.isAtMost(waiters.byRange.comparisons - comparisons, 100 * 2 * 12)
    yield* numbers.set(4_443, 0)
    assert.strictEqual(waiters.wakeUps, 1)
  }).pipe(Effect.provide(Store.layerMemory))
)

for (const isSync of [true, false]) {
  it.live(`a new epoch runs a live query again, ${isSync ? "in memory" : "over a network"}`, () => {
    const memory = MemoryBackend.make()
    return Effect.gen(function* () {
      const { engine } = yield* Store
      let runs = 0
      const next = yield* nextOf(Tx.live(Effect.tap(numbers.get(1), () => Effect.sync(() => runs++))))
      yield* next
      const waiting = yield* Effect.forkChild(next)
      yield* until(() => engine.waiters.size === 1)
      const before = runs
      yield* memory.raiseEpoch!(memory.sync!.version)
      yield* until(() => runs > before)
      yield* numbers.set(1, 1)
      assert.deepStrictEqual(yield* Fiber.join(waiting), Option.some(1))
    }).pipe(Effect.provide(storeOn(isSync ? memory : { ...memory, sync: undefined })))
  })
}

it.live("a live query outlasts an outage of its store, and has what was written meanwhile", () => {
  const memory = MemoryBackend.make()
  let failures = 0
  const read: typeof memory.read = (request) =>
    failures-- > 0 ? Effect.fail(storeError(new Unavailable({ message: "down" }))) : memory.read(request)
  return Effect.gen(function* () {
    const next = yield* nextOf(Tx.live(numbers.values()))
    yield* next
    failures = 3
    yield* Effect.provide(numbers.set(1, 1), storeOn(memory), { local: true })
    assert.deepStrictEqual(yield* next, [1])
    assert.isBelow(failures, 0)
  }).pipe(Effect.provide(storeOn({ ...memory, sync: undefined, read })))
})

it.live("a live query on a lagging replica never emits a result older than its last one", () => {
  const memory = MemoryBackend.make()
  let staleReads = 0
  const read: typeof memory.read = (request) =>
    staleReads-- > 0
      ? Effect.map(MemoryBackend.make().read(request), (reply) => ({ ...reply, version: 1 }))
      : memory.read(request)
  const capabilities = { ...memory.capabilities, reads: "local" } as const
  return Effect.gen(function* () {
    const other = Effect.provideContext(yield* Layer.build(Layer.fresh(storeOn(memory))))
    yield* other(Effect.andThen(numbers.set(1, 0), numbers.set(1, 1)))
    const next = yield* nextOf(Tx.live(numbers.values()))
    assert.deepStrictEqual(yield* next, [1])
    yield* other(numbers.set(1, 2))
    staleReads = 1
    assert.deepStrictEqual(yield* next, [2])
  }).pipe(Effect.provide(storeOn({ ...memory, capabilities, sync: undefined, read })))
})
