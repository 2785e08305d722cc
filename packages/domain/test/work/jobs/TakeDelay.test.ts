/**
 * Tests load balancing by `TakeDelay.ts`: a busy worker delays its take, so that an idle one gets the job. In simulated
 * time. `running.simulation.test.ts` checks the same with random programs.
 */
import { Clock, Effect, Latch, Layer, Queue } from "effect"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { DJobs, Store } from "../../../src/index.ts"
import { addRow, mails, second, test, value, warmUp, type World } from "./workerWorld.ts"

/** Starts workers, of which the first is the nearest to the store. A job's value is its duration in milliseconds. */
const startWorkers = Effect.fnUntraced(function* ({ openAt }: World, count: number, jobs = mails) {
  const starts: Array<{ readonly worker: number; readonly millis: number }> = []
  for (let worker = 0; worker < count; worker++) {
    const handler = (job: string) =>
      Effect.flatMap(Clock.currentTimeMillis, (millis) => {
        if (job !== "first") starts.push({ worker, millis })
        return Effect.sleep(Number(job) || 0)
      })
    const { run } = yield* openAt(worker === 0 ? 0.15 : 0.6)
    yield* Effect.andThen(Effect.forkScoped(run(jobs.worker(handler, { concurrency: 10, grace: 0 }))), Effect.sleep(50))
  }
  return starts
})

const many = (count: number, millis: number, options?: DJobs.AddOptions) =>
  Array.from({ length: count }, () => ({ value: `${millis}`, ...options }))

describe("the nearest of four workers gets only its share of long jobs", () => {
  for (const gap of [100, second, 3 * second])
    test(`that arrive every ${gap} ms`, function* (world) {
      const starts = yield* startWorkers(world, 4)
      yield* Effect.replicateEffect(Effect.andThen(world.run(mails.add(`${13 * gap}`)), Effect.sleep(gap)), 12)
      const shares = [0, 1, 2, 3].map((i) => starts.filter(({ worker }) => worker === i).length)
      expect(Math.max(...shares), `${shares}`).toBeLessThanOrEqual(4)
    })
})

describe("of two active workers with free slots, the idle one gets the next job", () => {
  test("if the busy one has received several jobs in one take", function* (world) {
    const starts = yield* startWorkers(world, 2)
    yield* world.run(Effect.all([warmUp, mails.addMany(many(3, 9_000)), Effect.sleep(second), mails.add("0")]))
    yield* Effect.sleep(100)
    expect(starts.map(({ worker }) => worker)).toEqual([0, 0, 0, 1])
  })

  test("even if it has had more jobs before", function* (world) {
    const starts = yield* startWorkers(world, 2)
    const add = (jobs: ReturnType<typeof many>) => Effect.andThen(mails.addMany(jobs), Effect.sleep(second))
    yield* world.run(Effect.all([warmUp, add(many(5, 1_500)), add(many(2, 9_000)), add(many(1, 0))]))
    expect(starts.map(({ worker }) => worker)).toEqual([0, 0, 0, 0, 0, 1, 1, 0])
  })

  test("even if the busy one relays that job from the inbox", function* ({ note, run, start, starts }) {
    yield* start(mails.worker((job) => (job === "short" ? Effect.sleep(2 * second) : note(job))))
    yield* run(Effect.all([warmUp, mails.add("short")]))
    // The newer worker is the scheduler.
    yield* start(mails.worker(() => Effect.never, { concurrency: 10, grace: 0 }))
    yield* run(
      Effect.all([mails.addMany(many(3, 0)), Effect.sleep(2 * second), addRow("row"), Effect.sleep(3 * second)])
    )
    expect([...starts.keys()]).toEqual(["first", "row"])
  })
})

describe("a worker that runs several long jobs", () => {
  /** Returns the milliseconds between the starts of the jobs that `add` adds. */
  const gapsOf = Effect.fnUntraced(function* <E>(world: World, add: Effect.Effect<unknown, E, Store>, jobs = mails) {
    const starts = yield* startWorkers(world, 1, jobs)
    yield* world.run(Effect.all([jobs.addMany(many(8, 9_000)), Effect.sleep(second), add, Effect.sleep(second)]))
    return starts.slice(9).map(({ millis }, i) => millis - starts[8 + i]!.millis)
  })

  for (const [name, options, group] of [
    ["in the waiting list", {}, undefined],
    ["in a group", {}, "a"],
    ["behind `maxActive`", { maxActive: 9 }, undefined]
  ] as const)
    test(`delays no job of a backlog ${name}`, function* (world) {
      const jobs = DJobs.make("mails", { value, ...options })
      const gaps = yield* gapsOf(world, jobs.addMany(many(12, 5, { group })), jobs)
      expect([gaps.length, gaps.filter((millis) => millis > 10)]).toEqual([11, []])
    })

  test("delays an occasional job by less than 50 ms, and frequent jobs not at all", function* ({ note, ...world }) {
    const { run } = yield* world.openAt(0.15)
    const handler = (name: string) => (name === "0" ? Effect.never : note(name))
    yield* Effect.forkScoped(run(mails.worker(handler, { concurrency: 200, grace: 0 })))
    yield* run(Effect.all([warmUp, mails.addMany(many(100, 0)), Effect.sleep(second)]))
    const [rare, frequent] = yield* Effect.forEach(["a", "b"], (it) => world.millisUntil(it, run(mails.add(it)), 100))
    expect([rare! > 40, rare! < 50, frequent! < 2]).toEqual([true, true, true])
  })

  it("takes a job although a `TestClock` stands still", () =>
    Effect.gen(function* () {
      const [started, isOver] = [yield* Queue.unbounded<string>(), Latch.makeUnsafe()]
      const handler = (name: string) => Effect.andThen(Queue.offer(started, name), isOver.await)
      yield* Effect.forkScoped(mails.worker(handler, { concurrency: 3 }))
      for (const name of "abc") {
        yield* Effect.andThen(Effect.replicateEffect(Effect.yieldNow, 20), mails.add(name))
        expect(yield* Queue.take(started)).toBe(name)
      }
      yield* isOver.open
    }).pipe(Effect.scoped, Effect.provide(Layer.provideMerge(Store.layerMemory, TestClock.layer())), Effect.runPromise))
})
