/**
 * Rarely reached paths of transactions: late or lost replies, interruptions in wait queues, lost snapshots, hanging
 * bodies and mistakes of the caller.
 */
import { assert, it } from "@effect/vitest"
import { Array, Clock, Duration, Effect, Fiber, Latch, Logger, Schedule, Schema, type Scope, Stream } from "effect"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../src/backend/StoreError.ts"
import { DMap, DQueue, RetryPolicy, Store, Tx, View } from "../../src/index.ts"
import { openProcess, remote } from "../support/FarStore.ts"
import * as Cells from "../../testing/internal/Cells.ts"
import { Sim } from "../../testing/Sim.ts"

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>) =>
  it(name, () => new Sim().run(Effect.provide(Effect.scoped(Effect.gen(body)), Store.layerMemory)))

const noReply = storeError(new StoreError.CommitUnknown({ message: "The reply was lost.", client: "", sequence: 0 }))

/** A process that can lose the replies to its commits, or get them late. The store applies the commits. */
const withBadLink = Effect.gen(function* () {
  const server = MemoryBackend.make()
  const link = { reply: Effect.void as Effect.Effect<void, StoreError.StoreError> }
  const commit: typeof server.commit = (requests) => Effect.tap(server.commit(requests), () => link.reply)
  const { run } = yield* openProcess(remote({ ...server, commit }))
  return { link, run, direct: (yield* openProcess(server)).run }
})

for (const [what, reply] of [
  ["late", Effect.sleep("5 minutes")],
  ["lost", Effect.fail(noReply)]
] as const) {
  test(`an interrupted take requeues its item once, although the reply to its commit is ${what}`, function* () {
    const queue = DQueue.make("queue", { value: Schema.Int })
    const { direct, link, run } = yield* withBadLink
    yield* run(queue.offer(1))
    link.reply = reply
    const take = yield* Effect.forkChild(run(queue.take))
    yield* Effect.sleep(50)
    assert.strictEqual(yield* direct(queue.size), 0)
    yield* Fiber.interrupt(take)
    yield* Effect.sleep("2 minutes")
    link.reply = Effect.void
    yield* Effect.sleep("10 minutes")
    assert.deepStrictEqual([yield* direct(queue.size), yield* direct(queue.take)], [1, 1])
  })

  test(`a transaction whose reply is ${what} beyond its time limit fails with CommitUnknown`, function* () {
    const { direct, link, run } = yield* withBadLink
    yield* run(Cells.set("a", 1))
    link.reply = reply
    const error = yield* run(Effect.flip(Tx.transactWith(Cells.set("a", 2), { timeout: 50 })))
    assert.deepNestedInclude(error, { "reason._tag": "CommitUnknown" })
    assert.strictEqual(yield* direct(Cells.get("a")), 2)
  })
}

test("a transaction does not use a View's cached value if it is older than the transaction's other reads", function* () {
  const server = MemoryBackend.make()
  const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int })
  const writer = yield* openProcess(server)
  const reader = yield* openProcess({ ...remote(server), changes: () => Stream.never })
  const setBoth = (n: number) => writer.run(Tx.transact(Effect.andThen(prices.set("a", n), Cells.set("a", n))))
  yield* setBoth(1)
  const view = yield* reader.run(View.make(prices.values()))
  yield* setBoth(2)
  const seen: Array<unknown> = []
  yield* reader.run(Tx.transact(Effect.map(Effect.all([Cells.get("a"), view.get]), (both) => seen.push(both))))
  assert.deepStrictEqual(seen, [[2, [2]]])
})

test("transactions that are interrupted while they queue for a key don't delay the others", function* () {
  const { engine } = yield* Store
  const [isQueued, continues] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
  const increment = Tx.transact(
    Effect.gen(function* () {
      const n = Number((yield* Cells.get("hot")) ?? 0)
      yield* Effect.yieldNow
      if ((yield* Tx.attempt).number > 1) yield* Effect.andThen(isQueued.open, continues.await)
      yield* Cells.set("hot", n + 1)
    })
  )
  const fibers = yield* Effect.forEach(Array.range(1, 20), () => Effect.forkChild(increment))
  yield* Effect.andThen(isQueued.await, Effect.sleep(1))
  yield* Fiber.interruptAll(fibers.splice(5, 10))
  const beganMillis = yield* Clock.currentTimeMillis
  yield* Effect.andThen(continues.open, Fiber.joinAll(fibers))
  assert.strictEqual(yield* Cells.get("hot"), 10)
  assert.isBelow((yield* Clock.currentTimeMillis) - beganMillis, engine.options.keyHoldMillis)
})

test("a transaction in memory never sees a range of one version and a cell of the next", function* () {
  const seen: Array<unknown> = []
  const reader = Effect.all([Cells.range("item/"), Effect.delay(Cells.counter("items"), 10)])
  const writer = Tx.transact(Effect.andThen(Cells.set("item/a", "a"), Cells.add("items", 1)))
  yield* Effect.forkChild(Effect.delay(writer, 5))
  yield* Tx.transact(Effect.map(reader, ([items, count]) => seen.push(items.length - count)))
  assert.deepStrictEqual(seen, [0])
})

test("a long transaction sees one state, although it loses the version that it has held in memory", function* () {
  const { run } = yield* openProcess(MemoryBackend.make(), { maxSnapshotBytes: 2_000 })
  const names = Array.makeBy(40, String)
  const setAll = (n: number) => run(Tx.transact(Effect.forEach(names, (name) => Cells.set(name, n))))
  yield* setAll(1)
  // The first commit makes the reader hold a snapshot, and the second changes more than the store keeps.
  yield* Effect.forkChild(Effect.andThen(Effect.delay(run(Cells.set("other", 0)), 250), Effect.delay(setAll(2), 50)))
  const seen = yield* run(Tx.transact(Effect.forEach(names, (name) => Effect.delay(Cells.get(name), 10))))
  assert.deepStrictEqual(Array.dedupe(seen), [2])
})

test("a hanging transaction loses its priority, and interrupted transactions that waited for priority never get it", function* () {
  const { maxPriorityMillis } = (yield* Store).engine.options
  const hang = Effect.forkChild(Store.runLocked(Effect.never), { startImmediately: true })
  const waiting = (yield* Effect.replicateEffect(hang, 5)).slice(1)
  yield* Fiber.interruptAll(waiting)
  yield* Effect.timeout(Cells.set("a", 1), 1.5 * maxPriorityMillis)
})

test("a defect in an effect of onCommit is logged, and neither fails the transaction nor skips the next effect", function* () {
  const logs: Array<string> = []
  const body = Effect.all([Cells.set("a", 1), Tx.onCommit(Effect.die("a bug")), Tx.onCommit(Effect.log("next"))])
  const logger = Logger.make(({ cause, message }) => logs.push(`${String(message)}${cause.reasons.join()}`))
  yield* Effect.provide(Tx.transact(body), Logger.layer([logger]))
  assert.match(logs.join("\n"), /the transaction has committed.*a bug.*\nnext$/)
  assert.strictEqual(yield* Cells.get("a"), 1)
})

test("`Tx.versioned` of a body without reads runs no hook if it can't learn a version", function* () {
  const server = MemoryBackend.make()
  const outage = storeError(new StoreError.Unavailable({ message: "The store is down." }))
  let isDown = false
  const read: typeof server.read = (request) => (isDown ? Effect.fail(outage) : server.read(request))
  const { run } = yield* openProcess(remote({ ...server, read }))
  let hooks = 0
  const call = run(Tx.versioned(Tx.onCommit(Effect.sync(() => hooks++))))
  isDown = true
  assert.strictEqual((yield* Effect.flip(call)).reason._tag, "Unavailable")
  assert.strictEqual(hooks, 0)
  isDown = false
  assert.isAtLeast((yield* call).version, 0)
  assert.strictEqual(hooks, 1)
})

test("an operation that needs a transaction of its own dies inside another one", function* () {
  const read = Cells.get("a")
  const all: ReadonlyArray<Effect.Effect<unknown, unknown, Store>> = [
    Tx.explain(read),
    Tx.versioned(read),
    Stream.runHead(Tx.live(read))
  ]
  for (const inner of all)
    assert.include(String(yield* Effect.catchDefect(Tx.transact(inner), Effect.succeed)), "inside a transaction")
})

test("reading a counter fails if it has overflowed, or if its cell is not a counter", function* () {
  yield* Effect.andThen(Cells.add("large", Number.MAX_SAFE_INTEGER), Cells.set("text", "a"))
  const seen: Array<number> = []
  for (const name of ["large", "text"]) {
    const body = Effect.map(Effect.andThen(Cells.add(name, 2), Cells.counter(name)), (n) => seen.push(n))
    assert.include((yield* Effect.flip(Tx.transact(body))).message, "counter")
  }
  assert.isEmpty(seen)
})

test("the linear policy waits 10 ms longer each time, up to 100 ms, and ends after `times`", function* () {
  const delays: Array<number> = []
  const step = yield* Schedule.toStep(RetryPolicy.linear({ times: 12 }) as Schedule.Schedule<unknown>)
  const next = Effect.map(
    Effect.suspend(() => step(0, undefined)),
    ([, delay]) => delays.push(Duration.toMillis(delay))
  )
  yield* Effect.ignore(Effect.replicateEffect(next, 20))
  assert.deepStrictEqual(delays, [10, 20, 30, 40, 50, 60, 70, 80, 90, 100, 100, 100])
})
