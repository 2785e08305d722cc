/**
 * What a request costs if no other runs concurrently (a lone request), and when batching begins. The store is 1 ms
 * away, in simulated time.
 */
import { Array, Effect, Exit, Fiber, Layer, Metric, Option, Schema, Scope } from "effect"
import { RateLimiter } from "effect/persistence"
import { describe, expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as WeftRateLimiter from "../../../src/effect/WeftRateLimiter.ts"
import { DCounter, DJobs, DMap, DQueue, Lock, type Store } from "../../../src/index.ts"
import type { AsyncReader } from "../../../src/stm/reads/AsyncReader.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../verify/support/farStore.ts"

type Request = (i: number) => Effect.Effect<unknown, unknown, Store | RateLimiter.RateLimiter>

const types = { key: Schema.Int, value: Schema.Int }
const numbers = DMap.make("numbers", types)
const indexed = DMap.indexed("indexed", { ...types, indexes: { value: { key: Schema.Int, of: (n: number) => [n] } } })
const views = DCounter.make("views")
const mails = DJobs.make("mails", { value: Schema.Int })
const queue = DQueue.make("queue", { value: Schema.Int })

/** After this many lone requests, a process stops waiting for others to batch with. */
const warmUp = Array.range(1, 10)
const concurrently = { concurrency: "unbounded" } as const

/** Counts how often a fiber waits for an iteration of the event loop. */
class CountingSim extends Sim {
  iterations = 0

  override makeDispatcher(): ReturnType<Sim["makeDispatcher"]> {
    const dispatcher = super.makeDispatcher()
    return {
      ...dispatcher,
      scheduleTask: (task, priority) => {
        this.iterations++
        dispatcher.scheduleTask(task, priority)
      }
    }
  }
}

const simulate = <A, E>(program: (sim: CountingSim) => Generator<Effect.Effect<any, E, Scope.Scope>, A>) => {
  const sim = new CountingSim()
  return sim.run(Effect.scoped(Effect.gen(() => program(sim))))
}

/** Opens a process that has lately read and written alone. */
const openLone = Effect.fnUntraced(function* (millis: () => number = () => 1) {
  const process = yield* farStore()({ hasCache: true, millis })
  for (const i of warmUp) yield* process.run(Effect.andThen(numbers.get(i), views.add(0)))
  return process
})

describe("a lone request", () => {
  const limit = RateLimiter.RateLimiter.use((limiter) => limiter.consume({ key: "a", limit: 100, window: "100 hours" }))
  const update = (i: number) => numbers.modifyAt(100 + i, () => Option.some(i))

  // Each call of the store has one fiber (`Calls.ts`).
  it.each<readonly [string, Request, { calls: number; fibers: number; iterations: number }]>([
    ["a get", (i) => numbers.get(100 + i), { calls: 1, fibers: 1, iterations: 0 }],
    ["a cached get", () => numbers.get(1), { calls: 1, fibers: 1, iterations: 0 }],
    ["a page of an index", (i) => indexed.by.value.page({ from: i, limit: 3 }), { calls: 1, fibers: 1, iterations: 0 }],
    ["an addition", () => views.increment, { calls: 1, fibers: 1, iterations: 0 }],
    ["a new job", (i) => mails.add(i), { calls: 1, fibers: 1, iterations: 0 }],
    ["a rate limit", () => limit, { calls: 1, fibers: 1, iterations: 0 }],
    ["a lock", (i) => Lock.write(`/${i}`).withLock(Effect.void), { calls: 2, fibers: 4, iterations: 1 }],
    ["an update", update, { calls: 2, fibers: 2, iterations: 0 }],
    ["an update under a lock", (i) => Lock.write(`/${i}`).withLock(update(i)), { calls: 4, fibers: 6, iterations: 1 }]
  ])("%s runs once, with an exact number of store calls, fibers and event loop iterations", (_, request, budget) =>
    simulate(function* (sim) {
      const { counts, engine, run } = yield* openLone()
      const limiter = yield* run(Layer.build(Layer.provide(RateLimiter.layer, WeftRateLimiter.layerStore())))
      // The pause includes work that the caller does not wait for.
      const once = (i: number) => Effect.andThen(run(Effect.provideContext(request(i), limiter)), Effect.sleep(5))
      yield* run(indexed.setMany(warmUp.map((i) => [i, i])))
      yield* Effect.forEach(warmUp, once)
      const { fetcher } = engine.reader as AsyncReader
      const fetch = fetcher.fetch.bind(fetcher)
      let stops = 0
      fetcher.fetch = (...args) => {
        stops++
        return fetch(...args)
      }
      const [calls, iterations, fiberId] = [counts.calls, sim.iterations, Effect.runFork(Effect.void).id]
      yield* once(0)
      const fibers = Effect.runFork(Effect.void).id - fiberId - 1
      expect({ calls: counts.calls - calls, fibers, iterations: sim.iterations - iterations }).toEqual(budget)
      expect(stops).toBe(0)
    })
  )

  it("commits once although its caller is interrupted", () =>
    simulate(function* () {
      const { run } = yield* openLone()
      yield* Fiber.interrupt(yield* Effect.forkChild(run(views.increment), { startImmediately: true }))
      expect(yield* run(views.get)).toBe(1)
    }))

  it("requeues the item of a caller that is interrupted while the store answers synchronously", () =>
    simulate(function* () {
      const near = FarStore.remote(MemoryBackend.make(), { there: Effect.void, back: Effect.void })
      const takers: Array<Fiber.Fiber<unknown, unknown>> = []
      const commit: typeof near.commit = (requests) => {
        takers.pop()?.interruptUnsafe()
        return near.commit(requests)
      }
      const { run } = yield* FarStore.openProcess({ ...near, commit })
      for (const i of warmUp) yield* run(queue.offer(i))
      const taker = yield* Effect.forkChild(run(queue.poll))
      takers.push(taker)
      expect(Exit.hasInterrupts(yield* Fiber.await(taker))).toBe(true)
      yield* Effect.sleep(10)
      expect(yield* run(queue.size)).toBe(warmUp.length)
    }))

  it("ends when the store closes, even if its caller is uninterruptible and the store is silent", () =>
    simulate(function* (sim) {
      const scope = yield* Scope.make()
      let millis = 1
      const { run } = yield* Scope.provide(
        openLone(() => millis),
        scope
      )
      millis = 1e9
      const callers = yield* Effect.forEach([Effect.asVoid(numbers.get(0)), views.increment], (request) =>
        Effect.forkChild(Effect.flip(run(request)), { startImmediately: true, uninterruptible: true })
      )
      yield* Scope.close(scope, Exit.void)
      expect((yield* Fiber.joinAll(callers)).map(({ reason }) => reason._tag)).toEqual(["Closed", "CommitUnknown"])
      expect(sim.elapsedMillis).toBeLessThan(millis)
    }))

  it("reads a write of its process that is still in flight", () =>
    simulate(function* () {
      let millis = 1
      const { run } = yield* openLone(() => millis)
      for (const i of warmUp) yield* run(numbers.set(i, i))
      millis = 50
      yield* Effect.forkChild(run(numbers.set(0, 7)), { startImmediately: true })
      millis = 1
      expect(yield* run(numbers.get(0))).toEqual(Option.some(7))
    }))

  it("of getVersioned is not starved by continuous writes of its process to the same key", () =>
    simulate(function* () {
      const { run } = yield* openLone()
      const writer = yield* Effect.forkChild(run(Effect.replicateEffect(numbers.set(0, 7), 300)))
      yield* Effect.delay(run(numbers.getVersioned(0)), 21)
      expect(writer.pollUnsafe()).toBeUndefined()
    }))

  it("updates a key without a conflict although its process writes that key during the fetch", () =>
    simulate(function* () {
      const { run, stats } = yield* openLone()
      for (const i of warmUp) yield* run(numbers.set(i, i))
      const { attempts } = stats
      const increment = numbers.modifyAt(100, (n) => Option.some(Option.getOrElse(n, () => 0) + 1))
      yield* run(Effect.all([increment, increment], concurrently))
      expect(stats.attempts - attempts).toBe(2)
      expect(yield* run(numbers.get(100))).toEqual(Option.some(2))
    }))

  it.each([
    ["immediately in an idle process", Effect.delay(views.increment, "2 seconds")],
    ["although no further request follows", Effect.sleep("2 seconds")]
  ])("is counted in the batch metrics %s", (_, rest) =>
    simulate(function* () {
      const withRegistry = Effect.provideService(Metric.MetricRegistry, new Map())
      const { run, stats } = yield* withRegistry(openLone())
      yield* run(rest)
      const batches = (yield* withRegistry(Metric.snapshot)).find(({ id }) => id === "weft_batch_requests")
      expect(batches?.state).toMatchObject({ count: stats.batches })
    })
  )
})

describe("16 callers", () => {
  it("share one read request, except that the first read after lone requests is sent by itself", () =>
    simulate(function* () {
      const { counts, run } = yield* openLone()
      for (const expected of [2, 1]) {
        const { calls } = counts
        yield* run(Effect.forEach(Array.range(1, 16), (i) => numbers.get(100 * expected + i), concurrently))
        expect(counts.calls - calls).toBe(expected)
      }
    }))

  it.each<
    readonly [string, Backend["Service"]["capabilities"]["durability"], Effect.Effect<unknown, unknown, Store>, number]
  >([
    ["add jobs in two batches of 8", "memory", mails.add(1), 8],
    ["share one batch on a store that syncs to disk", "disk", mails.add(1), 16],
    ["share one batch if they write the same key, so that batches can't overlap", "memory", numbers.set(1, 1), 16]
  ])("%s", (_, durability, request, expected) =>
    simulate(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      const { run, stats } = yield* FarStore.openProcess({ ...far, capabilities: { ...far.capabilities, durability } })
      const burst = run(Effect.replicateEffect(request, 16, concurrently))
      // Halving needs 32 versions without a commit of others, and a burst of adds makes only one.
      yield* Effect.replicateEffect(burst, 34)
      const { batches } = stats
      yield* run(Effect.replicateEffect(Effect.replicateEffect(request, 20), 16, concurrently))
      expect(Math.round((16 * 20) / (stats.batches - batches))).toBe(expected)
    })
  )
})
