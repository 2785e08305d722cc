/**
 * Behavior in outages that `law.simulation.test.ts` does not cover: limits, timeouts, interruptions, the outage log,
 * and operations with many steps. `stage.ts` has the harness (`Stage`): a simulated store and its faults. The outage
 * log is one line when calls begin to fail, and one when they succeed again.
 */
import { Array, Effect, Exit, Fiber, Latch, Layer, Schedule, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { DCounter, DJobs, DMap, DQueue, Lock, Migrations, Partitions, Store, type StoreError, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { inSmallSteps } from "@weft/domain/unstable"
import { limitExceeded, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Collections } from "@weft/server"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { backendLogs, makeBackendLog } from "../../packages/domain/src/backend/backendLogs.ts"
import {
  unavailableError,
  overloadedError,
  onAllCalls,
  type Fault,
  onStage,
  open,
  type Stage,
  commitUnknownError
} from "./stage.ts"

const value = Schema.Int
const shop = {
  visits: DCounter.make("visits", { partitionBy: "local" }),
  queue: DQueue.make("queue", { value }),
  jobs: DJobs.make("jobs", { value }),
  locks: Lock.make("locks", { maxWaiters: 1 }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]), maxWaiters: 8 })
}
const { jobs, queue, space, visits } = shop
const remote = Collections.remote(shop)
const notes = DMap.make("notes", { key: Schema.String, value })
const second = Effect.sleep("1 second")
const noResponse: Fault = { response: commitUnknownError, outcome: unavailableError }

const reasonOf = <A, E extends { readonly reason: unknown }, R>(self: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(self), ({ reason }) => reason)

/** Lets the store fail for a moment, again and again. */
const flicker = (stage: Stage, fault: Fault) =>
  Effect.forkScoped(Effect.forever(Effect.delay(stage.outage(fault, Effect.sleep(7)), 13)))

it(
  "a burst of calls beyond maxCalls succeeds if the caller retries retryable errors",
  onStage(function* (stage) {
    const client = yield* stage.client(shop, { maxCalls: 50 })
    const call = Effect.retry(remote.visits.increment, {
      while: (error) => error.isRetryable,
      schedule: Schedule.spaced(100)
    })
    yield* client.run(Effect.replicateEffect(call, 80, { concurrency: "unbounded" }))
    expect(yield* client.run(remote.visits.get)).toBe(80)
  })
)

it(
  "a client at maxCalls rejects new waits with Overloaded, but its running job succeeds",
  onStage(function* (stage) {
    const client = yield* stage.client(shop, { maxCalls: 10 })
    const isBusy = Latch.makeUnsafe()
    let runs = 0
    const id = yield* client.run(remote.jobs.add(1, { keepResult: "1 hour" }))
    yield* client.fork(
      remote.jobs.worker((_, run) => Effect.all([Effect.sync(() => runs++), isBusy.await, run.progress(1)]))
    )
    yield* second
    const waits = yield* Effect.replicateEffect(client.fork(remote.jobs.awaitResult(id)), 10)
    yield* Effect.all([second, isBusy.open, second])
    const refused: ReadonlyArray<Effect.Effect<unknown, StoreError | Lock.LockError, any>> = [
      remote.queue.take,
      remote.queue.process(Effect.succeed),
      remote.locks.write("/a").withLock(Effect.void),
      Stream.runDrain(remote.queue.changes())
    ]
    for (const wait of refused)
      expect(yield* client.run(reasonOf(wait))).toMatchObject({ _tag: "Overloaded", limit: "maxCalls" })
    yield* Fiber.interruptAll(waits)
    yield* client.run(remote.jobs.awaitResult(id))
    expect(runs).toBe(1)
  })
)

for (const isRemote of [false, true])
  it(
    `maxWaiters refuses a new wait ${isRemote ? "over RPC" : "locally"}`,
    onStage(function* (stage) {
      const process = yield* isRemote ? stage.client(shop) : stage.local
      const { locks, space } = isRemote ? remote : shop
      const waits: ReadonlyArray<Effect.Effect<unknown, StoreError | Lock.LockError, any>> = [
        locks.write("/a").withLock(Effect.never),
        space.take([any])
      ]
      for (const wait of waits) {
        yield* Effect.andThen(Effect.replicateEffect(process.fork(wait), 8), second)
        expect(yield* process.run(reasonOf(wait))).toMatchObject({ _tag: "Overloaded", limit: "maxWaiters" })
      }
    })
  )

it(
  "a call that does not block, or has a timeout, fails with Unavailable in an outage",
  onStage(function* (stage) {
    const process = yield* stage.local
    const calls: ReadonlyArray<Effect.Effect<unknown, StoreError | Lock.LockError, any>> = [
      queue.offer(1),
      queue.poll,
      Tx.transact(Tx.orElse(queue.take, () => Effect.void)),
      shop.locks.write("/a").withLockIfFree(Effect.void),
      shop.locks.request({ write: ["/a"] }, { timeout: "1 second" }).withLock(Effect.void)
    ]
    for (const call of calls)
      expect(yield* stage.outage(onAllCalls(unavailableError), process.run(reasonOf(call)))).toMatchObject({
        _tag: "Unavailable"
      })
  })
)

it(
  "takes can be interrupted in an outage, and the queue loses nothing",
  onStage(function* (stage) {
    const [process, other] = [yield* stage.local, yield* stage.healthy]
    yield* process.run(Effect.all([queue.offerAll([1, 2, 3]), space.out([1])]))
    for (const fault of [onAllCalls(unavailableError), noResponse]) {
      const start = Effect.replicateEffect(Effect.all([process.fork(queue.take), process.fork(space.take([any]))]), 3)
      // Interrupts the last fibers first: another fiber is taking items on their behalf.
      const interruptLater = (fibers: ReadonlyArray<Fiber.Fiber<unknown, unknown>>) =>
        Effect.delay(Effect.forEach(fibers.toReversed(), Fiber.interrupt), "12 seconds")
      yield* stage.outage(
        fault,
        Effect.flatMap(start, (fibers) => interruptLater(fibers.flat()))
      )
      yield* Effect.sleep("3 seconds")
      expect(yield* other.run(queue.values())).toEqual([1, 2, 3])
    }
  })
)

const takeTuple = Effect.map(space.take([any]), ([n]) => n)
const outAll = (all: ReadonlyArray<number>) => Tx.transact(Effect.forEach(all, (n) => space.out([n])))

for (const [name, take, put] of [
  ["take of an item", queue.take, queue.offerAll],
  ["acquisition of an item", Effect.uninterruptible(queue.take), queue.offerAll],
  ["handler of an item", queue.process(Effect.succeed), queue.offerAll],
  ["take of a tuple", takeTuple, outAll]
] as const)
  for (const outcome of [unavailableError, commitUnknownError])
    it(
      `an interrupted ${name} loses nothing and fails no other take, if outcome checks get ${outcome.reason._tag}`,
      onStage(function* (stage) {
        const process = yield* open(Store.layer(stage.faulty))
        yield* process.run(Effect.all([put([0, 1, 2, 3]), take]))
        const interruptFirst = Effect.gen(function* () {
          const [first, ...others] = yield* Effect.replicateEffect(process.fork(take), 3)
          yield* Effect.delay(Fiber.interrupt(first!), "5100 millis")
          return others
        })
        const others = yield* stage.outage(
          { response: commitUnknownError, outcome },
          Effect.tap(interruptFirst, second)
        )
        const taken = [...(yield* Fiber.joinAll(others)), yield* process.run(take)]
        expect(new Set(taken)).toEqual(new Set([1, 2, 3]))
      })
    )

const pairs = StoreTupleSpace.make("pairs", { tuple: Schema.Tuple([value, value]), maxTuples: 3 })
const takePair = pairs.take([1, any])

for (const [name, take] of Object.entries<Effect.Effect<unknown, StoreError, Store>>({
  "take outside a transaction": takePair,
  take: Tx.transact(takePair),
  takeIfPresent: Tx.transact(pairs.takeIfPresent([1, any])),
  takeAll: Tx.transact(pairs.takeAll([any, any])),
  "choice of two takes": Tx.transact(Tx.orElse(pairs.take([9, any]), () => takePair)),
  "take from a space and a queue": Tx.transact(Effect.all([takePair, queue.take]))
}))
  it(
    `if a ${name} commits but times out, its tuple is restored once, also in a new index`,
    onStage(function* (stage) {
      const [process, other] = [yield* stage.local, yield* stage.healthy]
      // The take also removes an expired tuple.
      yield* process.run(pairs.out([1, 0], { timeToLive: 500 }))
      yield* process.run(Effect.all([pairs.out([1, 2]), pairs.count([1, any]), queue.offer(1), second]))
      const waitByNewIndex = Effect.gen(function* () {
        yield* Effect.exit(process.run(Effect.timeout(take, 100)))
        expect(yield* other.run(pairs.count([any, 2]))).toBe(0)
        return yield* Effect.tap(other.fork(pairs.take([any, 2])), second)
      })
      const waiter = yield* stage.outage(noResponse, waitByNewIndex)
      yield* Effect.sleep("10 seconds")
      expect(waiter.pollUnsafe()).toEqual(Exit.succeed([1, 2]))
      expect(yield* other.run(Effect.all([pairs.takeAll([any, any]), queue.values()]))).toEqual([[], [1]])
      yield* other.run(Effect.replicateEffect(pairs.out([0, 0]), 3))
      expect(yield* other.run(reasonOf(pairs.out([0, 0])))).toMatchObject({ limit: "maxTuples" })
    })
  )

for (const isMoved of [false, true])
  it(
    `after an interrupted transaction, all indexes ${isMoved ? "lack a tuple that it moved" : "have the tuple that it took"}`,
    onStage(function* (stage) {
      const [process, other] = [yield* stage.local, yield* stage.healthy]
      const counts = other.run(Effect.all([pairs.count([any, any]), pairs.count([1, any]), pairs.count([any, 2])]))
      yield* process.run(Effect.all([pairs.out([1, 2]), pairs.count([1, any]), queue.offer(1)]))
      const take = Tx.transact(Effect.andThen(takePair, isMoved ? queue.offer(2) : Effect.void))
      const timedOut = Effect.exit(process.run(Effect.timeout(take, 100)))
      expect(yield* stage.outage(noResponse, Effect.andThen(timedOut, counts))).toEqual([0, 0, 0])
      yield* Effect.sleep("10 seconds")
      expect(yield* counts).toEqual(isMoved ? [0, 0, 0] : [1, 1, 1])
    })
  )

it(
  "a remote `done` learns its outcome even if its session ends before the response",
  onStage(function* (stage) {
    const [client, other] = [yield* stage.client(shop), yield* stage.healthy]
    yield* other.run(outAll([1, 2]))
    const lease = remote.space.takeLeased([any])
    const finishBoth = Effect.gen(function* () {
      const leases = yield* Effect.all([lease, lease])
      const finish = Effect.forkChild(Effect.all([leases[0].done, reasonOf(leases[1].done)]))
      const finishing = yield* stage.outage(noResponse, Effect.tap(finish, Effect.sleep(100)))
      yield* stage.outage({ ...onAllCalls(unavailableError), commit: commitUnknownError }, Effect.sleep("45 seconds"))
      return yield* Fiber.join(finishing)
    })
    expect(yield* client.run(finishBoth)).toMatchObject([undefined, { _tag: "Unavailable", code: "LeaseLost" }])
    expect(yield* other.run(Effect.all([takeTuple, space.count([any])]))).toEqual([2, 0])
  })
)

it(
  "workers run each job once, although the commits that took the jobs got no response",
  onStage(function* (stage) {
    const [process, other] = [yield* stage.local, yield* stage.healthy]
    const handled: Array<number> = []
    const worker = jobs.worker((n) => Effect.sync(() => handled.push(n)), { concurrency: 2 })
    yield* Effect.andThen(Effect.replicateEffect(process.fork(worker), 3), Effect.sleep(100))
    const add = other.run(Effect.forEach(Array.range(1, 8), (n) => jobs.add(n), { concurrency: 8 }))
    yield* stage.outage({ response: commitUnknownError }, Effect.andThen(add, Effect.sleep("7 seconds")))
    yield* Effect.sleep("5 seconds")
    expect(handled.toSorted((a, b) => a - b)).toEqual(Array.range(1, 8))
  })
)

it(
  "a client logs an outage that only its open streams notice",
  onStage(function* (stage) {
    const client = yield* stage.client(shop)
    yield* Effect.replicateEffect(client.fork(Stream.runDrain(remote.queue.changes())), 3)
    yield* Effect.all([second, client.servers[0]!.close, Effect.sleep("1 minute")])
    expect([stage.countLogs("the server fail"), stage.countLogs("the server succeed")]).toEqual([1, 0])
  })
)

for (const [way, label, connect, items] of [
  ["a store", "the store", (stage: Stage) => stage.local, queue],
  ["a remote store", "the store", (stage: Stage) => stage.onRemoteStore, queue],
  ["a typed client", "the server", (stage: Stage) => stage.client(shop), remote.queue]
] as const)
  it(
    `${way} logs no recovery after a successful read while writes still fail`,
    onStage(function* (stage) {
      const process = yield* connect(stage)
      const lines = Effect.sync(() => [stage.countLogs(`${label} fail`), stage.countLogs(`${label} succeed`)])
      yield* process.run(items.offer(1))
      const take = Effect.timeoutOption(process.run(items.take), "8 seconds")
      // A typed client can't tell whether its take had anything to write.
      if (items === remote.queue)
        yield* stage.outage({ commit: unavailableError }, Effect.flip(process.run(items.offer(2))))
      // The second take must not log a second outage.
      const twice = Effect.replicateEffect(Effect.andThen(take, Effect.sleep("20 seconds")), 2)
      expect(yield* stage.outage({ commit: unavailableError }, Effect.andThen(twice, lines))).toEqual([1, 0])
      yield* Effect.all([process.run(items.offer(3)), Effect.sleep("10 seconds")])
      expect(yield* lines).toEqual([1, 1])
    })
  )

for (const [what, label, connect, noWrite] of [
  ["clearing an empty map", "the store", (stage: Stage) => stage.local, notes.clear],
  ["a typed poll of an empty queue", "the server", (stage: Stage) => stage.client(shop), remote.queue.poll]
] as const)
  it(
    `${what} writes nothing, so it logs no recovery from an outage of writes`,
    onStage(
      function* (stage) {
        const process = yield* connect(stage)
        const own = label === "the store" ? shop : remote
        // The first use of a collection records its Schema.
        yield* Effect.all([process.run<unknown, unknown>(noWrite), process.run(own.queue.offer(1))])
        const take = Effect.timeoutOption(process.run(own.queue.take), "8 seconds")
        yield* stage.outage(
          { commit: unavailableError },
          Effect.all([Effect.flip(process.run(own.visits.increment)), take])
        )
        yield* (yield* stage.healthy).run(queue.poll)
        yield* Effect.all([process.run<unknown, unknown>(noWrite), Effect.sleep("10 seconds")])
        expect([stage.countLogs(`${label} fail`), stage.countLogs(`${label} succeed`)]).toEqual([1, 0])
        yield* Effect.all([process.run(own.visits.increment), second])
        expect(stage.countLogs(`${label} succeed`)).toBe(1)
      },
      { reportInterval: 0 }
    )
  )

it(
  "a closed store's pending write does not keep a shared outage log from reporting the recovery",
  onStage(function* (stage) {
    const backend = yield* Effect.provide(Backend, stage.faulty)
    backendLogs.set(backend, yield* makeBackendLog(backend.read({ keys: [], ranges: [] })))
    const [writer, reader] = [yield* stage.local, yield* stage.local]
    yield* Effect.all([writer.run(visits.increment), reader.fork(Stream.runDrain(queue.changes())), second])
    yield* stage.outage({ commit: "silence" }, Effect.all([writer.fork(visits.increment), second, writer.close]))
    yield* stage.outage(onAllCalls(unavailableError), Effect.sleep("5 seconds"))
    yield* Effect.sleep("10 seconds")
    expect([stage.countLogs("the store fail"), stage.countLogs("the store succeed")]).toEqual([1, 1])
  })
)

it(
  "no recovery is logged while a write still has no response, even if reads succeed again",
  onStage(function* (stage) {
    const process = yield* stage.local
    yield* Effect.all([process.run(visits.increment), process.fork(Stream.runDrain(queue.changes())), second])
    const readsFail = stage.outage({ ...onAllCalls(unavailableError), commit: "silence" }, Effect.sleep("5 seconds"))
    yield* stage.outage({ commit: 30_000 }, Effect.all([process.fork(visits.increment), second]))
    yield* Effect.all([readsFail, Effect.sleep("20 seconds")])
    expect([stage.countLogs("the store fail"), stage.countLogs("the store succeed")]).toEqual([1, 0])
    yield* Effect.sleep("10 seconds")
    expect(stage.countLogs("the store succeed")).toBe(1)
  })
)

for (const code of ["Contended", "Resetting"] as const)
  it(
    `a client does not fail over to another server after ${code}`,
    onStage(function* (stage) {
      const client = yield* stage.client(shop, {}, ["first", "second"])
      const call = Effect.timeout(client.run(reasonOf(remote.queue.offer(1))), "5 seconds")
      expect(yield* stage.outage({ commit: unavailable("Not now.", { code }) }, call)).toMatchObject({ code })
    })
  )

it(
  "a timeout does not hide that a commit may have taken effect",
  onStage(function* (stage) {
    const process = yield* stage.local
    yield* process.run(Effect.all([queue.offer(1), visits.increment]))
    const counted = Tx.transactWith(Effect.andThen(queue.take, visits.increment), { timeout: "20 seconds" })
    expect(yield* stage.outage(noResponse, process.run(Effect.flip(counted)))).toMatchObject({
      reason: { _tag: "CommitUnknown" }
    })
  })
)

it(
  "the backoff is reset once the store has recovered",
  onStage(function* (stage) {
    const [process, other] = [yield* stage.local, yield* stage.healthy]
    const take = yield* stage.outage(
      onAllCalls(unavailableError),
      Effect.tap(process.fork(queue.take), Effect.sleep("1 minute"))
    )
    yield* Effect.sleep("5 seconds")
    yield* stage.outage({ commit: overloadedError }, Effect.andThen(other.run(queue.offer(1)), Effect.sleep(20)))
    expect(take.pollUnsafe()).toBeUndefined()
    yield* Effect.sleep(100)
    expect(take.pollUnsafe()).toEqual(Exit.succeed(1))
  })
)

it(
  "a client logs an outage once, for all its waits",
  onStage(function* (stage) {
    const client = yield* stage.client(shop)
    yield* stage.outage(
      onAllCalls(overloadedError),
      Effect.andThen(Effect.replicateEffect(client.fork(remote.queue.take), 5), Effect.sleep("8 seconds"))
    )
    yield* Effect.sleep("5 seconds")
    expect([stage.countLogs("the server fail"), stage.countLogs("the server succeed")]).toEqual([1, 1])
  })
)

for (const [name, fault] of Object.entries({
  Unavailable: onAllCalls(unavailableError),
  Overloaded: onAllCalls(overloadedError),
  CommitUnknown: noResponse
})) {
  it(
    `migrate and a scan resume where they were, after ${name}`,
    onStage(function* (stage) {
      const process = yield* open(Store.layer(stage.faulty, { commitGracePeriod: 0 }))
      const before = DMap.make("prices", { key: value, value: Schema.String })
      const prices = DMap.make("prices", {
        key: value,
        value,
        migrations: [Migrations.migration(Schema.String, Number)]
      })
      const keys = Array.range(1, 1100)
      yield* process.run(before.setMany(keys.map((n) => [n, `${n}`] as const)))
      yield* flicker(stage, fault)
      expect(yield* process.run(Migrations.migrate(prices, { valuesPerStep: 50 }))).toMatchObject({
        rewritten: keys.length
      })
      const slowly = Stream.tap(prices.stream(), ([n]) =>
        n === 1024 ? Effect.forkScoped(stage.outage(fault, second)) : Effect.void
      )
      expect(yield* process.run(Stream.runCollect(slowly))).toEqual(keys.map((n) => [n, n]))
    })
  )

  it(
    `workers, streams and relays of partitions survive ${name}`,
    onStage(function* (stage) {
      const stores = [Layer.succeed(Backend, MemoryBackend.make()), stage.faulty]
      class Shards extends Partitions.Service<Shards>()("shards", { count: 2, backend: (index) => stores[index]! }) {}
      yield* Effect.scoped(open(Shards.layer))
      const [handled, counted] = [[] as Array<number>, [] as Array<number>]
      const key = Array.range(0, 9).find((n) => Partitions.indexOf(n, 2) === 1)!
      const start = Effect.gen(function* () {
        const process = yield* open(Shards.layer)
        yield* process.fork(Shards.worker(jobs, (n) => Effect.sync(() => handled.push(n))))
        yield* process.fork(
          Stream.runForEach(Shards.merge(Tx.live(visits.get)), (n) => Effect.sync(() => counted.push(n)))
        )
        yield* process.run(Effect.provide(Shards.send(jobs, key, 7), Shards.at(0)))
        yield* Effect.sleep("7 seconds")
      })
      yield* Effect.andThen(stage.outage(fault, start), Effect.sleep("3 seconds"))
      expect({ counted, handled }).toEqual({ counted: [0, 0], handled: [7] })
    })
  )
}

for (const isRemote of [false, true])
  it(
    `a worker continues after the reset of a long queue ${isRemote ? "over RPC" : "locally"}`,
    onStage(function* (stage) {
      const [process, other] = [yield* isRemote ? stage.client(shop) : stage.local, yield* stage.healthy]
      let last = 0
      yield* other.run(jobs.addMany(Array.makeBy(2000, (n) => ({ value: n }))))
      yield* process.fork(
        (isRemote ? remote : shop).jobs.worker((n: number) =>
          Effect.delay(
            Effect.sync(() => (last = n)),
            5
          )
        )
      )
      yield* Effect.sleep(200)
      yield* other.run(Effect.andThen(Migrations.reset(), jobs.add(-1)))
      yield* Effect.sleep("5 seconds")
      expect(last).toBe(-1)
    })
  )

it(
  "a take of a tuple keeps waiting after its own process has dropped the space",
  onStage(function* () {
    const process = yield* open(Store.layerMemory)
    yield* process.run(Effect.all([space.out([1]), space.take([any])]))
    const take = yield* process.fork(space.take([any]))
    yield* process.run(Effect.all([second, Migrations.drop("space"), space.out([2]), second]))
    expect(take.pollUnsafe()).toEqual(Exit.succeed([2]))
  })
)

it(
  "Overloaded errors do not shrink the batches of takeBetween",
  onStage(function* (stage) {
    const process = yield* stage.local
    yield* process.run(queue.offerAll(Array.range(1, 200)))
    const next = queue.takeBetween(1, 100)
    const first = yield* stage.outage({ commit: overloadedError }, Effect.tap(process.fork(next), second))
    expect(yield* Fiber.join(first)).toHaveLength(100)
    expect(yield* process.run(next)).toHaveLength(100)
  })
)

it("the batch size of inSmallSteps grows again after large items", () => {
  let max = 1
  const step = inSmallSteps(100, (actual) =>
    actual > max
      ? Effect.fail(limitExceeded("Too large.", { limit: "requestBytes", max, actual }))
      : Effect.succeed(actual)
  )
  expect(Effect.runSync(step)).toBe(1)
  max = 1000
  expect(Effect.runSync(Effect.replicateEffect(step, 20)).at(-1)).toBe(100)
})

it(
  "a client keeps its locks if the collection of its running handler is dropped",
  onStage(function* (stage) {
    const [client, other] = [yield* stage.client(shop), yield* stage.healthy]
    yield* client.run(Effect.all([remote.queue.offer(1), remote.jobs.add(1)]))
    const holder = yield* client.fork(remote.locks.write("/desk").withLock(Effect.never))
    yield* client.fork(remote.queue.process(() => Effect.sleep("3 seconds")))
    yield* client.fork(remote.jobs.process(() => Effect.sleep("3 seconds")))
    yield* other.run(
      Effect.all([second, Migrations.drop("queue"), Migrations.drop("jobs"), Effect.sleep("30 seconds")])
    )
    expect(holder.pollUnsafe()).toBeUndefined()
  })
)
