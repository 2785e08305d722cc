/**
 * Consumers in several processes take from one queue. Under contention they switch to reservations, in which the
 * store picks the items without a read, and each item must still arrive once. The store is 1 ms away, in simulated
 * time.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type * as StoreError from "../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import { DPriorityQueue, DQueue } from "../../src/index.ts"
import * as Sessions from "../../src/data/sessions/Sessions.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as FarStore from "../support/FarStore.ts"
import * as Sim from "../../testing/Sim.ts"

const queue = DQueue.make("queue", { value: Schema.Int, capacity: 1_000 })
const ranked = DPriorityQueue.make("ranked", { value: Schema.Int })
const items = Array.from({ length: 320 }, (_, i) => i)

const hasTake = ({ writes }: CommitRequest): boolean => writes.some(({ _tag }) => _tag === "Take")

type Consume = (got: Array<number>, process: number) => Effect.Effect<unknown, StoreError.StoreError, Store>

interface Options {
  readonly loseEvery?: number
  readonly dying?: number
  /** Offers the items. */
  readonly fill?: Effect.Effect<unknown, StoreError.StoreError, Store>
}

/** Each process calls `consume` until all items have arrived. Checks that each arrives once, and that the queue is empty. */
const drain = async (processes: number, consume: Consume, options: Options = {}) => {
  const { counts, open } = FarStore.make(hasTake, options.loseEvery)
  const got = Array.from({ length: processes }, (): Array<number> => [])
  const sim = Sim.make({ seed: 1 })
  const program = Effect.gen(function* () {
    const stores = yield* Effect.forEach(got, (_, i) => open(i < (options.dying ?? 0)))
    const inLast = Effect.provideService(Store, stores.at(-1)!)
    yield* inLast(options.fill ?? queue.offerAll(items))
    // A process opens its session once. This must not count towards the cost per item.
    for (const store of stores) yield* Effect.provideService(Sessions.current(Store), Store, store)
    const before = { calls: counts.calls, millis: sim.elapsedMillis }
    for (const [i, store] of stores.entries()) {
      const consumer = Effect.forever(Effect.suspend(() => consume(got[i]!, i)))
      yield* Effect.forkScoped(Effect.provideService(Effect.ignore(consumer), Store, store))
    }
    while (got.flat().length < items.length && sim.elapsedMillis < 60_000) yield* Effect.sleep(20)
    const cost = {
      callsPerItem: (counts.calls - before.calls) / items.length,
      millis: sim.elapsedMillis - before.millis
    }
    expect(got.flat().sort((a, b) => a - b)).toEqual(items)
    // The last acknowledgements may be in flight.
    yield* Effect.sleep(500)
    expect(yield* inLast(Effect.all([queue.size, ranked.size, queue.deadLetters()]))).toEqual([0, 0, []])
    expect(got.flat()).toHaveLength(items.length)
    return cost
  })
  const cost = await sim.run(Effect.scoped(program))
  return { ...cost, ...counts, got }
}

const take: Consume = (got) => Effect.map(queue.take, (item) => got.push(item))

const process: Consume = (got) => queue.process((item) => Effect.sync(() => got.push(item)))

const expectAscending = (got: ReadonlyArray<ReadonlyArray<number>>): void => {
  for (const own of got) expect(own).toEqual(own.toSorted((a, b) => a - b))
}

it.each([
  ["take", take, 5],
  ["process", process, 8]
])(
  "%s: a single consumer uses no reservation, and 16 consumers rarely conflict and get items in order",
  async (_, consume, maxCalls) => {
    const [one, four, many] = [await drain(1, consume), await drain(4, consume), await drain(16, consume)]
    expect(one.reservations).toBe(0)
    // Each process loses twice before it reserves.
    expect(many.conflicts).toBeLessThan(3 * 16)
    expect(many.callsPerItem).toBeLessThan(maxCalls)
    expect(four.millis).toBeLessThan(one.millis / 1.5)
    expect(many.millis).toBeLessThan(one.millis / 6)
    expectAscending(many.got)
  }
)

it("reservations go by priority, and by the order of offers within a priority", async () => {
  const priorities = Array.from({ length: items.length / 8 }, (_, i) => (i * 7) % (items.length / 8))
  const fill = Effect.forEach(priorities, (n) => ranked.offerAll(items.slice(8 * n, 8 * n + 8), { priority: n - 20 }))
  const consume: Consume = (got, index) =>
    index % 2 === 0
      ? Effect.map(ranked.take, (item) => got.push(item))
      : ranked.process((item) => Effect.sync(() => got.push(item)))
  const { reservations, got } = await drain(4, consume, { fill })
  expect(reservations).toBeGreaterThan(100)
  expectAscending(got)
})

it.each([
  ["queue", queue],
  ["priority queue", ranked]
])("%s: reservations get no delayed item early, and skip none that is due", async (_, source) => {
  const [delayed, others] = [items.slice(0, 8), items.slice(8)]
  const urgent = { delay: 200, priority: source === ranked ? -1 : 0 }
  let dueMillis = 0
  const fill = Effect.gen(function* () {
    yield* source.offerAll(others)
    dueMillis = (yield* Clock.currentTimeMillis) + urgent.delay
    yield* source.offerAll(delayed, urgent)
  })
  const takes: Array<{ readonly item: number; readonly began: number; readonly ended: number }> = []
  const consume: Consume = (got) =>
    Effect.map(Effect.all([Clock.currentTimeMillis, source.take, Clock.currentTimeMillis]), ([began, item, ended]) => {
      takes.push({ item, began, ended })
      got.push(item)
    })
  expect((await drain(4, consume, { fill })).reservations).toBeGreaterThan(100)
  const ends = takes.filter(({ item }) => delayed.includes(item)).map(({ ended }) => ended)
  expect(Math.min(...ends)).toBeGreaterThanOrEqual(dueMillis)
  // A take that began after the delayed items were due gets another item only once all delayed items are gone.
  const later = takes.filter(({ item, began }) => began > dueMillis + 5 && !delayed.includes(item))
  expect(later.length).toBeGreaterThan(50)
  expect(Math.min(...later.map(({ ended }) => ended))).toBeGreaterThanOrEqual(Math.max(...ends))
})

it.each([
  ["take", take],
  ["process", process]
])("%s: idle processes don't race for each new item, and take over when the winner leaves", async (_, consume) => {
  const { counts, open } = FarStore.make(hasTake)
  const got = Array.from({ length: 8 }, (): Array<number> => [])
  const offerSlowly = Effect.forEach(items.slice(0, 10), (item) => Effect.andThen(queue.offer(item), Effect.sleep(100)))
  const program = Effect.gen(function* () {
    const inProducer = Effect.provideService(Store, yield* open())
    const consumers = yield* Effect.forEach(got, (own, i) =>
      Effect.flatMap(open(), (store) =>
        Effect.forkScoped(Effect.provideService(Effect.forever(consume(own, i)), Store, store))
      )
    )
    yield* inProducer(offerSlowly)
    const before = counts.conflicts
    yield* inProducer(offerSlowly)
    expect(counts.conflicts).toBe(before)
    yield* Fiber.interrupt(consumers[got.findIndex(({ length }) => length >= 10)]!)
    yield* inProducer(offerSlowly)
    expect(got.flat()).toHaveLength(30)
    expect(counts.conflicts - before).toBeLessThan(got.length)
  })
  await Sim.make({ seed: 1 }).run(Effect.scoped(program))
})

it("polls lose no item if replies are lost", async () => {
  const poll: Consume = (got, process) =>
    Effect.flatMap(process % 2 === 0 ? Effect.map(queue.poll, Option.toArray) : queue.pollUpTo(3), (taken) =>
      got.push(...taken) > 0 && taken.length > 0 ? Effect.void : Effect.sleep(10)
    )
  expect((await drain(4, poll, { loseEvery: 5 })).reservations).toBeGreaterThan(100)
})

it("takes lose no item if they are interrupted", async () => {
  let takes = 0
  const withTimeout: Consume = (got) =>
    Effect.forEach([0, 1, 2], () => Effect.timeoutOption(take(got, 0), (takes++ % 29) + 0.5), { concurrency: 3 })
  expect((await drain(4, withTimeout, { loseEvery: 11 })).reservations).toBeGreaterThan(50)
})

it("process loses no item and repeats none if it is interrupted before its handler", async () => {
  let takes = 0
  const withTimeout: Consume = (got) =>
    Effect.forEach([0, 1, 2], () => Effect.timeoutOption(process(got, 0), (takes++ % 29) + 0.5), { concurrency: 3 })
  expect((await drain(4, withTimeout, { loseEvery: 11 })).reservations).toBeGreaterThan(50)
})

it.each([
  ["take", take],
  ["process", process]
])("%s: items are requeued if a process dies during a reservation", async (_, consume) => {
  expect((await drain(4, consume, { dying: 2 })).millis).toBeGreaterThan(10_000)
})
