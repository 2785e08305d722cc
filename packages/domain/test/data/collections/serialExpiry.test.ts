/**
 * Edge cases of serializable expiry, in simulated time. A writer that sees an entry as expired removes it in its
 * commit, so a slower transaction can't renew it. `support/collections/expiryLaws.ts` has the law itself.
 */
import { Array, Duration, Effect, Fiber, Option, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Limits } from "../../../src/core/commits/Limits.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { DMap, DQueue, DRef, DTopic, Store, Tx } from "../../../src/index.ts"
import * as View from "../../../src/data/collections/View.ts"
import { asReader } from "../../../src/stm/operations/asReader.ts"
import { openProcess } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

const types = { key: Schema.Int, value: Schema.Int }
const holds = DMap.make("holds", types)
const others = DMap.make("others", types)
const seats = DMap.indexed("seats", {
  ...types,
  indexes: { seat: { key: Schema.Int, of: (seat: number) => [seat], unique: true } }
})

const simulate = <A>(program: () => Generator<Effect.Effect<any, unknown, Scope.Scope>, A>) =>
  new Sim().run(Effect.scoped(Effect.gen(program)))

const makeStore = (where: string, limits?: Partial<Limits>) => {
  const server = MemoryBackend.make({ limits })
  const open = where === "in memory" ? openProcess(server) : farStore(server)({ hasCache: where === "with a cache" })
  const start = encode(["holds", true])
  return {
    open,
    /** Writes in a process that then exits, so that no background eviction removes the entries. */
    leave: (write: Effect.Effect<unknown, unknown, Store>) =>
      Effect.scoped(Effect.flatMap(open, ({ run }) => run(write))),
    storedHolds: () => server.sync!.range({ start, end: prefixEnd(start) }).length
  }
}

describe.each(["in memory", "on a network", "with a cache"])("%s", (where) => {
  it("a slow transaction can't renew an expired entry whose unique key another `set` has taken", () =>
    simulate(function* () {
      const { leave, open } = makeStore(where)
      yield* leave(seats.set(1, 7, { timeToLive: 500 }))
      const [ada, bob] = [yield* open, yield* open]
      yield* bob.run(seats.set(3, 8))
      const booked = yield* Effect.forkChild(Effect.delay(bob.run(seats.set(2, 7)), 600))
      const renew = seats.modify(1, (seat) => seat, { timeToLive: Duration.infinity })
      expect(yield* ada.run(Tx.transact(Effect.tap(renew, Fiber.join(booked))))).toEqual(Option.none())
      expect(yield* ada.run(Effect.all([seats.keys(), seats.by.seat.count(), seats.size]))).toEqual([[2, 3], 2, 2])
    }))

  it("a reader removes no expired entry, even inside a writer, but a writer does", () =>
    simulate(function* () {
      const { leave, open, storedHolds } = makeStore(where)
      yield* leave(holds.set(1, 1, { timeToLive: 500 }))
      const { run } = yield* open
      yield* run(Effect.all([others.set(0, 0), holds.has(0), Effect.sleep(600)]))
      yield* run(Tx.transact(holds.has(1)))
      yield* run(Tx.transact(Effect.andThen(asReader(holds.has(1), undefined), others.set(0, 1))))
      expect(storedHolds()).toBe(1)
      yield* run(Tx.transact(Effect.andThen(holds.has(1), others.set(0, 2))))
      expect(storedHolds()).toBe(0)
    }))

  it("a writer removes the expired entries that a View has skipped", () =>
    simulate(function* () {
      const { leave, open, storedHolds } = makeStore(where)
      yield* leave(holds.set(1, 1, { timeToLive: 500 }))
      const { run } = yield* open
      yield* run(Effect.all([others.set(0, 0), holds.has(0), Effect.sleep(600)]))
      const view = yield* run(View.make(holds.has(1)))
      yield* run(Tx.transact(Effect.andThen(view.get, others.set(0, 1))))
      expect(storedHolds()).toBe(0)
    }))

  it("a View shows a transaction the messages that were alive at the transaction's time", () =>
    simulate(function* () {
      const news = DTopic.make("news", { value: Schema.Int, timeToLive: 500 })
      const { run } = yield* makeStore(where).open
      const messages = news.values({ limit: 10 })
      yield* run(news.publish(1))
      const view = yield* run(View.make(messages))
      yield* Effect.sleep(400)
      // The lock keeps the cleanup from removing the message, which would give the view another version.
      const seen = yield* run(Store.runLocked(Effect.all([messages, Effect.delay(view.get, 150)])))
      expect(seen[1]).toEqual(seen[0])
    }))

  it("a View that reads nothing lets the next View determine the transaction's version", () =>
    simulate(function* () {
      const { open } = makeStore(where)
      const [reader, writer] = [yield* open, yield* open]
      const views = yield* reader.run(Effect.all([View.make(Effect.succeed(false)), View.make(others.has(1))]))
      const both = Effect.all([views[0].get, Effect.tap(views[1].get, Effect.sleep(500))])
      const write = (effect: Effect.Effect<unknown, unknown, Store>) => writer.run(Tx.versioned(effect))
      // The entry is added and then removed. For one of the delays, the removal is just before the reads are validated.
      for (const millis of Array.range(470, 520)) {
        const reading = yield* Effect.forkChild(reader.run(Tx.versioned(both)))
        const [added, removed] = yield* Effect.all(
          [Effect.delay(write(others.set(1, 1)), 100), Effect.delay(write(others.remove(1)), millis)],
          { concurrency: 2 }
        )
        const { value, version } = yield* Fiber.join(reading)
        expect(value[1]).toBe(added.version <= version && version < removed.version)
        yield* Effect.sleep(500)
      }
    }))

  it("a writer may count more expired entries than fit into its commit", () =>
    simulate(function* () {
      const { leave, open, storedHolds } = makeStore(where, { requestWrites: 40 })
      yield* leave(Effect.forEach(Array.range(1, 60), (key) => holds.set(key, 0, { timeToLive: 900 })))
      const { run } = yield* open
      yield* run(Effect.all([others.set(0, 1), holds.has(0), Effect.sleep(1000)]))
      expect(storedHolds()).toBe(60)
      yield* run(Tx.transact(Effect.flatMap(holds.size, (size) => others.set(0, size))))
      expect([storedHolds(), yield* run(others.get(0))]).toEqual([0, Option.some(0)])
    }))

  it.each([false, true])("no attempt sees half of a commit that expires an entry (attempt writes: %s)", (writes) =>
    simulate(function* () {
      const { open } = makeStore(where)
      const [reader, writer] = [yield* open, yield* open]
      yield* reader.run(Effect.all([holds.set(0, 0, { timeToLive: 9000 }), others.set(0, 0)]))
      yield* writer.run(holds.set(1, 1))
      const move = Tx.transact(Effect.andThen(holds.set(1, 1, { timeToLive: 0 }), others.set(1, 1)))
      const moved = yield* Effect.forkChild(Effect.delay(writer.run(move), 100))
      const body = Effect.gen(function* () {
        yield* Effect.all([holds.get(0), writes ? others.set(0, 1) : Effect.void, Fiber.join(moved)])
        expect(yield* others.has(1)).not.toBe(yield* holds.has(1))
      })
      yield* reader.run(Tx.transact(body))
    })
  )

  it.each([false, true])("a slow transaction finishes although its entries keep expiring (writes: %s)", (writes) =>
    simulate(function* () {
      const { leave, open } = makeStore(where)
      yield* leave(Effect.forEach(Array.range(1, 9), (key) => holds.set(key, 0, { timeToLive: key * 1000 - 500 })))
      const [slow, busy] = [yield* open, yield* open]
      yield* slow.run(others.set(0, 0))
      yield* Effect.forkChild(busy.run(Effect.forever(Effect.delay(others.set(-1, 0), 100))))
      let runs = 0
      const body = Effect.suspend(() =>
        Effect.all([holds.has(++runs), writes ? others.set(0, 1) : Effect.void, Effect.sleep(1000), others.get(runs)])
      )
      yield* slow.run(Tx.transact(body))
      expect(runs).toBeLessThanOrEqual(writes ? 3 : 2)
      if (where === "in memory") expect(runs).toBe(writes ? 3 : 2)
    })
  )
})

it.each(Array.range(0, 9))(
  "a take after a read of an expired value loses no item if its transaction is interrupted after %i.5 ms",
  (millis) =>
    simulate(function* () {
      const queue = DQueue.make("queue", { value: Schema.Int })
      const isPaused = DRef.make("isPaused", { value: Schema.Boolean, initial: false })
      const { leave, open } = makeStore("on a network")
      yield* leave(isPaused.set(true, { timeToLive: 500 }))
      const { run } = yield* open
      yield* run(Effect.all([queue.offer(1), isPaused.get, Effect.sleep(600)]))
      const taken = yield* run(
        Effect.timeoutOption(Tx.transact(Effect.andThen(isPaused.get, queue.take)), millis + 0.5)
      )
      yield* Effect.sleep(100)
      expect([...Option.toArray(taken), ...(yield* run(queue.values()))]).toEqual([1])
    })
)
