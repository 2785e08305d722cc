/** A transaction fails before its writes use up the memory, and only the writes that remain count. */
import { Array, Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { maxIteratorBytes } from "../../src/data/collections/base/BulkInput.ts"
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
  ["requestBytes", "x".repeat(500_000)]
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
}

test("a loop ends, even if it ignores errors", function* () {
  const text = "x".repeat(500_000)
  const loop = Effect.gen(function* () {
    for (let key = 0; key < 210; key++) yield* Effect.ignore(map.set(key, text))
    throw new Error("The loop has not ended")
  })
  expect([yield* limitOf(Tx.transact(loop)), yield* map.size]).toEqual(["requestBytes", 0])
})

test("a branch is checked when it is merged", function* () {
  const text = "x".repeat(500_000)
  const body = Effect.andThen(map.setMany(times(210, (i) => [i, text])), Effect.die("The body has continued"))
  expect(yield* limitOf(Tx.transact(body))).toBe("requestBytes")
})

test("a call that is the whole transaction ends with the page that passes requestWrites", function* () {
  const { reason } = yield* Effect.flip(map.setMany(times(10_000, (i) => [i, "x"])))
  expect(reason).toMatchObject({ limit: "requestWrites", actual: expect.toSatisfy((count) => count < 3_100) })
})

test("writes that are overwritten, cleared or taken again do not count", function* () {
  const large = "x".repeat(1_000)
  yield* map.setMany(times(3_000, (i) => [i % 1_500, i < 1_500 ? large : "small"]))
  yield* Tx.transact(Effect.andThen(map.setMany(times(3_000, (i) => [i, large])), map.clear))
  yield* Tx.transact(Effect.andThen(queue.offerAll(times(3_000, () => "x")), queue.pollUpTo(2_999)))
  expect(yield* Effect.all([map.size, queue.size])).toEqual([0, 1])
})

test("a large body may still fail with its own error", function* () {
  const body = Effect.andThen(map.setMany(times(3_000, (i) => [i, "x"])), Effect.fail("dry run"))
  expect(yield* Effect.flip(Tx.transact(body))).toBe("dry run")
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

/** An entry that counts as a hundredth of `maxIteratorBytes`, and is quick to write. */
const ballast = "x".repeat(maxIteratorBytes() / 100)
const heavy = (text: string) => [1, text, ballast] as unknown as readonly [number, string]

test("an iterator that writes nothing ends at maxIteratorBytes", function* () {
  expect(yield* limitOf(map.setMany(times(Infinity, () => heavy("x"))))).toBe("maxIteratorBytes")
  expect(yield* limitOf(list.prependAll(times(Infinity, () => ballast)))).toBe("maxIteratorBytes")
})

test("a generator is copied at once within maxIteratorBytes", function* () {
  let text = "at the call"
  const written = map.setMany(times(90, () => heavy(text)))
  text = "later"
  yield* written
  expect(yield* map.values()).toEqual(["at the call"])
})

test("an iterator over a Map is copied at once, however long it is", function* () {
  const given = new Map(times(300, (i) => [i, heavy(`${i}`)]))
  const written = map.setMany(given.values())
  given.clear()
  yield* written
  expect(yield* map.values()).toEqual(["299"])
})

test("a call copies its iterator at once, and a run after the iterator has thrown writes nothing", function* () {
  const given = new Map([[1, "a"]])
  const written = map.setMany(given.entries())
  given.clear()
  yield* Effect.andThen(written, Effect.andThen(map.clear, written))
  const broken = map.setMany(times(Infinity, (i) => (i < 110 ? heavy("b") : JSON.parse("{"))))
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
