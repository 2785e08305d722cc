/**
 * A job of `send` is delivered before its sender exits, or else by a sweep: any kind of worker of its queue scans the
 * outboxes of all partitions. In simulated time.
 */
import { assert, describe, it } from "vitest"
import { Clock, Effect, Exit, Fiber, Layer, Schema } from "effect"
import { TestClock } from "effect/testing"
import { Backend } from "../../src/backend/Backend.ts"
import { denied } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { DJobs, Migrations, Partitions, Store } from "../../src/index.ts"
import { withoutInbox } from "../../src/work/jobs/inbox/handles.ts"
import type { JobsImpl } from "../../src/work/jobs/JobsImpl.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
// The cast is right, because `DJobs.make` returns this class. A server calls these members for its clients.
const { forClients } = jobs as unknown as JobsImpl<number, unknown>
const keys = keysOf(3)

const setUp = () => {
  const servers = new Servers()
  const Shards = servers.partitions(3)
  const send = (target: number) => Effect.provide(Shards.send(jobs, keys[target]!, target), Shards.at(0))
  /** A process sends a job to partition 1, which it can't reach, and ends. */
  const leave = () => {
    const Cut = servers.partitions(3, (index) => (index === 1 ? "cut" : String(index)))
    servers.down.add("cut")
    return Effect.provide(Cut.send(jobs, keys[1]!, 1), Layer.provideMerge(Cut.at(0), Cut.layer))
  }
  const waitingIn = (index: number) =>
    Effect.provide(
      Effect.map(jobs.counts, ({ waiting }) => waiting),
      Store.layer(servers.layer(String(index)))
    )
  return { servers, Shards, send, leave, waitingIn }
}

const idle = () => Effect.void
const workers: Record<string, Effect.Effect<unknown, unknown, Store>> = {
  worker: jobs.worker(idle),
  batchWorker: jobs.batchWorker((batch) => Effect.succeed(batch.map(() => Exit.void)), { size: 10 }),
  process: jobs.process(idle),
  "a busy loop of `process`": Effect.forever(Effect.andThen(jobs.add(0), jobs.process(idle))),
  "a client's `process`": forClients.untilItem(undefined),
  "a client's worker": forClients.schedule,
  "a client's parked worker": forClients.park(true)
}

describe("a job that its sender has left undelivered arrives", () => {
  for (const [name, worker] of Object.entries(workers))
    it(`while ${name} runs in a third partition`, () =>
      simulate(
        Effect.gen(function* () {
          const { leave, Shards, waitingIn } = setUp()
          yield* Effect.scoped(Layer.build(Shards.layer))
          yield* leave()
          yield* Effect.forkScoped(Effect.provide(worker, Layer.provide(Shards.at(2), Shards.layer)))
          yield* Effect.sleep(200)
          assert.strictEqual(yield* waitingIn(1), 1)
        })
      ))

  it("while a worker of the option `layer` is parked, although the source was down at its start", () =>
    simulate(
      Effect.gen(function* () {
        const { leave, servers, Shards } = setUp()
        const ran: Array<number> = []
        const layer = Layer.effectDiscard(Effect.forkScoped(jobs.worker((n) => Effect.sync(() => void ran.push(n)))))
        const backend = (index: number) => servers.layer(String(index))
        class Working extends Partitions.Service<Working>()("Shards", { count: 3, backend, layer }) {}
        yield* Effect.scoped(Layer.build(Shards.layer))
        servers.down.add("0")
        yield* Layer.build(Working.layer)
        servers.down.clear()
        yield* Effect.andThen(Effect.sleep("10 minutes"), leave())
        yield* Effect.sleep("1 second")
        assert.deepStrictEqual(ran, [1])
      })
    ))

  it("although a worker with an older Schema ran first, since the sweep uses the newest worker's Schema", () => {
    const { leave, Shards, waitingIn } = setUp()
    const older = DJobs.make("jobs", { value: Schema.String })
    const test = Effect.gen(function* () {
      yield* Effect.timeoutOption(Effect.provide(older.worker(idle), Shards.at(2)), 100)
      yield* Effect.forkScoped(Effect.provide(jobs.worker(idle), Shards.at(2)).pipe(Effect.delay(1000)))
      yield* Shards.all(Migrations.drop(older))
      yield* Effect.andThen(Effect.sleep("1 minute"), leave())
      yield* Effect.sleep("6 seconds")
      assert.strictEqual(yield* waitingIn(1), 1)
    })
    return simulate(Effect.provide(Effect.scoped(test), Shards.layer))
  })
})

it("each queue's sweep covers all partitions, and continues after a source partition has denied its reads", () => {
  const { servers, waitingIn } = setUp()
  let [isDenied, denials] = [false, 0]
  const view = servers.through((store, name) => ({
    read: (request) =>
      name === "2" && isDenied
        ? Effect.delay(
            Effect.andThen(
              Effect.sync(() => denials++),
              denied("Not now")
            ),
            100
          )
        : store.read(request)
  }))
  const [Shards, Cut] = [view.partitions(3), servers.partitions(3, (index) => (index === 1 ? "cut" : String(index)))]
  const test = Effect.gen(function* () {
    servers.down.add("cut")
    yield* Effect.provide(Cut.send(jobs, keys[1]!, 1), Layer.provideMerge(Cut.at(2), Cut.layer), { local: true })
    isDenied = true
    for (const queue of [jobs, DJobs.make("other", { value: Schema.Int })])
      yield* Effect.forkScoped(Effect.provide(queue.worker(idle), Shards.at(0)))
    yield* Effect.sleep("12 seconds")
    assert.isAtMost(denials, 12)
    isDenied = false
    yield* Effect.sleep("6 seconds")
    assert.strictEqual(yield* waitingIn(1), 1)
  })
  return simulate(Effect.provide(Effect.scoped(test), Shards.layer))
})

it("the workers of Weft's own queues don't sweep", () => {
  const { leave, Shards, waitingIn } = setUp()
  const own = withoutInbox(DJobs.make("jobs", { value: Schema.Int }))
  const test = Effect.gen(function* () {
    yield* leave()
    yield* Effect.timeoutOption(Effect.provide(own.worker(idle), Shards.at(2)), 200)
    assert.strictEqual(yield* waitingIn(1), 0)
  })
  return simulate(Effect.provide(test, Shards.layer))
})

it("all workers of a queue share one sweep, which makes no commit, and ends after them", () => {
  const { leave, servers, waitingIn } = setUp()
  let reads = 0
  const counted = Effect.map(Backend, (store): Backend["Service"] => ({
    ...store,
    read: (request) => Effect.tap(store.read(request), () => Effect.sync(() => reads++))
  }))
  const backend = (index: number) =>
    index === 0 ? Layer.provide(Layer.effect(Backend, counted), servers.layer("0")) : servers.layer(String(index))
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 3, backend }) {}
  const start = () =>
    Effect.forkChild(Effect.provide(DJobs.make("jobs", { value: Schema.Int }).worker(idle), Shards.at(2)))
  const test = Effect.gen(function* () {
    const first = yield* start()
    yield* Effect.sleep("10 minutes")
    const before = [reads, servers.commits]
    const others = yield* Effect.forEach([1, 2, 3], start)
    yield* Effect.andThen(Effect.sleep(100), Fiber.interruptAll([first, ...others]))
    for (let i = 0; i < 10; i++)
      yield* Effect.delay(
        Effect.flatMap(start(), (each) => Effect.delay(Fiber.interrupt(each), 100)),
        3_000
      )
    assert.deepStrictEqual([reads, servers.commits], before)
    yield* Effect.andThen(Effect.sleep("11 seconds"), leave())
    yield* Effect.sleep("1 minute")
    assert.strictEqual(yield* waitingIn(1), 0)
    yield* Effect.andThen(start(), Effect.sleep(200))
    assert.strictEqual(yield* waitingIn(1), 1)
  })
  return simulate(Effect.provide(test, Shards.layer))
})

it("a worker of a partition that has closed fails, and is not interrupted", () =>
  simulate(
    Effect.gen(function* () {
      const { Shards } = setUp()
      const store = yield* Effect.provide(Store, Layer.provide(Shards.at(0), Shards.layer))
      const error = yield* Effect.flip(Effect.provideService(jobs.process(idle), Store, store))
      assert.nestedPropertyVal(error, "reason._tag", "Closed")
    })
  ))

describe("a process that ends", () => {
  /** Returns how long the process takes to close after `program`. */
  const closingMillis = <A, E, R, E2>(program: Effect.Effect<A, E, R>, layer: Layer.Layer<R, E2>) =>
    Effect.flatMap(Effect.provide(Effect.andThen(program, Clock.currentTimeMillis), layer), (begin) =>
      Effect.map(Clock.currentTimeMillis, (end) => end - begin)
    )

  it("first delivers the jobs that it has sent", () =>
    simulate(
      Effect.gen(function* () {
        const { send, Shards, waitingIn } = setUp()
        assert.isBelow(yield* closingMillis(Effect.replicateEffect(send(1), 10), Shards.layer), 100)
        assert.strictEqual(yield* waitingIn(1), 10)
      })
    ))

  for (const fault of ["down", "silent"] as const) {
    it(`waits for a target that is ${fault} only for its grace period, and delivers to other targets`, () =>
      simulate(
        Effect.gen(function* () {
          const { send, servers, Shards, waitingIn } = setUp()
          const program = Effect.gen(function* () {
            // The worker has a session in the target, so its end waits for that store, too.
            yield* Effect.forkScoped(Effect.provide(jobs.worker(idle), Shards.at(1)))
            yield* Effect.andThen(send(1), Effect.sleep(100))
            servers[fault].add("1")
            yield* Effect.all([send(1), send(2)])
            return yield* Clock.currentTimeMillis
          })
          const begin = yield* Effect.provide(Effect.scoped(program), Shards.layer)
          assert.isBelow((yield* Clock.currentTimeMillis) - begin, 5_100)
          assert.strictEqual(yield* waitingIn(2), 1)
        })
      ))

    it(`still delivers to a target that is ${fault} for a second`, () =>
      simulate(
        Effect.gen(function* () {
          const { send, servers, Shards, waitingIn } = setUp()
          const outage = Effect.sync(() => servers[fault].add("1"))
          yield* Effect.forkScoped(
            Effect.delay(
              Effect.sync(() => servers[fault].clear()),
              1000
            )
          )
          yield* Effect.provide(Effect.andThen(outage, send(1)), Shards.layer)
          assert.strictEqual(yield* waitingIn(1), 1)
        })
      ))
  }

  it("does not wait for the jobs of other senders", () =>
    simulate(
      Effect.gen(function* () {
        const { leave, servers, Shards } = setUp()
        yield* Effect.andThen(Effect.scoped(Layer.build(Shards.layer)), leave())
        servers.down.add("1")
        const work = Effect.timeoutOption(Effect.provide(jobs.worker(idle), Shards.at(2)), 200)
        assert.isBelow(yield* closingMillis(work, Shards.layer), 100)
      })
    ))

  it("does not wait for a source that is known to be down", () =>
    simulate(
      Effect.gen(function* () {
        const { send, servers, Shards } = setUp()
        const program = Effect.gen(function* () {
          yield* Effect.forkScoped(Effect.provide(jobs.worker(idle), Shards.at(0)))
          // Frequent jobs keep the worker awake, so its stop finds the source down.
          yield* Effect.replicateEffect(Effect.andThen(Effect.provide(jobs.add(0), Shards.at(0)), Effect.sleep(100)), 4)
          yield* send(1)
          servers.silent.add("0")
        })
        assert.isBelow(yield* closingMillis(Effect.scoped(program), Shards.layer), 100)
      })
    ))

  it("does not hang under a TestClock while its relay sleeps before a retry", () => {
    const backend = () => MemoryBackend.layer()
    class Shards extends Partitions.Service<Shards>()("Shards", { count: 3, backend }) {}
    const other = DJobs.make("jobs", { value: Schema.String })
    const program = Effect.gen(function* () {
      // The target refuses the queue's Schema, so the relay sleeps.
      yield* Effect.provide(other.add("a"), Shards.at(1))
      yield* Effect.provide(Shards.send(jobs, keys[1]!, 1), Shards.at(0))
    })
    return Effect.runPromise(Effect.provide(program, Layer.provideMerge(Shards.layer, TestClock.layer())))
  })
})
