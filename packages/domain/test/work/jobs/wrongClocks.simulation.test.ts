/**
 * Jobs, expiry and rate limits while clocks differ or jump. A fast process has a clock that is ahead, and a slow one a
 * clock that is behind. A hold is a pause that ends by itself. All in simulated time.
 */
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import { RateLimiterStore } from "effect/persistence/RateLimiter"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import * as WeftRateLimiter from "../../../src/effect/WeftRateLimiter.ts"
import { Operation, retry } from "../../../src/unstable.ts"
import { DJobs, DMap, Store } from "../../../src/index.ts"
import { isAfterWait } from "../../../src/stm/operations/waits.ts"
import * as InboxCells from "../../../src/core/InboxCells.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses, type Process, type Skew, trueMillis } from "./model/processes.ts"

const [second, minute, hour] = [1_000, 60_000, 3_600_000]

interface World {
  /** Starts a process whose clock is this far ahead. */
  readonly open: (aheadMillis: number) => Effect.Effect<Process, never, Scope.Scope>
  /** The warnings that name a clock. */
  readonly warnings: ReadonlyArray<string>
  /** The true time since the start, in whole seconds. */
  readonly seconds: Effect.Effect<number>
}

const simulate = (
  storeClock: Skew | undefined,
  test: (world: World) => Effect.Effect<unknown, unknown, Scope.Scope>
) => {
  const warnings: Array<string> = []
  const logger = Logger.make(({ message }) => void (/clock/.test(String(message)) && warnings.push(String(message))))
  const played = Effect.flatMap(trueMillis, (start) =>
    test({
      open: makeProcesses({ storeClock }).openWith,
      warnings,
      seconds: Effect.map(trueMillis, (now) => Math.round((now - start) / second))
    })
  )
  return new Sim({ seed: 1 }).run(played.pipe(Effect.asVoid, Effect.scoped, Effect.provide(Logger.layer([logger]))))
}

const makeJobs = (options: Partial<typeof threeAMinute & typeof everyMinute> = {}) =>
  DJobs.make("jobs", { value: Schema.Int, ...options })

/** Starts a worker in each process. Returns the seconds at which handlers start. */
const startWorkers = Effect.fnUntraced(function* (
  { seconds }: World,
  processes: ReadonlyArray<Process>,
  jobs: ReturnType<typeof makeJobs>,
  end: Effect.Effect<void, string> = Effect.sleep(20)
) {
  const starts: Array<number> = []
  const handler = () =>
    Effect.flatMap(seconds, (now) => {
      starts.push(now)
      return end
    })
  for (const { run } of processes) {
    yield* Effect.forkScoped(run(jobs.worker(handler, { concurrency: 2, grace: 0 })))
    yield* Effect.sleep(100)
  }
  return starts
})

/** Keeps the workers from parking, by an invalid row in the inbox. They then check the time in each tick. */
const keepAwake = ({ run }: Process, jobs: ReturnType<typeof makeJobs>) => {
  const row = InboxCells.rowValue(JSON.stringify({ id: "row", addedMillis: 0, options: {}, value: "no number" }))
  const add = Operation.make(Store, "addRow", (tx) =>
    tx.set(InboxCells.rowKey(jobs.name, "waiting", encodePart(1)), row)
  )
  return run(Effect.andThen(add, Effect.sleep(100)))
}

const many = Array.from({ length: 100 }, (_, value) => ({ value }))
const threeAMinute = { rateLimit: { max: 3, per: "1 minute" } } as const
const thrice = (...seconds: Array<number>) => seconds.flatMap((each) => [each, each, each])
const everyMinute = { retry: Schedule.spaced("1 minute") }
const values = DMap.make("values", { key: Schema.String, value: Schema.Int })

describe("a store with a clock", () => {
  const test = (name: string, body: Parameters<typeof simulate>[1]) =>
    it(name, () => simulate({ aheadMillis: 0 }, body))

  test("a fast worker obeys the rate limit, and warns once that its clock is off", (world) =>
    Effect.gen(function* () {
      const [right, fast] = [yield* world.open(0), yield* world.open(2 * minute)]
      const jobs = makeJobs(threeAMinute)
      yield* right.run(jobs.addMany(many))
      const starts = yield* startWorkers(world, [right, fast], jobs)
      yield* Effect.sleep(130 * second)
      expect(starts).toEqual(thrice(0, 60, 120))
      expect(world.warnings).toEqual([expect.stringContaining("this process is 2m ahead of that of the store")])
    }))

  test("a worker with a fast clock ends no backoff early", (world) =>
    Effect.gen(function* () {
      const [right, fast] = [yield* world.open(0), yield* world.open(2 * minute)]
      const jobs = makeJobs(everyMinute)
      const starts = yield* startWorkers(world, [right, fast], jobs, Effect.fail("no"))
      yield* right.run(jobs.add(1))
      yield* Effect.sleep(130 * second)
      expect(starts).toEqual([0, 60, 120])
    }))

  test("`delay`, `at`, `hold` and `repeat` of a slow process use the store's clock", (world) =>
    Effect.gen(function* () {
      const [right, slow] = [yield* world.open(0), yield* world.open(-2 * hour)]
      const jobs = makeJobs()
      const start = yield* trueMillis
      yield* slow.run(jobs.add(1, { delay: "20 seconds" }))
      yield* slow.run(jobs.add(2, { at: new Date(start + 30 * second) }))
      yield* slow.run(Effect.andThen(jobs.hold("10 seconds"), jobs.add(3)))
      yield* slow.run(jobs.repeat("often", "1 minute", 4, { start: new Date(start - 20 * second) }))
      const starts = yield* startWorkers(world, [right], jobs)
      yield* Effect.sleep(50 * second)
      expect(starts).toEqual([10, 20, 30, 40])
    }))

  test("a value expires for all at the same moment, also if the clock of a process jumps", ({ open }) =>
    Effect.gen(function* () {
      const [slow, fast] = [yield* open(-hour), yield* open(hour)]
      const seen = Effect.forEach([slow, fast], ({ run }) => run(values.has("a")))
      slow.state.aheadMillis = -2 * hour
      yield* slow.run(values.set("a", 1, { timeToLive: "10 seconds" }))
      yield* Effect.sleep(9_900)
      fast.state.aheadMillis = 2 * hour
      expect(yield* seen).toEqual([true, true])
      yield* Effect.sleep(100)
      expect(yield* seen).toEqual([false, false])
    }))

  test("a delayed add costs one round trip, also with a wrong clock", ({ open }) =>
    Effect.gen(function* () {
      const { run } = yield* open(hour)
      const add = run(makeJobs().add(1, { delay: "1 minute" }))
      yield* Effect.all([add, add, Effect.sleep(5 * minute)])
      const [duration] = yield* Effect.timed(add)
      expect(Duration.toMillis(duration)).toBeLessThan(3.5)
    }))

  test("a TestClock overrides the store's clock", ({ open }) =>
    Effect.gen(function* () {
      const { run } = yield* open(hour)
      const added = Effect.gen(function* () {
        const { id } = yield* makeJobs().submit(1, { delay: 5 })
        return Option.getOrThrow(yield* makeJobs().get(id)).readyMillis
      })
      // The store's calls take simulated time, which the test's clock knows nothing of.
      const { sleep } = yield* Clock.Clock
      const withTimers = Effect.updateService(added, Clock.Clock, (clock) => ({ ...clock, sleep }))
      expect(yield* run(Effect.provide(withTimers, TestClock.layer()))).toBe(5)
    }))

  it.each([
    ["its machine has slept", hour, 0],
    ["it has been idle for long", 0, 11 * minute]
  ])("a process asks for the time before it uses it, if %s", (_, sleptMillis, idleMillis) => {
    const store = { aheadMillis: 0 }
    return simulate(store, ({ open }) =>
      Effect.gen(function* () {
        const { run, state } = yield* open(0)
        const jobs = makeJobs()
        yield* Effect.andThen(run(jobs.add(1)), Effect.sleep(idleMillis))
        // In a sleep, the wall clocks advance, and the monotonic clock does not.
        state.aheadMillis = sleptMillis
        store.aheadMillis = hour
        const now = (yield* trueMillis) + hour
        // This operation reads nothing, because the response to a read would bring the time anyway.
        const seen = yield* run(Operation.make(Store, "now", (tx) => tx.nowMillis()))
        expect((seen - now) / second).toBeCloseTo(0, 1)
        const { id } = yield* run(jobs.submit(2, { delay: "1 minute" }))
        expect((Option.getOrThrow(yield* run(jobs.get(id))).readyMillis - now) / second).toBeCloseTo(60, 1)
      })
    )
  })
})

/** Takes tokens from limits of 3 a minute. Returns for each kind how many it got. */
const takeTokens = ({ run }: Process) =>
  Effect.map(run(Layer.build(WeftRateLimiter.layerStore())), (context) => {
    const limit = { key: "api", tokens: 1, limit: 3, refillRate: Duration.seconds(20) }
    const take = RateLimiterStore.use((store) =>
      Effect.all([store.fixedWindow(limit), store.tokenBucket({ ...limit, allowOverflow: false })])
    )
    return Effect.map(run(Effect.provideContext(take, context)), ([[taken], [left]]) => [taken <= 3, left >= 0])
  })

const countTokens = (takes: ReadonlyArray<Effect.Effect<ReadonlyArray<boolean>, unknown>>, seconds: number) =>
  Effect.map(Effect.replicateEffect(Effect.tap(Effect.all(takes), Effect.sleep(5 * second)), seconds / 5), (results) =>
    [0, 1].map((kind) => results.flat().filter((got) => got[kind]).length)
  )

describe("a store without a clock", () => {
  it("workers whose clocks differ exceed a rate limit by only one burst", () =>
    simulate(undefined, (world) =>
      Effect.gen(function* () {
        const [right, fast] = [yield* world.open(0), yield* world.open(2 * minute)]
        const jobs = makeJobs(threeAMinute)
        yield* right.run(jobs.addMany(many))
        const starts = yield* startWorkers(world, [right, fast], jobs)
        yield* Effect.sleep(190 * second)
        expect(starts).toEqual(thrice(0, 0, 60, 120, 180))
        expect(world.warnings).toEqual([expect.stringContaining("this process is 2m behind a clock that has written")])
      })
    ))

  it("`WeftRateLimiter` keeps its limits between processes whose clocks differ", () =>
    simulate(undefined, ({ open }) =>
      Effect.gen(function* () {
        const takes = [yield* takeTokens(yield* open(0)), yield* takeTokens(yield* open(hour))]
        // The first token of the slow process is the only one too many.
        expect(yield* countTokens(takes, 170)).toEqual([1 + 3 * 3, 1 + 3 + 8])
      })
    ))
})

it("a wait is not extended if the clock jumps back just before it begins", () =>
  simulate(undefined, ({ open, seconds }) =>
    Effect.gen(function* () {
      const { run, state } = yield* open(2 * hour)
      const wait = Operation.make(Store, "wait", (tx) => {
        if (isAfterWait(tx)) return
        tx.wakeAt(tx.nowMillis() + second)
        state.aheadMillis = 0
        throw retry
      })
      yield* run(wait)
      expect(yield* seconds).toBe(1)
    })
  ))

describe.each(["the store", "the only machine"])("the clock of %s jumps ahead and comes back", (whose) => {
  /** `whileAhead` runs an effect while the clock is two hours ahead, which lasts 10 seconds. */
  const test = (
    name: string,
    body: (
      world: World,
      process: Process,
      whileAhead: <E>(self: Effect.Effect<unknown, E>) => Effect.Effect<unknown, E>
    ) => Effect.Effect<unknown, unknown, Scope.Scope>
  ) =>
    it(name, () => {
      const store = whose === "the store" ? { aheadMillis: 0 } : undefined
      return simulate(store, (world) =>
        Effect.flatMap(world.open(0), (process) => {
          // The process learns of the store's jump with its next response.
          const set = (aheadMillis: number) =>
            Effect.suspend(() => {
              Object.assign(store ?? process.state, { aheadMillis })
              return Effect.orDie(process.run(values.has("any")))
            })
          return body(world, process, (self) => Effect.all([set(2 * hour), self, Effect.sleep(10 * second), set(0)]))
        })
      )
    })

  test("a queue's rate limit recovers", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs(threeAMinute)
      const starts = yield* startWorkers(world, [process], jobs)
      yield* whileAhead(process.run(jobs.addMany(many)))
      yield* Effect.sleep(175 * second)
      // The worker learns of the jump when its wait ends, and then waits one period.
      expect(starts).toEqual(thrice(0, 120, 180))
    }))

  test("`WeftRateLimiter` recovers", (_, process, whileAhead) =>
    Effect.gen(function* () {
      const take = yield* takeTokens(process)
      yield* whileAhead(Effect.replicateEffect(take, 3))
      expect(yield* countTokens([take], 110)).toEqual([3, 5])
    }))

  test("a hold set meanwhile ends, also for a later process", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      const starts = yield* startWorkers(world, [process], jobs)
      yield* keepAwake(process, jobs)
      yield* whileAhead(process.run(Effect.andThen(jobs.hold("20 seconds"), jobs.add(1))))
      yield* Effect.sleep(25 * second)
      expect(starts).toHaveLength(1)
      expect(starts[0]).toBeGreaterThanOrEqual(20)
      expect(yield* (yield* world.open(0)).run(jobs.controls)).toEqual({ isPaused: false })
    }))

  // Simulated clocks are not watched for jumps, so these workers notice only when their timers end. `clocks.test.ts` has
  // the watch.
  test("a parked worker shortens a hold that was set meanwhile", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      yield* whileAhead(process.run(jobs.hold("20 seconds")))
      yield* startWorkers(world, [yield* world.open(0)], jobs)
      yield* Effect.sleep(25 * second)
      expect(yield* (yield* world.open(0)).run(jobs.controls)).toEqual({ isPaused: false })
    }))

  test("a parked worker corrects a delay, although an `at` job sorts before it", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      const at = new Date((yield* trueMillis) + 2 * hour + minute)
      const starts = yield* startWorkers(world, [process], jobs)
      yield* whileAhead(
        process.run(
          jobs.addMany([
            { value: 1, at },
            { value: 2, delay: "2 minutes" }
          ])
        )
      )
      yield* Effect.sleep(3 * minute)
      expect(starts).toEqual([180])
    }))

  test("a hold ends in a queue without a worker", ({ seconds }, { run }, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      yield* whileAhead(run(Effect.andThen(jobs.hold("20 seconds"), jobs.add(1))))
      expect(yield* run(jobs.process(() => seconds))).toBe(30)
    }))

  test("a schedule recovers, although a job sorts before its wrong next time", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      const start = yield* trueMillis
      yield* process.run(jobs.repeat("often", "1 minute", 1, { start: new Date(start - 30 * second) }))
      const starts = yield* startWorkers(world, [process], jobs)
      yield* keepAwake(process, jobs)
      const later = new Date(start + hour)
      yield* whileAhead(Effect.void)
      yield* process.run(jobs.add(2, { at: later }))
      yield* Effect.sleep(150 * second)
      expect(starts.slice(1)).toEqual([30, 90, 150])
      expect(world.warnings.at(-1)).toContain("behind a clock that has written")
    }))

  test("a schedule recovers, although it was catching up on the wrong times", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      const start = yield* trueMillis
      const options = { start: new Date(start - 30 * second), catchUp: "5 minutes" } as const
      yield* process.run(Effect.andThen(jobs.repeat("often", "1 minute", 1, options), jobs.pause))
      const starts = yield* startWorkers(world, [process], jobs)
      yield* keepAwake(process, jobs)
      yield* whileAhead(Effect.void)
      yield* process.run(jobs.add(2, { at: new Date(start + hour) }))
      yield* Effect.delay(process.run(jobs.resume), 15 * second)
      yield* Effect.sleep(135 * second)
      expect(starts.slice(1)).toEqual([30, 90, 150])
    }))

  test("backoffs and delays end, and a fixed date is preserved", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs(everyMinute)
      const date = (yield* trueMillis) + 3 * hour
      const starts = yield* startWorkers(world, [process], jobs, Effect.fail("no"))
      yield* keepAwake(process, jobs)
      const delayed = Array.from({ length: 300 }, (_, value) => ({ value, delay: "10 minutes" as const }))
      yield* whileAhead(
        process.run(jobs.addMany([{ value: 1 }, { value: 2, id: "date", at: new Date(date) }, ...delayed]))
      )
      yield* Effect.sleep(70 * second)
      expect(starts).toEqual([0, expect.toSatisfy((at: number) => at >= 70 && at <= 73)])
      const left = (yield* process.run(jobs.list("delayed", { limit: 400 }))).map(({ readyMillis }) => readyMillis)
      expect(Math.floor(left.pop()!)).toBe(date)
      expect(left.at(-1)! - (yield* trueMillis)).toBeLessThan(10 * minute)
    }))

  test("a worker that starts afterwards corrects a delay", (world, process, whileAhead) =>
    Effect.gen(function* () {
      const jobs = makeJobs()
      yield* whileAhead(process.run(jobs.add(1, { delay: "20 seconds" })))
      const starts = yield* startWorkers(world, [yield* world.open(0)], jobs)
      yield* Effect.sleep(25 * second)
      expect(starts).toEqual([30])
    }))
})
