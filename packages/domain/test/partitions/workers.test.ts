/** Workers that serve all partitions, and jobs that go from one partition to another. In simulated time. */
import { assert, describe, expect, it } from "vitest"
import { Clock, Effect, Exit, Fiber, Layer, Logger, References, Schema, Stream } from "effect"
import { DJobs, Store, Tx } from "../../src/index.ts"
import { until } from "../support/until.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })

const sum = (numbers: ReadonlyArray<number>) => numbers.reduce((a, b) => a + b, 0)

const many = (count: number, value: number) => Array.from({ length: count }, () => ({ value }))

describe.each([
  ["a queue", jobs],
  ["a queue with maxActive", DJobs.make("limited", { value: Schema.Int, maxActive: 100 })]
])("%s", (_, queue) => {
  it("is served round-robin by a worker with one concurrency limit for all partitions, which takes no job early", () => {
    const Shards = new Servers().partitions(8)
    const test = Effect.gen(function* () {
      for (let index = 0; index < 8; index++) yield* Effect.provide(queue.addMany(many(15, index)), Shards.at(index))
      const begin = yield* Clock.currentTimeMillis
      const started: Array<number> = []
      let [running, most] = [0, 0]
      const handler = Effect.fnUntraced(function* (index: number) {
        started.push(index)
        most = Math.max(most, ++running)
        yield* Effect.sleep(1000)
        running--
      })
      yield* Effect.forkScoped(Shards.worker(queue, handler, { concurrency: 5 }))
      yield* Effect.sleep(500)
      assert.strictEqual(sum((yield* Shards.all(queue.counts)).map(({ active }) => active)), 5)
      yield* until(() => started.length === 120, { pause: Effect.sleep(100), maxPauses: 6_000 })
      assert.strictEqual(most, 5)
      assert.strictEqual(new Set(started.slice(0, 45)).size, 8)
      assert.isBelow(yield* Clock.currentTimeMillis, begin + 26_000)
    })
    return simulate(Effect.provide(Effect.scoped(test), Shards.layer))
  })
})

it("a worker at its concurrency limit leaves a new job to another process immediately", () =>
  simulate(
    Effect.gen(function* () {
      const Shards = new Servers().partitions(4)
      let started = 0
      const handler = () =>
        Effect.andThen(
          Effect.sync(() => started++),
          Effect.never
        )
      for (let i = 0; i < 3; i++) {
        yield* Effect.forkScoped(Effect.provide(Shards.worker(jobs, handler, { grace: 0 }), Shards.layer))
        yield* Effect.sleep(500)
      }
      const producer = yield* Layer.build(Shards.layer)
      for (let index = 0; index < 3; index++) {
        yield* Effect.provideContext(Effect.provide(jobs.add(0), Shards.at(index)), producer)
        yield* Effect.sleep(50)
        assert.strictEqual(started, index + 1)
      }
    })
  ))

it("an unresponsive partition blocks no worker and no job for other partitions, and gets its jobs later", () => {
  const servers = new Servers()
  const Shards = servers.partitions(3)
  const keys = keysOf(3)
  const test = Effect.gen(function* () {
    const ran: Array<number> = []
    servers.silent.add("0")
    const worker = yield* Effect.forkChild(Shards.worker(jobs, (n) => Effect.sync(() => void ran.push(n))))
    const sendToAll = Effect.forEach(keys, (key, index) => Shards.send(jobs, key, index))
    yield* Effect.provide(Tx.transact(sendToAll), Shards.at(1))
    yield* Effect.flip(Effect.provide(Tx.transact(Effect.andThen(sendToAll, Effect.fail("no"))), Shards.at(1)))
    yield* Effect.sleep(1000)
    assert.sameMembers(ran, [1, 2])
    servers.silent.clear()
    yield* Effect.sleep("1 minute")
    assert.sameMembers(ran, [0, 1, 2])
    yield* Fiber.interrupt(worker)
    const outside = yield* Effect.flip(Effect.provide(Shards.send(jobs, 1, 1), Store.layerMemory))
    expect(outside.message).toMatchSnapshot()
  })
  return simulate(Effect.provide(test, Shards.layer))
})

it("a worker delivers the jobs that a sender has left undelivered, even more than one batch", () =>
  simulate(
    Effect.gen(function* () {
      const servers = new Servers()
      const Shards = servers.partitions(2)
      const target = keysOf(2)[1]!
      const sender = Effect.gen(function* () {
        servers.down.add("1")
        const sends = Effect.forEach(many(600, 0), (_, n) => Shards.send(jobs, target, n))
        yield* Effect.provide(Tx.transact(sends), Shards.at(0))
      })
      yield* Effect.provide(sender, Shards.layer)
      servers.down.clear()
      const ran: Array<number> = []
      const worker = Shards.worker(jobs, (n) => Effect.sync(() => void ran.push(n)), { concurrency: 100 })
      for (let i = 0; i < 3; i++) yield* Effect.forkScoped(Effect.provide(worker, Shards.layer))
      yield* Effect.sleep("20 seconds")
      assert.deepStrictEqual([ran.length, new Set(ran).size], [600, 600])
    })
  ))

it("jobs that are sent in one millisecond through different handles of a queue all arrive", () => {
  const Shards = new Servers().partitions(2)
  const send = (value: number) => Shards.send(DJobs.make("jobs", { value: Schema.Int }), keysOf(2)[1]!, value)
  const test = Effect.gen(function* () {
    yield* Effect.provide(Tx.transact(Effect.forEach([1, 2, 3], send)), Shards.at(0))
    yield* Effect.sleep("1 minute")
    assert.strictEqual((yield* Effect.provide(jobs.counts, Shards.at(1))).waiting, 3)
  })
  return simulate(Effect.provide(test, Shards.layer))
})

it("batch workers that `merge` starts survive a partition that is down at the start", () =>
  simulate(
    Effect.gen(function* () {
      const servers = new Servers()
      const Shards = servers.partitions(2)
      yield* Effect.provide(Shards.all(jobs.add(1)), Shards.layer)
      servers.down.add("1")
      let ran = 0
      const count = Effect.sync(() => void ran++)
      const worker = jobs.batchWorker(() => Effect.as(count, [Exit.void]), { size: 1 })
      yield* Effect.forkScoped(Effect.provide(Stream.runDrain(Shards.merge(Stream.fromEffect(worker))), Shards.layer))
      yield* Effect.sleep("10 seconds")
      assert.strictEqual(ran, 1)
      servers.down.clear()
      yield* Effect.sleep("10 seconds")
      assert.strictEqual(ran, 2)
    })
  ))

it("a sender logs the end of an outage once, and only when the partition answers", () => {
  const servers = new Servers()
  const Shards = servers.partitions(2)
  const logs: Array<string> = []
  const ends = () => logs.filter((line) => line.includes("succeed again")).length
  const test = Effect.gen(function* () {
    servers.down.add("1")
    yield* Effect.provide(Shards.send(jobs, { index: 1 }, 1), Shards.at(0))
    yield* Effect.sleep("1 second")
    // A call that hangs reports no failure.
    servers.silent.add("1")
    yield* Effect.sleep("20 seconds")
    assert.deepStrictEqual([logs.filter((line) => line.includes('1 of "Shards" fail')).length, ends()], [1, 0])
    for (const faults of [servers.down, servers.silent]) faults.clear()
    yield* Effect.sleep("20 seconds")
    assert.strictEqual(ends(), 1)
  })
  const logger = Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))])
  return simulate(
    Effect.provideService(
      Effect.provide(test, Layer.provideMerge(Shards.layer, logger)),
      References.MinimumLogLevel,
      "Info"
    )
  )
})
