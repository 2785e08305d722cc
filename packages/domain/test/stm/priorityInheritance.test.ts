/**
 * A transaction with priority (such as `Store.runLocked`) does not block the work that it waits for: opening a
 * collection, building an index, or `Tx.outside`. That work inherits its priority. An old release is a process that
 * writes the map without knowing its index, so a reader of the index must first index these entries. All times are
 * simulated.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DCounter, DMap, Migrations, Store, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore } from "./verify/support/farStore.ts"

type Work = Effect.Effect<unknown, unknown, Store>
type Run = <A, E>(work: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>

const types = { key: Schema.Int, value: Schema.Struct({ shop: Schema.Int }) }
const oldOrders = DMap.make("orders", types)
const orders = DMap.indexed("orders", { ...types, indexes: { shop: { fields: ["shop"] } } })
const count = orders.by.shop.count({ equals: 1 })
const visits = DCounter.make("visits")
const Euros = Schema.Struct({ price: Schema.Int })
const Cents = Schema.Struct({ price: Schema.Finite, currency: Schema.optionalKey(Schema.String) })
const oldPrices = DMap.make("prices", { key: Schema.Int, value: Euros })
const migrations = [Migrations.migration(Euros, ({ price }) => ({ price: price * 100 }))]
const prices = DMap.make("prices", { key: Schema.Int, value: Cents, migrations })

const writeOrders = (length: number) => oldOrders.setMany(Array.from({ length }, (_, id) => [id, { shop: 1 }] as const))
const keepDoing = (work: Work) => Effect.forever(Effect.delay(work, 5))

/** Runs a test with two processes. It must end long before `maxPriorityTime`. */
const test = (name: string, body: (one: Run, other: Run) => Effect.gen.Return<void, unknown>) =>
  it(name, () =>
    Effect.gen(function* () {
      const open = farStore()({ hasCache: true })
      yield* body((yield* open).run, (yield* open).run)
    }).pipe(Effect.timeout("2 seconds"), Effect.scoped, (self) => new Sim({ idleIterations: 1 }).run(self))
  )

test("runLocked opens a map with a new index, in its first attempt", function* (one, other) {
  yield* other(writeOrders(3))
  expect(yield* one(Store.runLocked(Effect.all([count, Tx.attempt])))).toMatchObject([3, { number: 1 }])
})

test("runLocked does not deadlock with a reader that is opening the same collection", function* (one, other) {
  yield* other(writeOrders(3))
  const reader = yield* Effect.forkChild(one(Effect.delay(count, 20)))
  expect(yield* one(Store.runLocked(Effect.delay(count, 100)))).toBe(3)
  expect(yield* Fiber.join(reader)).toBe(3)
})

test("opening a collection bypasses the queued priority of another process", function* (one, other) {
  yield* other(writeOrders(3))
  const locked = Store.runLocked(Effect.delay(count, 100))
  expect(yield* Effect.all([one(locked), other(locked)], { concurrency: 2 })).toEqual([3, 3])
})

test("runLocked can open a map whose new migration must first be stored", function* (one, other) {
  yield* other(oldPrices.set(1, { price: 1 }))
  expect(yield* one(Store.runLocked(prices.values()))).toEqual([{ price: 100 }])
})

test("runLocked reopens a map after another process has written it with an older Schema", function* (one, other) {
  yield* one(prices.size)
  yield* other(oldPrices.set(1, { price: 1 }))
  expect(yield* one(Store.runLocked(prices.values()))).toEqual([{ price: 100 }])
})

test("a write in Tx.outside bypasses its own caller's runLocked, but waits for any other runLocked", function* (one) {
  const write = Tx.outside(visits.increment)
  yield* Effect.forkChild(one(Effect.delay(Tx.transact(write), 20)))
  expect(yield* one(Store.runLocked(Effect.andThen(write, Effect.delay(Tx.outside(visits.get), 100))))).toBe(1)
})

test("other writers continue while runLocked waits for an index build, and then wait again", function* (one, other) {
  yield* other(writeOrders(1_500))
  let writes = 0
  yield* Effect.forkChild(one(keepDoing(Effect.map(visits.increment, () => writes++))))
  const seen: Array<number> = []
  const note = Effect.map(Effect.sleep(20), () => seen.push(writes))
  yield* one(Store.runLocked(Effect.all([note, count, note])))
  const [beforeBuild, afterBuild, atEnd] = seen
  expect(afterBuild).toBeGreaterThan(beforeBuild!)
  expect(atEnd).toBe(afterBuild)
})

test("runLocked can read an index while an old release keeps writing unindexed batches", function* (one, other) {
  yield* one(count)
  yield* other(writeOrders(600))
  yield* Effect.forkChild(other(keepDoing(writeOrders(600))))
  expect(yield* one(Store.runLocked(Effect.delay(count, 20)))).toBe(600)
})

test("a transaction with priority from conflicts can index a large batch of an old release", function* (one, other) {
  yield* one(count)
  let attempts = 0
  const body = Effect.gen(function* () {
    const found = yield* count
    if (++attempts <= 2) yield* Tx.outside(other(writeOrders(attempts === 1 ? 1 : 600)))
    yield* visits.set(found)
  })
  yield* one(Tx.transactWith(body, { retry: Schedule.recurs(2) }))
  expect(yield* one(visits.get)).toBe(600)
})

test("work that inherits priority asks for none of its own, however often it conflicts", function* (one) {
  let attempts = 0
  const rival = Effect.suspend(() => (++attempts <= 20 ? Tx.outside(visits.increment) : Effect.void))
  const conflicting = Tx.transact(Effect.flatMap(Effect.tap(visits.get, rival), (n) => visits.set(2 * n)))
  yield* one(Store.runLocked(Tx.outside(conflicting)))
  expect(yield* one(visits.get)).toBe(40)
})

for (const [what, read, write] of [
  ["a key", visits.get, visits.increment],
  ["a range", oldOrders.values(), writeOrders(1)]
] as const)
  test(`a forked Tx.outside that writes ${what} which runLocked has read waits for it`, function* (one) {
    const fork = Effect.forkDetach(Tx.outside<unknown, unknown, Store>(write))
    const body = Effect.all({
      read,
      fork,
      pause: Effect.sleep(50),
      own: oldPrices.set(1, { price: 1 }),
      attempt: Tx.attempt
    })
    const done = yield* one(Store.runLocked(body))
    expect(done.attempt.number).toBe(1)
    yield* Fiber.join(done.fork)
  })
