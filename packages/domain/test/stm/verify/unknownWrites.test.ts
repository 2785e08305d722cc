/**
 * Only the store knows the effect of appends, takes and counts (the write by which a blind `set` updates a map's size),
 * so a process can't read them speculatively. Readers must still finish, and see one state, while such writes are in
 * flight.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { describe, expect, it } from "vitest"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "./support/farStore.ts"

const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
const queue = DQueue.make("queue", { value: Schema.Int })

const simulate = (test: (open: ReturnType<typeof farStore>) => Effect.Effect<unknown, unknown, Scope.Scope>) =>
  new Sim({ seed: 1 }).run(Effect.orDie(Effect.asVoid(Effect.scoped(test(farStore())))))

type Work = Effect.Effect<unknown, unknown, Store>

/** The first two writes register the Schema. */
const register = Effect.repeat(Effect.andThen(map.set(0, 0), queue.offer(0)), { times: 1 })

/** Reads what a commit of this process has just written, so that the attempt is speculative. */
const afterPendingWrite = (read: Work): Work => Effect.andThen(map.get(3), read)

const slowSet = Effect.delay(map.set(2, 2), 20)

const readsDuringWrites: ReadonlyArray<readonly [string, Work, Work]> = [
  ["size during sets", map.size, map.set(1, 1)],
  ["size after a get of what is set", Tx.transact(Effect.andThen(map.get(1), map.size)), map.set(1, 1)],
  ["size and a write during sets", Tx.transact(Effect.flatMap(map.size, (size) => map.set(2, size))), map.set(1, 1)],
  ["a slow update during sets", Tx.transact(Effect.andThen(Effect.delay(map.keys(), 5), slowSet)), map.set(1, 1)],
  ["keys during sets", map.keys(), map.set(1, 1)],
  ["get during clears", map.get(1), Tx.transact(Effect.andThen(map.clear, map.set(1, 1)))],
  ["size in a speculative attempt", Tx.transact(afterPendingWrite(map.size)), map.set(1, 1)],
  ["all items during offers", queue.values(), queue.offer(1)]
]

describe.each([false, true])("with a read cache: %s", (hasCache) => {
  describe.each(["this", "another"])("writers that never pause, in %s process", (where) => {
    it.each(readsDuringWrites)("%s does not starve", (_, read, write) =>
      simulate(
        Effect.fnUntraced(function* (open) {
          const reader = yield* open({ hasCache })
          const writer = where === "this" ? reader : yield* open({ hasCache })
          yield* Effect.andThen(reader.run(register), writer.run(register))
          for (let i = 0; i < 3; i++) yield* Effect.forkScoped(writer.run(Effect.delay(Effect.forever(write), i)))
          yield* Effect.sleep(10)
          yield* Effect.forkScoped(reader.run(map.set(3, 3)), { startImmediately: true })
          expect(Option.isSome(yield* Effect.timeoutOption(reader.run(read), 500))).toBe(true)
        })
      )
    )
  })

  it("a reader sees one state if a foreign commit is followed by a local commit that changes nothing", () =>
    simulate(
      Effect.fnUntraced(function* (open) {
        const [a, b] = [yield* open({ hasCache }), yield* open({ hasCache })]
        yield* Effect.andThen(b.run(register), a.run(register))
        yield* a.run(map.setMany([1, 2].map((key) => [key, 0])))
        const both = Effect.gen(function* () {
          const first = yield* map.get(1)
          yield* Effect.sleep(20)
          return [first, yield* map.get(2)]
        })
        const others = Effect.andThen(
          b.run(map.setMany([1, 2].map((key) => [key, 1]))),
          a.run(Tx.transact(Effect.andThen(map.set(9, 0), map.remove(9))))
        )
        const [seen] = yield* Effect.all([a.run(Tx.transact(both)), Effect.delay(others, 5)], { concurrency: 2 })
        expect(seen[0]).toEqual(seen[1])
      })
    ))
})

it("a map's size includes the sets of a nested transaction that follows a clear", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const { run } = yield* open()
      yield* run(register)
      const nested = Tx.transact(Effect.andThen(map.getAndSet(1, 1), map.set(2, 2)))
      yield* run(Tx.transact(Effect.andThen(map.clear, nested)))
      expect(yield* run(map.size)).toBe(2)
    })
  ))

it("an attempt sees one state if a pending commit that overwrote its read then fails", () =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const [a, b] = [yield* open(), yield* open()]
      yield* Effect.andThen(b.run(register), a.run(register))
      const start = yield* Clock.currentTimeMillis
      const at = <A, E>(millis: number, self: Effect.Effect<A, E, Store>) =>
        Effect.flatMap(Clock.currentTimeMillis, (now) => Effect.delay(self, Math.max(0, start + millis - now)))
      const conflicting = Tx.transactWith({ retry: Schedule.recurs(0) })(
        Effect.andThen(map.get(5), at(30, map.set(1, 1)))
      )
      const prefetch = Operation.make(Store, "prefetch", (tx) => tx.prefetch(["never read"], []))
      const pair = Tx.transact(
        Effect.all([map.get(1), at(21, prefetch), at(31, map.get(2)), at(40, map.get(3))] as const)
      )
      const setPair = map.setMany([2, 3].map((key) => [key, 1]))
      const [[, , first, second]] = yield* Effect.all(
        [a.run(at(10, pair)), a.run(Effect.flip(conflicting)), b.run(at(5, map.set(5, 1))), a.run(at(20, setPair))],
        { concurrency: "unbounded" }
      )
      expect(first).toEqual(second)
    })
  ))

it.each(["this", "another"])("a transaction sees its own set in an index that %s process has added", (where) =>
  simulate(
    Effect.fnUntraced(function* (open) {
      const a = yield* open()
      const b = where === "this" ? a : yield* open()
      const indexes = { value: { key: Schema.Int, of: (value: number) => [value] } }
      const indexed = DMap.indexed("map", { key: Schema.Int, value: Schema.Int, indexes })
      yield* a.run(Effect.andThen(register, indexed.get(0)))
      yield* b.run(indexed.by.value.entries())
      const undone = Effect.andThen(map.set(1, 1), Effect.flatMap(indexed.by.value.entries(), Effect.fail))
      expect(yield* a.run(Effect.flip(Tx.transact(undone)))).toEqual([
        [0, 0],
        [1, 1]
      ])
    })
  )
)
