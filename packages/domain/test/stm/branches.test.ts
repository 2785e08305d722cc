/** Concurrent nested transactions (branches), one guarantee per test. The collection suite has randomized tests. */
import * as Cause from "effect/Cause"
import * as Data from "effect/Data"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { fromCounter } from "../../src/core/values/Value.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import { retry } from "../../src/stm/kernel/TxView.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { Sim } from "../../testing/Sim.ts"
import { setups, raw, text, toNumber } from "./support.ts"

class Boom extends Data.TaggedError("Boom")<{}> {}

for (const setup of setups) {
  const run = <A, E>(effect: Effect.Effect<A, E, Store>): Promise<A> =>
    new Sim().run(Effect.provide(effect, setup.layer()))

  describe(`branches of one transaction, ${setup.name}`, () => {
    it("a failed branch does not roll back the writes or the onCommit of its siblings", () =>
      run(
        Effect.gen(function* () {
          const told: Array<string> = []
          const write = (key: string) =>
            Effect.gen(function* () {
              yield* raw.set(key, 1)
              yield* Tx.onCommit(Effect.sync(() => told.push(key)))
              yield* Effect.yieldNow
              if (key === "b") return yield* new Boom()
            })
          const each = (key: string) => Effect.ignore(Tx.transact(write(key)))
          yield* Tx.transact(Effect.forEach(["a", "b", "c"], each, { concurrency: "unbounded" }))
          expect(yield* raw.keys("a", "d")).toEqual(["a", "c"])
          expect(told).toEqual(["a", "c"])
        })
      ))

    it("a branch whose reads a sibling has changed runs again, without a retry of the whole transaction", () =>
      run(
        Effect.gen(function* () {
          let runs = 0
          const increment = Tx.transact(
            Effect.gen(function* () {
              runs++
              const n = yield* raw.get("n")
              yield* Effect.yieldNow
              yield* raw.set("n", n + 1)
            })
          )
          const attempts = yield* Tx.transact(
            Effect.gen(function* () {
              yield* Effect.all([increment, increment, increment], { concurrency: "unbounded" })
              return (yield* Tx.attempt).number
            })
          )
          expect([yield* raw.get("n"), attempts]).toEqual([3, 1])
          expect(runs).toBeGreaterThan(3)
        })
      ))

    it("a branch never sees a mix of two states", () =>
      run(
        Effect.gen(function* () {
          const seen: Array<number> = []
          const look = Effect.gen(function* () {
            const a = yield* raw.get("a")
            yield* Effect.yieldNow
            yield* Effect.yieldNow
            seen.push(a - (yield* raw.get("b")))
          })
          const change = Effect.andThen(raw.set("a", 1), raw.set("b", 1))
          yield* Tx.transact(Effect.all([Tx.transact(look), Tx.transact(change)], { concurrency: "unbounded" }))
          expect(seen).toEqual([0])
        })
      ))

    it("the appends of branches are in the order in which the branches ended", () =>
      run(
        Effect.gen(function* () {
          const append = (item: string) => raw.run((tx) => tx.append("q", tx.nextIndex(), "", text(item)))
          const log = raw.run((tx) => tx.range({ start: "q", end: "r" }).map(({ value }) => toNumber(value)))
          const late = Effect.gen(function* () {
            yield* append("2")
            yield* Effect.sleep(5)
            return yield* log
          })
          const [seen] = yield* Tx.transact(
            Effect.all([Tx.transact(late), Tx.transact(append("1"))], { concurrency: "unbounded" })
          )
          expect([seen, yield* log]).toEqual([
            [1, 2],
            [1, 2]
          ])
        })
      ))

    it("a branch that takes the first item gets its parent's concurrent append before its own append", () =>
      run(
        Effect.gen(function* () {
          const append = (item: string) => raw.run((tx) => tx.append("q", tx.nextIndex(), "", text(item)))
          const take = raw.run((tx) => {
            const [first] = tx.range({ start: "q", end: "r", limit: 1 })
            tx.delete(first!.key)
            return toNumber(first!.value)
          })
          const late = Effect.andThen(append("2"), Effect.andThen(Effect.sleep(5), take))
          const [taken] = yield* Tx.transact(Effect.all([Tx.transact(late), append("1")], { concurrency: "unbounded" }))
          expect([taken, yield* take, yield* raw.keys("q", "r")]).toEqual([1, 2, []])
        })
      ))

    it("Effect.race of two takes is won by the side that does not block", () =>
      run(
        Effect.gen(function* () {
          const take = (key: string) =>
            raw.run((tx) => {
              if (tx.get(key) === undefined) throw retry
              tx.delete(key)
              return key
            })
          yield* raw.set("b", 1)
          expect(yield* Tx.transact(Effect.race(take("a"), take("b")))).toBe("b")
          expect(yield* raw.keys("a", "c")).toEqual([])
          yield* raw.set("b", 1)
          expect(yield* Tx.transact(Effect.race(Tx.transact(take("a")), Tx.transact(take("b"))))).toBe("b")
          // If both sides block, a write for either side wakes the transaction.
          const fiber = yield* Effect.forkChild(Tx.transact(Effect.race(take("a"), take("b"))), {
            startImmediately: true
          })
          yield* Effect.sleep(5)
          yield* raw.set("a", 1)
          expect(yield* Fiber.join(fiber)).toBe("a")
        })
      ))

    it("a fiber forked in a body cannot swallow its own retry", () =>
      run(
        Effect.gen(function* () {
          const wait = Effect.flatMap(raw.get("go"), (n) => Tx.check(n > 0))
          const body = Effect.forEach([1, 2], () => Effect.catchCause(wait, () => Effect.void), {
            concurrency: "unbounded"
          })
          const fiber = yield* Effect.forkChild(Tx.transact(Effect.andThen(body, raw.set("done", 1))), {
            startImmediately: true
          })
          yield* Effect.sleep(5)
          expect(yield* raw.get("done")).toBe(0)
          yield* raw.set("go", 1)
          yield* Fiber.join(fiber)
          expect(yield* raw.get("done")).toBe(1)
        })
      ))

    it("a branch adds to a counter that its parent has set, and an invalid addition rolls it back", () =>
      run(
        Effect.gen(function* () {
          const max = Number.MAX_SAFE_INTEGER
          const counter = (key: string) => raw.run((tx) => tx.counter(key))
          const failed = yield* Tx.transact(
            Effect.gen(function* () {
              yield* raw.run((tx) => tx.set("set", fromCounter(5)))
              yield* raw.set("text", 5)
              yield* raw.add("many", max)
              yield* Tx.transact(raw.add("set", 2))
              return [
                yield* Tx.transact(Effect.flip(raw.add("text", 1))),
                yield* Effect.flip(Tx.transact(Effect.andThen(raw.set("trace", 1), raw.add("many", 1))))
              ]
            })
          )
          expect(failed.map(({ reason }) => reason._tag)).toEqual(["Corrupt", "InvalidInput"])
          expect([yield* counter("set"), yield* counter("many"), yield* raw.get("trace")]).toEqual([7, max, 0])
        })
      ))

    it("only the winner of a race keeps its writes, even if interrupting one loser unblocks another", () =>
      run(
        Effect.gen(function* () {
          const contestant = (name: string, first: Effect.Effect<unknown, unknown, Store>) =>
            Tx.transact(Effect.as(Effect.andThen(first, raw.set(`won/${name}`, 1)), name))
          // Once "writer" has set "b", "waiter" no longer needs to read from the store.
          const race = Effect.raceAll([
            contestant("sender", raw.get("a")),
            contestant("waiter", raw.get("b")),
            contestant("writer", Effect.andThen(Effect.yieldNow, raw.set("b", 1)))
          ])
          const winner = yield* Tx.transact(race)
          expect(yield* raw.keys("won/", "won0")).toEqual([`won/${winner}`])
        })
      ))

    it("a map's size counts a branch's blind write, although other branches clear and refill the map", () =>
      run(
        Effect.gen(function* () {
          const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
          yield* map.setMany([[1, 1]])
          const both = (...bodies: Array<Effect.Effect<unknown, unknown, Store>>) =>
            Effect.forEach(bodies, (body) => Tx.transact(body), { concurrency: 2 })
          const writes = both(
            Effect.andThen(map.set(1, 2), Effect.sleep(300)),
            Effect.delay(
              map.getOrSet(0, () => 2),
              200
            )
          )
          yield* Tx.transact(both(writes, Effect.delay(map.clear, 100)))
          expect([yield* map.keys(), yield* map.size]).toEqual([[0, 1], 2])
        })
      ))

    it("a forked fiber that uses a branch after its end dies with TransactionEnded", () =>
      run(
        Effect.gen(function* () {
          const gate = yield* Deferred.make<void>()
          const late = Effect.forkDetach(Effect.andThen(Deferred.await(gate), raw.set("late", 1)))
          const exit = yield* Tx.transact(
            Effect.gen(function* () {
              const fiber = yield* Tx.transact(late)
              yield* Deferred.succeed(gate, undefined)
              return yield* Fiber.await(fiber)
            })
          )
          expect(Exit.isFailure(exit) && String(Cause.squash(exit.cause))).toContain("TransactionEnded")
          expect(yield* raw.get("late")).toBe(0)
        })
      ))
  })
}
