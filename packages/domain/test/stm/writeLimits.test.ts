/** A transaction fails as soon as its writes pass a limit, and only its writes count. */
import { Array, Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DDoc, DJobs, DList, DMap, DQueue, DSet, DTopic, Store, Tx } from "../../src/index.ts"

const value = Schema.String
const map = DMap.make("map", { key: Schema.Int, value })
const set = DSet.make("set", { value: Schema.Int })
const list = DList.make("list", { value })
const queue = DQueue.make("queue", { value })
const topic = DTopic.make("topic", { value })
const jobs = DJobs.make("jobs", { value })

const limits = { requestWrites: 2_000, requestBytes: 1_000_000 }

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Store>, void, never>, own: object = limits) =>
  it(name, () => {
    const store = Store.layer(Layer.succeed(Backend, MemoryBackend.make({ limits: own })))
    return Effect.runPromise(Effect.provide(Effect.gen(body), store))
  })

const limitOf = (call: Effect.Effect<unknown, any, Store>) =>
  Effect.map(Effect.flip(call), ({ reason }) => reason.limit)

function* times<A>(count: number, make: (i: number) => A) {
  for (let i = 0; i < count; i++) yield make(i)
}

for (const [limit, text] of [
  ["requestWrites", "x"],
  ["requestBytes", "x".repeat(100_000)]
] as const) {
  test(`an endless iterator ends at ${limit}`, function* () {
    const calls = [
      map.setMany(times(Infinity, (i) => [i, text])),
      list.appendAll(times(Infinity, () => text)),
      queue.offerAll(times(Infinity, () => text)),
      topic.publishAll(times(Infinity, () => text)),
      jobs.addMany(times(Infinity, () => ({ value: text })))
    ]
    for (const call of calls) expect(yield* limitOf(call)).toBe(limit)
    expect(yield* Effect.all([map.size, list.size, queue.size])).toEqual([0, 0, 0])
  })

  test(`a loop ends at ${limit}, even if it ignores errors`, function* () {
    let i = 0
    const bounded = Effect.forEach(Array.range(1, 3_000), (key) =>
      Effect.ignore(
        Effect.tap(
          map.set(key, text),
          Effect.sync(() => i++)
        )
      )
    )
    expect(yield* limitOf(Tx.transact(bounded))).toBe(limit)
    expect(i).toBeLessThanOrEqual(limits.requestWrites)
    expect(yield* map.size).toBe(0)
  })
}

test("a branch is checked when it is merged", function* () {
  let hasContinued = false
  const body = Effect.andThen(
    map.setMany(times(3_000, (i) => [i, "x"])),
    Effect.sync(() => (hasContinued = true))
  )
  expect([yield* limitOf(Tx.transact(body)), hasContinued]).toEqual(["requestWrites", false])
})

test("an endless branch ends, too", function* () {
  const text = "x".repeat(500_000)
  expect(yield* limitOf(Tx.transact(map.setMany(times(Infinity, (i) => [i, text]))))).toBe("requestBytes")
})

test("a large branch that is undone does not count", function* () {
  const large = Effect.andThen(map.setMany(times(5_000, (i) => [i, "x".repeat(1_000)])), Tx.retry)
  yield* Tx.transact(Tx.orElse(large, () => map.set(1, "small")))
  expect(yield* map.entries()).toEqual([[1, "small"]])
})

test("repeated keys, duplicates and absent keys do not count", function* () {
  const large = "x".repeat(100_000)
  yield* map.setMany(times(1_000, (i) => [i % 2, large + i]))
  expect(yield* map.values()).toEqual([large + 998, large + 999])
  expect(yield* set.addMany(times(110_000, (i) => i % 10))).toBe(10)
  expect(yield* set.removeMany(Array.range(5, 5_000))).toBe(5)
  const added = yield* jobs.addMany(times(3_000, () => ({ id: "same", value: "x" })))
  expect(added.filter(({ outcome }) => outcome === "added")).toHaveLength(1)
})

test(
  "pages of large values keep their order, and are written once",
  function* () {
    const items = Array.makeBy(30, (i) => `${i}`.padEnd(500_000))
    yield* list.appendAll(items)
    yield* list.prependAll(items)
    expect((yield* list.values()).map(Number)).toEqual([...items, ...items].map(Number))
  },
  {}
)

test("an iterator that writes nothing ends at maxIteratorBytes", function* () {
  const text = "x".repeat(500_000)
  expect(yield* limitOf(map.setMany(times(Infinity, () => [1, text])))).toBe("maxIteratorBytes")
  expect(yield* limitOf(list.prependAll(times(Infinity, () => text)))).toBe("maxIteratorBytes")
})

test("a call copies its iterator at once, and a run after the iterator has thrown writes nothing", function* () {
  const given = new Map([[1, "a"]])
  const written = map.setMany(given.entries())
  given.clear()
  yield* Effect.andThen(written, Effect.andThen(map.clear, written))
  const text = "x".repeat(500_000)
  const broken = map.setMany(times(Infinity, (i) => (i < 150 ? [2, text] : JSON.parse("{"))))
  for (let run = 0; run < 2; run++) expect((yield* Effect.exit(broken))._tag).toBe("Failure")
  expect(yield* map.entries()).toEqual([[1, "a"]])
})

test("a bounded queue keeps the right items of more than a commit can have", function* () {
  const sliding = DQueue.make("sliding", { value, capacity: 2, strategy: "sliding" })
  yield* sliding.offerAll(Array.makeBy(30, (i) => `${i}`.padEnd(100_000)))
  expect((yield* sliding.pollUpTo(5)).map(Number)).toEqual([28, 29])
})

test("a document stops encoding its leaves", function* () {
  let encoded = 0
  const counted = value.check(Schema.makeFilter(() => ++encoded > 0))
  const doc = DDoc.make("doc", { value: Schema.Record(Schema.String, counted), initial: {} })
  const text = "x".repeat(1_000_000)
  expect(yield* limitOf(doc.set(Object.fromEntries(times(1_000, (i) => [i, text]))))).toBe("requestBytes")
  expect(encoded).toBeLessThan(500)
})

test("retryDeadLetters moves as many as fit into a commit", function* () {
  const failing = DQueue.make("failing", { value, maxDeliveries: 1 })
  for (let i = 0; i < 12; i++) {
    yield* failing.offer(`${i}`.padEnd(i === 0 ? 700_000 : 200_000))
    yield* Effect.ignore(failing.process(() => Effect.fail("no")))
  }
  const counts = yield* Effect.replicateEffect(failing.retryDeadLetters(), 8)
  expect(counts).toEqual([1, 2, 2, 2, 2, 2, 1, 0])
})
