/**
 * `send` puts a job into an outbox, and the sender's relay delivers it to the target partition exactly once. Most tests
 * run no worker, because a worker also scans the outboxes (its sweep), which would hide an undelivered job.
 */
import { assert, describe, expect, it } from "vitest"
import { Effect, Layer, Logger, References, Schema, type Scope } from "effect"
import { denied, limitExceeded } from "../../src/backend/errors.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import { restoreMarker } from "../../src/core/SystemKeys.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { DJobs, Lock, Store, Tx } from "../../src/index.ts"
import { outboxOf } from "../../src/partitions/Relay.ts"
import { OutboxCells } from "../../src/work/jobs/stored/OutboxCells.ts"
import { messageOf, Servers, simulate, writesTo } from "./support.ts"

const jobs = DJobs.make("jobs", { value: Schema.String })
const cells = new OutboxCells("jobs")
const isDeliveryCommit = (request: CommitRequest) => writesTo(cells.receipts, request)

const start = Effect.fnUntraced(function* (servers: Servers) {
  const Shards = servers.partitions(3)
  const context = yield* Layer.build(Shards.layer)
  const at = <A, E>(index: number, self: Effect.Effect<A, E, Store | InstanceType<typeof Shards>>) =>
    Effect.provideContext(Effect.provide(self, Shards.at(index)), context)
  const send = (...values: Array<string>) =>
    at(0, Tx.transact(Effect.forEach(values, (value) => Shards.send(jobs, { index: 1 }, value))))
  return { Shards, at, send }
})

/** Waits a little, and returns the number of jobs in a store. */
const waitingIn = (servers: Servers, name = "1", queue = jobs) =>
  Effect.map(Effect.delay(servers.in(name, queue.counts), 200), ({ waiting }) => waiting)

/** The stores, which refuse each arrival for which `errorOf` returns an error. */
const refusing = (servers: Servers, errorOf: (request: CommitRequest) => StoreError | undefined) =>
  servers.through((store) => ({
    commit: (requests) => requests.filter(isDeliveryCommit).map(errorOf).find(Boolean) ?? store.commit(requests)
  }))

const test = (name: string, body: (servers: Servers) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => simulate(Effect.gen(() => body(new Servers()))))

test("a job arrives, at whichever step of a running relay it is sent", function* (servers) {
  // The relay's reads are slow to return, so that a whole `send` can happen during its last read.
  const view = servers.through((store) => ({
    read: (request) =>
      Effect.tap(store.read(request), () => Effect.sleep(request.ranges[0]?.start.startsWith(cells.jobs) ? 10 : 0))
  }))
  const { send } = yield* start(view)
  for (let round = 0; round < 16; round++) {
    yield* Effect.andThen(send("first"), Effect.delay(send("second"), 4 * round))
    assert.strictEqual(yield* waitingIn(servers), 2 * (round + 1))
  }
  assert.deepStrictEqual(yield* servers.cells("0", (tx) => cells.oldest(tx)), [])
})

test("concurrent sends with different sources, targets and queues all arrive", function* (servers) {
  const { at, Shards } = yield* start(servers)
  const others = DJobs.make("others", { value: Schema.String })
  const ways = [
    [0, 1, jobs],
    [2, 1, jobs],
    [0, 2, jobs],
    [0, 1, others]
  ] as const
  yield* Effect.forEach(ways, ([from, index, queue]) => at(from, Shards.send(queue, { index }, "")), { concurrency: 4 })
  assert.deepStrictEqual(
    yield* Effect.forEach(ways, ([, to, queue]) => waitingIn(servers, `${to}`, queue)),
    [2, 2, 1, 1]
  )
  for (const name of "02") assert.deepStrictEqual(yield* servers.cells(name, (tx) => cells.oldest(tx)), [])
})

test("jobs that two new processes send in the same millisecond both arrive", function* (servers) {
  yield* (yield* start(servers)).send("first")
  const both = yield* Effect.replicateEffect(start(servers), 2)
  yield* Effect.forEach(both, ({ send }) => send(""), { concurrency: 2 })
  assert.strictEqual(yield* waitingIn(servers), 3)
})

test("a job for the sender's own partition is added by its transaction", function* (servers) {
  const { at, Shards } = yield* start(servers)
  const counts = yield* at(0, Tx.transact(Effect.andThen(Shards.send(jobs, { index: 0 }, ""), jobs.counts)))
  assert.strictEqual(counts.waiting, 1)
})

test("the job of a slow transaction arrives after its commit", function* (servers) {
  const { at, send } = yield* start(servers)
  yield* at(0, Tx.transact(Effect.andThen(send(""), Effect.sleep(100))))
  assert.strictEqual(yield* waitingIn(servers), 1)
})

test("a relay still delivers after its sender has released the lock around `send`", function* (servers) {
  const { proceed, view } = servers.holding(isDeliveryCommit)
  const { at, send } = yield* start(view)
  yield* at(0, Lock.write("/a").withLock(send("")))
  yield* Effect.delay(proceed.open, 100)
  assert.strictEqual(yield* waitingIn(servers), 1)
  assert.deepStrictEqual(yield* servers.cells("0", (tx) => cells.oldest(tx)), [])
})

describe("a relay that stalls before it delivers its batch", () => {
  const older = DJobs.make("jobs", { value: Schema.Struct({ n: Schema.Int }) })
  const newer = DJobs.make("jobs", { value: Schema.Struct({ n: Schema.Int, note: Schema.optionalKey(Schema.String) }) })

  /** Sends a job, whose relay stalls before the commit in the target. `proceed` resumes the relay. */
  const sendAndStall = Effect.fnUntraced(function* <A>(servers: Servers, queue: DJobs.DJobs<A>, value: A) {
    const { proceed, hasStalled, view } = servers.holding(isDeliveryCommit)
    const { at, Shards } = yield* start(view)
    yield* Effect.andThen(at(0, Shards.send(queue, { index: 1 }, value)), hasStalled.await)
    return { proceed: Effect.delay(proceed.open, 100) }
  })

  test("does not duplicate a job that another relay has delivered", function* (servers) {
    const { proceed } = yield* sendAndStall(servers, jobs, "late")
    yield* Effect.andThen((yield* start(servers)).send("early"), proceed)
    assert.strictEqual(yield* waitingIn(servers), 2)
  })

  test("delivers no job twice, although a third partition has sent to the same target meanwhile", function* (servers) {
    const { at, send, Shards } = yield* start(servers)
    const fromThird = Effect.delay(at(2, Shards.send(jobs, { index: 1 }, "third")), 100)
    const { proceed, hasStalled, view } = servers.holding(
      (request, name) =>
        name === "0" && request.writes.some((each) => each._tag === "Delete" && each.key.startsWith(cells.jobs))
    )
    yield* Effect.andThen((yield* start(view)).send("arrived, but not removed"), hasStalled.await)
    yield* Effect.all([fromThird, Effect.delay(send("next"), 100), Effect.delay(proceed.open, 100)])
    assert.strictEqual(yield* waitingIn(servers), 3)
  })

  test("delivers a job that a relay with an older Schema has skipped", function* (servers) {
    const { proceed } = yield* sendAndStall(servers, newer, { n: 1, note: "new" })
    const { at, Shards } = yield* start(servers)
    yield* Effect.andThen(at(0, Shards.send(older, { index: 1 }, { n: 2 })), proceed)
    assert.strictEqual((yield* Effect.delay(servers.in("1", newer.counts), 200)).waiting, 2)
  })

  test("delivers no job twice if another relay has since skipped a whole batch", function* (servers) {
    const { proceed } = yield* sendAndStall(servers, newer, { n: 1 })
    const outbox = yield* outboxOf(newer)
    const { at, Shards } = yield* start(servers)
    yield* Effect.andThen(at(0, Shards.send(older, { index: 1 }, { n: 2 })), Effect.sleep(100))
    yield* at(
      0,
      Store.use((store) => outbox.put(1, { n: 3, note: "new" }, store)) as Effect.Effect<void, StoreError, Store>
    )
    yield* Effect.timeoutOption(
      at(
        2,
        older.worker(() => Effect.void)
      ),
      200
    )
    yield* proceed
    assert.strictEqual((yield* Effect.delay(servers.in("1", newer.counts), 200)).waiting, 3)
  })

  test("retries immediately after a failover of the target", function* (servers) {
    const { proceed } = yield* sendAndStall(servers, jobs, "late")
    yield* Effect.andThen(servers.failOver("1"), proceed)
    assert.strictEqual(yield* waitingIn(servers), 1)
  })

  test("adds nothing once a restore has marked the target", function* (servers) {
    let arrivals = 0
    // The first arrival opens the queue, which checks the marker, too.
    const { proceed, hasStalled, view } = servers.holding((request) => isDeliveryCommit(request) && ++arrivals === 2)
    const { send } = yield* start(view)
    yield* Effect.all([send("first"), Effect.delay(send("late"), 100), hasStalled.await])
    const receipt = servers.cells("1", (tx) => tx.versionOf(cells.receiptKey(0)))
    const before = yield* receipt
    yield* servers.cells("1", (tx) => tx.set(restoreMarker, fromCounter(1)))
    yield* proceed.open
    assert.strictEqual(yield* Effect.delay(receipt, 200), before)
  })
})

test("a job that the target has refused arrives a few seconds later", function* (servers) {
  const errors = [denied("Not now")]
  yield* (yield* start(refusing(servers, () => errors.pop()))).send("")
  assert.strictEqual(yield* waitingIn(servers), 0)
  yield* Effect.sleep("5 seconds")
  assert.strictEqual(yield* waitingIn(servers), 1)
})

test("only a job that is too large for the target stays behind, with one warning", function* (servers) {
  const bytesOf = ({ writes }: CommitRequest) =>
    writes.reduce((sum, each) => sum + (each._tag === "Set" ? each.value.size : 0), 0)
  const tooLarge = limitExceeded("Too large", { limit: "commitBytes", max: 1500, actual: 2000 })
  const { send } = yield* start(refusing(servers, (request) => (bytesOf(request) > 1500 ? tooLarge : undefined)))
  const logs: Array<string> = []
  yield* Effect.andThen(send(...[900, 2000, 900].map((size) => "x".repeat(size))), Effect.delay(send(""), 1000)).pipe(
    Effect.provide(Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])),
    Effect.provideService(References.MinimumLogLevel, "Warn")
  )
  assert.strictEqual(yield* waitingIn(servers), 3)
  assert.lengthOf(
    logs.filter((line) => line.includes(tooLarge.message)),
    1
  )
})

test("send refuses a job that leaves no room for its metadata, and a queue of another store", function* (servers) {
  const { at, send, Shards } = yield* start(servers)
  const { engine } = yield* at(0, Store)
  const error = yield* Effect.flip(send("x".repeat(engine.limits.valueBytes - 100)))
  assert.nestedPropertyVal(error, "reason._tag", "LimitExceeded")
  class Other extends Store.named<Other>()("other") {}
  const foreign = DJobs.make("jobs", { value: Schema.String, store: Other }) as never as typeof jobs
  for (const call of [Shards.send(foreign, 1, ""), Shards.worker(foreign, () => Effect.void)])
    expect(yield* messageOf(at(0, call))).toMatchSnapshot()
})

const idle = jobs.worker(() => Effect.void)

test("a closing process waits until its job is delivered, although a sweep has found that job too", function* (servers) {
  yield* Effect.forkChild(
    Effect.delay(
      Effect.sync(() => servers.down.clear()),
      "1 second"
    )
  )
  const program = Effect.gen(function* () {
    const { at, send } = yield* start(servers)
    servers.down.add("1")
    yield* Effect.andThen(send(""), Effect.timeoutOption(at(2, idle), 200))
  })
  yield* Effect.scoped(program)
  assert.strictEqual(yield* waitingIn(servers), 1)
})

test("a sweep retries an undeliverable job only every few seconds", function* (servers) {
  let looks = 0
  const view = servers.through((store) => ({
    read: (request) =>
      Effect.tap(store.read(request), () => Effect.sync(() => request.ranges[0]?.start === cells.jobs && looks++))
  }))
  const { at, send } = yield* start(view)
  servers.down.add("1")
  yield* Effect.andThen(send(""), Effect.timeoutOption(at(2, idle), "4 seconds"))
  assert.isBelow(looks, 10)
})

test("a sweep continues after the lock around its newest worker is released", function* (servers) {
  const { at } = yield* start(servers)
  yield* Effect.forkChild(at(2, idle))
  yield* Effect.delay(at(0, Lock.write("/a").withLock(Effect.timeoutOption(idle, 100))), 100)
  const put = Effect.flatMap(outboxOf(jobs), (outbox) => Store.use((store) => outbox.put(1, "", store)))
  yield* Effect.andThen(at(0, put as Effect.Effect<void, StoreError, Store>), Effect.sleep("11 seconds"))
  assert.strictEqual(yield* waitingIn(servers), 1)
})
