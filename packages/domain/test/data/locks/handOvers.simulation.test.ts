/**
 * Tests what it costs to hand a lock or a permit to the next process, and that faults never break mutual exclusion. A
 * waiter learns of releases from a change stream, here called a feed.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Logger from "effect/Logger"
import * as Queue from "effect/Queue"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { assert, describe, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { firstLimit, TicketsAhead } from "../../../src/core/locks/TicketsAhead.ts"
import type { Change } from "../../../src/core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../src/core/keys/Key.ts"
import * as SystemKeys from "../../../src/core/SystemKeys.ts"
import { Coordination, Lock, Store } from "../../../src/index.ts"
import type { HeldRequest } from "../../../src/data/locks/internal/HeldRequest.ts"
import { type AnyLock, Holding } from "../../../src/data/locks/LockTree.ts"
import { retry } from "../../../src/stm/kernel/TxView.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

type Service = Backend["Service"]

const simulated = <A, E>(self: Effect.Effect<A, E, Scope.Scope>, seed = 1) =>
  new Sim({ seed, taskDuration: 0.0001 }).run(Effect.provide(Effect.scoped(self), Logger.layer([])))

const isTicket = (key: Key) => key.startsWith(SystemKeys.shared.locks) || key.startsWith(SystemKeys.shared.modeLocks)

/** A round trip takes 2 ms, and a change arrives after 1 ms. Returns means for one hand-over, after a warm-up. */
const measure = Effect.fnUntraced(function* (lock: AnyLock<Store>, callers: number, holdMillis: number) {
  const server = MemoryBackend.make()
  const counts = { grants: 0, commits: 0, reads: 0 }
  const counting: Service = {
    ...server,
    read: (request) => {
      if (request.ranges.some(({ start }) => isTicket(start))) counts.reads++
      return server.read(request)
    },
    commit: (requests) => {
      for (const { writes } of requests)
        if (writes.some((write) => isTicket("key" in write ? write.key : "prefix" in write ? write.prefix : "")))
          counts.commits++
      return server.commit(requests)
    },
    changes: (request) =>
      Stream.flattenIterable(Stream.tap(Stream.chunks(server.changes(request)), () => Effect.sleep(1)))
  }
  const prng = new Prng(1)
  let heldMillis = 0
  const work = Effect.suspend(() => {
    const millis = holdMillis * (0.5 + prng.unit())
    counts.grants++
    heldMillis += millis
    return Effect.sleep(millis)
  })
  const loops: Array<Fiber.Fiber<never, unknown>> = []
  for (let i = 0; i < callers; i++) {
    const { run } = yield* FarStore.openProcess(FarStore.remote(counting))
    loops.push(yield* Effect.forkScoped(run(Effect.forever(lock.withLock(work)))))
  }
  const afterGrants = Effect.fnUntraced(function* (grants: number) {
    const granted = Effect.repeat(Effect.sleep(1), { until: () => counts.grants >= grants })
    yield* Effect.raceFirst(granted, Fiber.joinAll(loops))
    return { ...counts, heldMillis, millis: yield* Clock.currentTimeMillis }
  })
  const from = yield* afterGrants(callers + 8)
  const to = yield* afterGrants(from.grants + 32)
  const mean = (name: keyof typeof to) => (to[name] - from[name]) / (to.grants - from.grants)
  const inUse = mean("heldMillis") / mean("millis")
  return { commits: mean("commits"), reads: mean("reads"), inUse, idleTrips: (mean("millis") - mean("heldMillis")) / 2 }
})

describe("a hand-over", () => {
  const locks = { mutex: Coordination.mutex("a"), permit: Coordination.semaphore("a", { permits: 1 }).take() }
  for (const [name, lock] of Object.entries(locks)) {
    it.each(isFullScale || name === "mutex" ? [2, 64] : [2, 16])(
      `of a ${name} among %i processes takes one round trip and two commits`,
      async (processes) => {
        const cost = await simulated(measure(lock, processes, 20))
        assert.isBelow(cost.idleTrips, 1.6)
        assert.isBelow(cost.commits, 2.1)
        assert.isBelow(cost.reads, 3.1)
      }
    )
  }

  it("keeps most permits of a busy semaphore in use", async () => {
    const { inUse } = await simulated(measure(Coordination.semaphore("a", { permits: 10 }).take(), 20, 20))
    assert.isAbove(inUse, 8)
  })
})

it("of many waiters for a semaphore in one process, only the first few wait in the store", () =>
  simulated(
    Effect.gen(function* () {
      const { engine, run } = yield* FarStore.openProcess(FarStore.remote(MemoryBackend.make()))
      const mayEnd = yield* Deferred.make<void>()
      const use = Coordination.semaphore("a", { permits: 2 }).take().withLock(Deferred.await(mayEnd))
      const fibers = yield* Effect.replicateEffect(Effect.forkScoped(run(use)), 40)
      yield* Effect.sleep(100)
      assert.strictEqual(engine.waiters.size, 8)
      // Cancels the waiters at the front, on which the later waiters depend.
      yield* Fiber.interruptAll(fibers.splice(2, 8))
      yield* Deferred.succeed(mayEnd, undefined)
      yield* Fiber.joinAll(fibers)
    })
  ))

/**
 * One process makes requests of these weights concurrently. Returns the tickets that it reads, and the most permits in
 * use.
 */
const runWeightedRequests = Effect.fnUntraced(function* (permits: number, weights: ReadonlyArray<number>) {
  const server = MemoryBackend.make()
  const found = { tickets: 0, mostInUse: 0 }
  const read: Service["read"] = (request) =>
    Effect.tap(server.read(request), ({ ranges }) =>
      Effect.sync(() => (found.tickets += ranges.flat().filter(({ key }) => isTicket(key)).length))
    )
  const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, read }))
  const budget = Coordination.semaphore("a", { permits })
  let inUse = 0
  const use = Effect.fnUntraced(function* (weight: number) {
    found.mostInUse = Math.max(found.mostInUse, (inUse += weight))
    yield* Effect.sleep(50)
    inUse -= weight
  })
  yield* run(Effect.forEach(weights, (each) => budget.take(each).withLock(use(each)), { concurrency: "unbounded" }))
  return found
})

describe("the weights of a semaphore", () => {
  const times = (count: number, weight: number) => Array.from({ length: count }, () => weight)

  it("cause the same number of ticket reads if they are scaled by a million", async () => {
    const { tickets } = await simulated(runWeightedRequests(4, times(60, 1)))
    assert.deepStrictEqual(await simulated(runWeightedRequests(4e6, times(60, 1e6))), { tickets, mostInUse: 4e6 })
    // Waiters in one process read only the front of the queue. With many processes, `firstLimit` bounds their reads.
    assert.strictEqual(firstLimit({ weight: 1e6, permits: 4e6 }), firstLimit({ weight: 1, permits: 4 }))
  })

  it("never exceed the permits, even if many light requests precede a heavy one", async () => {
    const { mostInUse } = await simulated(runWeightedRequests(1000, [500, ...times(20, 1), 600]))
    assert.isAtMost(mostInUse, 1000)
  })

  it("grant a heavy request as soon as it fits together with many light ones", async () => {
    const { mostInUse } = await simulated(runWeightedRequests(1000, [...times(30, 1), 970]))
    assert.strictEqual(mostInUse, 1000)
  })

  it("may add up to more than Number.MAX_SAFE_INTEGER", () => {
    const permits = Number.MAX_SAFE_INTEGER
    const standings = (weights: ReadonlyArray<number>) => {
      const tickets = weights.map((weight, i) => [String(i), { weight, permits }] as const)
      const ahead = TicketsAhead.of({ weight: permits, permits }, [tickets.toReversed()], 10)
      return tickets.map(([key]) => ahead.strikeOff([key]))
    }
    assert.deepStrictEqual(standings([permits, 1, 1]), ["waits", "waits", "granted"])
    assert.deepStrictEqual(standings([permits, 4]), ["waits", "granted"])
  })
})

it("a release after a Gap does not grant a waiter its lock, because the Gap may hide an upgrade", () =>
  simulated(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const feed = yield* Queue.unbounded<Change>()
      const tree = Lock.make("tree")
      const holder = yield* FarStore.openProcess(FarStore.remote(server))
      const waiter = yield* FarStore.openProcess({ ...FarStore.remote(server), changes: () => Stream.fromQueue(feed) })
      const mayEnd = yield* Deferred.make<void>()
      const writer = yield* Effect.forkScoped(holder.run(tree.write("/b").withLock(Deferred.await(mayEnd))))
      const reader = yield* Effect.delay(holder.run(tree.read("/a").scoped), 50)
      const waiting = yield* Effect.forkScoped(waiter.run(tree.read("/a", "/b").withLock(Effect.void)))
      const from = yield* Effect.delay(
        Effect.sync(() => server.sync!.version),
        50
      )
      yield* holder.run(reader.upgrade({ write: ["/a"] }))
      const to = server.sync!.version
      yield* Effect.andThen(Deferred.succeed(mayEnd, undefined), Fiber.join(writer))
      yield* Effect.sleep(50)
      const changes = server.changes({ from: to, values: false })
      const [release] = yield* Stream.runCollect(Stream.take(changes, 1))
      yield* Queue.offerAll(feed, [{ _tag: "Gap", from, to, reason: "trimmed" }, release!])
      yield* Effect.sleep(50)
      assert.isUndefined(waiting.pollUnsafe())
      yield* Effect.forkScoped(Stream.runForEach(changes, (change) => Queue.offer(feed, change)))
      yield* holder.run(reader.downgrade({ read: ["/a"] }))
      yield* Fiber.join(waiting)
    })
  ))

it.each([
  ["mutex", Coordination.mutex("a")],
  ["permit", Coordination.semaphore("a", { permits: 1 }).take()]
] as const)("a waiter that was paused beyond its lease is not granted a %s by a stale release", (_, lock) =>
  simulated(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const [feed, timers] = [Latch.makeUnsafe(true), Latch.makeUnsafe(true)]
      const clock = yield* Clock.Clock
      const sleep: typeof clock.sleep = (duration) => Effect.andThen(clock.sleep(duration), timers.await)
      const withPauses = Effect.provideService(Clock.Clock, Object.create(clock, { sleep: { value: sleep } }))
      const changes: Service["changes"] = (request) =>
        Stream.tap(Stream.rechunk(server.changes(request), 1), () => Effect.andThen(feed.await, Effect.yieldNow))
      const other = yield* FarStore.openProcess(FarStore.remote(server))
      const waiter = yield* withPauses(FarStore.openProcess({ ...FarStore.remote(server), changes }))
      const start = <A, E>(self: Effect.Effect<A, E>) => Effect.tap(Effect.forkScoped(self), Effect.sleep(50))
      let entries = 0
      const enter = withPauses(waiter.run(lock.withLock(Effect.sync(() => entries++))))

      const first = yield* start(other.run(lock.withLock(Effect.never)))
      const waiting = yield* start(enter)
      yield* Effect.all([feed.close, timers.close, Fiber.interrupt(first)])
      const isHeld = Latch.makeUnsafe()
      const second = yield* start(other.run(lock.withLock(Effect.andThen(isHeld.open, Effect.never))))
      yield* Effect.all([isHeld.await, feed.open, Effect.delay(timers.open, 50)])
      assert.strictEqual((yield* Effect.flip(Fiber.join(waiting))).reason._tag, "LockLost")
      assert.strictEqual(entries, 0)
      yield* Effect.andThen(Fiber.interrupt(second), Effect.delay(enter, 50))
      assert.strictEqual(entries, 1)
    })
  )
)

describe("a second change stream over the same tickets in a waiter's process", () => {
  const tree = Lock.make("tree")
  const { locks } = SystemKeys.shared
  /**
   * Opens a second feed, because its channels differ from a waiter's. An upgrade, or a client of a server, also does.
   */
  const followAllLocks = Operation.make(Store, "follow", (tx) => {
    tx.range({ start: locks, end: prefixEnd(locks) })
    throw retry
  })

  /** The first feed of `waiter` reports nothing while `firstFeed` is closed. */
  const openProcesses = Effect.gen(function* () {
    const server = MemoryBackend.make()
    const firstFeed = Latch.makeUnsafe(true)
    let feeds = 0
    const changes: Service["changes"] = (request) => {
      const isFirst = request.ranges?.some(({ start }) => isTicket(start)) === true && feeds++ === 0
      return Stream.tap(server.changes(request), () => (isFirst ? firstFeed.await : Effect.void))
    }
    const holder = yield* FarStore.openProcess(FarStore.remote(server))
    const waiter = yield* FarStore.openProcess({ ...FarStore.remote(server), changes })
    const hold = Effect.fnUntraced(function* (lock: AnyLock<Store>) {
      const fiber = yield* Effect.forkScoped(holder.run(lock.withLock(Effect.never)))
      yield* Effect.sleep(50)
      return Effect.andThen(Fiber.interrupt(fiber), Effect.sleep(50))
    })
    const start = <A, E>(self: Effect.Effect<A, E, Store>) =>
      Effect.tap(Effect.forkScoped(waiter.run(self)), Effect.sleep(50))
    return { firstFeed, hold, holder, start, waiter }
  })

  it("does not grant a lock wrongly if it began after an upgrade", () =>
    simulated(
      Effect.gen(function* () {
        const { firstFeed, hold, holder, start } = yield* openProcesses
        const release = yield* hold(tree.write("/b"))
        const reader = yield* holder.run(tree.read("/a").scoped)
        const waiting = yield* start(tree.read("/a", "/b").withLock(Effect.void))
        yield* firstFeed.close
        yield* holder.run(reader.upgrade({ write: ["/a"] }))
        yield* start(followAllLocks)
        yield* release
        assert.isUndefined(waiting.pollUnsafe())
        yield* firstFeed.open
        yield* holder.run(reader.downgrade({ read: ["/a"] }))
        yield* Fiber.join(waiting)
      })
    ))

  it("does not give the waiter a fencing token below the previous holder's", () =>
    simulated(
      Effect.gen(function* () {
        const { firstFeed, hold, holder, start } = yield* openProcesses
        const releaseFirst = yield* hold(tree.write("/a"))
        const second = yield* Effect.forkScoped(holder.run(Effect.scoped(tree.write("/a").scoped)))
        yield* Effect.sleep(50)
        const mayEnd = yield* Deferred.make<void>()
        const useThird = Effect.tap(tree.write("/a").scoped, Deferred.await(mayEnd))
        const third = yield* Effect.forkScoped(holder.run(Effect.scoped(useThird)))
        yield* Effect.sleep(50)
        const last = yield* start(Effect.scoped(tree.write("/a").scoped))
        yield* firstFeed.close
        yield* Effect.andThen(releaseFirst, Fiber.join(second))
        yield* start(followAllLocks)
        yield* Deferred.succeed(mayEnd, undefined)
        yield* Effect.delay(firstFeed.open, 50)
        assert.isAbove((yield* Fiber.join(last)).token, (yield* Fiber.join(third)).token)
      })
    ))

  it("does not make the waiter read again", () =>
    simulated(
      Effect.gen(function* () {
        const { hold, start, waiter } = yield* openProcesses
        const releases = yield* Effect.replicateEffect(hold(tree.read("/a")), 3)
        const waiting = yield* start(tree.write("/a").withLock(Effect.void))
        yield* Fiber.interrupt(yield* start(followAllLocks))
        const { waits } = waiter.stats
        yield* Effect.all(releases)
        yield* Fiber.join(waiting)
        assert.strictEqual(waiter.stats.waits, waits)
      })
    ))
})

it("a free permit is acquired with a timeout below a round trip, even after contention", () =>
  simulated(
    Effect.gen(function* () {
      const { run } = yield* FarStore.openProcess(FarStore.remote(MemoryBackend.make()))
      const semaphore = Coordination.semaphore("a", { permits: 2 })
      const hurried = run(semaphore.take(1, { timeout: 1 }).withLock(Effect.void))
      const hold = Effect.tap(Effect.forkScoped(run(semaphore.take().withLock(Effect.never))), Effect.sleep(50))
      const holders = [yield* hold, yield* hold]
      assert.strictEqual((yield* Effect.flip(hurried)).reason._tag, "LockTimeout")
      yield* Fiber.interruptAll(holders)
      yield* Effect.delay(hurried, 50)
      yield* Effect.andThen(hold, hurried)
    })
  ))

/**
 * What a caller holds, in permits. A path counts as a semaphore: a writer takes all permits, and a reader takes one.
 */
interface Holder {
  readonly of: string
  readonly weight: number
  readonly permits: number
  readonly actionKey: Key
}

/**
 * Runs callers in three processes, while feeds are cut, epochs begin, a process is paused beyond its lease, and one
 * dies.
 */
const runWithFaults = Effect.fnUntraced(function* (seed: number) {
  const prng = new Prng(seed)
  const server = MemoryBackend.make()
  const open = farStore(server)
  const tree = Lock.make("tree")
  const holders = new Set<Holder>()
  const grants = [0, 0, 0]
  const hold = (process: number, claims: ReadonlyArray<Omit<Holder, "actionKey">>) =>
    Effect.gen(function* () {
      const { actionKey } = (yield* Holding).at(-1) as HeldRequest<Store>
      const own = claims.map((claim) => ({ ...claim, actionKey }))
      for (const each of own) holders.add(each)
      // A holder whose cleanup action is gone can commit nothing, and is about to learn that.
      const valid = [...holders].filter((each) => server.sync!.cell(each.actionKey) !== undefined)
      for (const { of } of own) {
        const same = valid.filter((each) => each.of === of)
        const taken = same.reduce((sum, { weight }) => sum + weight, 0)
        assert.isAtMost(taken, Math.max(0, ...same.map(({ permits }) => permits)), `the holders of ${of}, seed ${seed}`)
      }
      grants[process]!++
      const leave = Effect.sync(() => own.forEach((each) => holders.delete(each)))
      yield* Effect.ensuring(Effect.sleep(600 * prng.unit()), leave)
    })
  const reads = (of: string) => ({ of, weight: 1, permits: 100 })
  const writes = (of: string) => ({ of, weight: 100, permits: 100 })
  const programs = (process: number) => {
    const demand = { of: "permits", weight: prng.pick([1, 1, 2]), permits: 2 + process }
    const upgrade = Effect.gen(function* () {
      const held = yield* tree.read("/a").scoped
      yield* held.guard(hold(process, [reads("a")]))
      yield* held.upgrade({ write: ["/a"] })
      yield* held.guard(hold(process, [writes("a")]))
      yield* held.downgrade({ read: ["/a"] })
      yield* held.guard(hold(process, [reads("a")]))
    })
    return [
      Coordination.semaphore("a", { permits: demand.permits })
        .take(demand.weight)
        .withLock(hold(process, [demand])),
      tree.write("/b").withLock(hold(process, [writes("b")])),
      tree.read("/a", "/b").withLock(hold(process, [reads("a"), reads("b")])),
      Effect.scoped(upgrade)
    ]
  }
  const rates = { loseWakeup: 0.05, cutFeed: 0.02, delayChange: 0.1, dropReply: 0.01, delayReply: 0.05 }
  const faults = grants.map((_, i) => FaultyBackend.make({ seed: seed * 10 + i, rates }))
  const silentUntil = [0, 0, 0]
  const callers: Array<Fiber.Fiber<never>> = []
  for (const process of grants.keys()) {
    const silence = Effect.flatMap(Clock.currentTimeMillis, (now) =>
      Effect.sleep(Math.max(0, silentUntil[process]! - now))
    )
    const wrap = (backend: Service): Service => ({
      ...backend,
      ...FarStore.delayed(backend, { there: silence, back: silence }),
      changes: (request) => Stream.tap(backend.changes(request), () => silence)
    })
    const { run } = yield* open({ hasCache: process > 0, faults: faults[process]!, wrap })
    const next = Effect.suspend(() => Effect.catch(prng.pick(programs(process)), () => Effect.sleep(100)))
    for (let i = 0; i < 4; i++) callers.push(yield* Effect.forkScoped(run(Effect.forever(next))))
  }
  const later = (millis: number) => Effect.raceFirst(Effect.sleep(millis), Fiber.joinAll(callers))
  yield* later(3000)
  yield* server.raiseEpoch!(server.sync!.version)
  yield* later(3000)
  silentUntil[1] = (yield* Clock.currentTimeMillis) + 20_000
  silentUntil[2] = (yield* Clock.currentTimeMillis) + 60_000
  yield* later(22_000)
  for (const each of faults) each.heal()
  const before = [...grants]
  yield* later(8000)
  for (const process of [0, 1]) assert.isAbove(grants[process]!, before[process]! + 4, `service, seed ${seed}`)
  assert.isAbove(
    faults.reduce((sum, { counts }) => sum + (counts.loseWakeup ?? 0), 0),
    0
  )
})

it.each(isFullScale ? Array.from({ length: 200 }, (_, i) => i + 1) : [1])(
  "faults never cause too many holders, and grants resume afterwards: seed %i",
  (seed) => simulated(runWithFaults(seed), seed)
)
