/** `set` of a map reads nothing from a remote store, and the size stays exact. `WEFT_SEED=n` replays a run. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import * as FarStore from "../support/FarStore.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { Sim } from "../../testing/Sim.ts"

const seed = chooseSeed()
const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })

/** Runs a test in simulated time. `open` gives a process that is 1 ms away from the store. */
const simulate = (test: (open: ReturnType<typeof opener>) => Effect.Effect<unknown, unknown, Scope.Scope>) =>
  new Sim({ seed }).run(Effect.orDie(Effect.scoped(test(opener()))))

const opener = () => {
  const far = FarStore.delayed(MemoryBackend.make())
  return Effect.gen(function* () {
    let keysRead = 0
    const { run, stats } = yield* FarStore.openProcess({
      ...far,
      read: (request) => {
        keysRead += request.keys.length
        return far.read(request)
      }
    })
    // The first two writes register the Schema.
    yield* run(Effect.repeat(map.set(0, 0), { times: 1 }))
    return { run, stats, keysRead: () => keysRead }
  })
}

const numbers = (length: number) => Array.from({ length }, (_, i) => i)

it("`set` and `setMany` read no key from the store, also in nested transactions", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const { keysRead, run } = yield* open
      const before = keysRead()
      yield* run(map.set(1, 1))
      yield* run(map.setMany(numbers(5).map((key) => [key, 2])))
      yield* run(Tx.transact(Effect.forEach(numbers(9), (key) => Tx.transact(map.set(key, 3)))))
      expect(keysRead() - before).toBe(0)
      expect(yield* run(map.size)).toBe(9)
    })
  ))

it("processes that set the same keys don't conflict", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const processes = yield* Effect.forEach(numbers(8), () => open)
      const before = processes.map(({ stats }) => stats.attempts)
      const setAll = Effect.forEach(numbers(20), (key) => map.set(key, key))
      yield* Effect.forEach(processes, ({ run }) => run(setAll), { concurrency: "unbounded" })
      expect(processes.map(({ stats }, i) => stats.attempts - before[i]!)).toEqual(processes.map(() => 20))
      expect(yield* processes[0]!.run(map.size)).toBe(20)
    })
  ))

it("an index that another process adds misses no write, and costs the writer no retry", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const [old, newer] = [yield* open, yield* open]
      const indexes = { value: { key: Schema.Int, of: (value: number) => [value] } }
      const indexed = DMap.indexed("map", { key: Schema.Int, value: Schema.Int, indexes })
      expect(yield* newer.run(indexed.by.value.entries())).toEqual([[0, 0]])
      yield* old.run(Tx.transactWith({ retry: Schedule.recurs(0) })(map.set(0, 7)))
      yield* old.run(map.set(1, 5))
      expect(yield* newer.run(indexed.by.value.entries())).toEqual([
        [1, 5],
        [0, 7]
      ])
    })
  ))

it("an entry that is set again without a time to live does not expire, and counts in the size", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const { run } = yield* open
      yield* run(map.set(1, 1, { timeToLive: 100 }))
      yield* run(map.set(1, 2))
      for (let i = 0; i < 100; i++) expect(yield* Effect.delay(run(map.size), 1)).toBe(2)
      expect(yield* Effect.delay(run(map.get(1)), "1 minute")).toEqual(Option.some(2))
    })
  ))

it(`the size is the number of keys, within and after any transactions (replay: WEFT_SEED=${seed})`, () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const random = new Prng(seed)
      const check = Tx.transact(
        Effect.map(Effect.zip(map.size, map.keys()), ([size, keys]) => expect(size).toBe(keys.length))
      )
      const draw = (depth: number): Effect.Effect<unknown, unknown, Store> => {
        const [kind, key] = [random.below(depth === 0 ? 16 : 24), random.below(8)]
        if (kind < 8) return map.set(key, kind)
        if (kind < 12) return map.remove(key)
        if (kind < 16) return [map.get(key), map.getAndSet(key, 0), check, key < 3 ? map.clear : check][kind - 12]!
        const parts = numbers(3).map(() => draw(depth - 1))
        const body = Effect.all(parts, { concurrency: kind % 2 === 0 ? 1 : "unbounded" })
        if (kind < 22) return Tx.transact(body)
        return Effect.catchIf(
          Tx.transact(Effect.andThen(body, Effect.fail("undo"))),
          (e) => e === "undo",
          Effect.succeed
        )
      }
      const processes = [yield* open, yield* open]
      for (let round = 0; round < 150; round++) {
        const next = () => Tx.transact(Effect.all([draw(2), draw(1), draw(0)]))
        yield* Effect.forEach([0, 0, 1], (i) => processes[i]!.run(next()), { concurrency: "unbounded" })
        yield* processes[round % 2]!.run(check)
      }
    })
  ))
