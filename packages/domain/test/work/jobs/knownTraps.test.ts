/**
 * Tests situations in which other job queue libraries lose or repeat work. The store is in memory, and the clock is
 * simulated.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Fiber, Logger, Option, Schedule, Schema } from "effect"
import { TestClock } from "effect/testing"
import { DJobs, Store } from "../../../src/index.ts"
import { WakeUps } from "../../../src/tenants/WakeUps.ts"
import { drain, expectStates, failNext } from "../../support/jobs/support.ts"

const make = (options?: Partial<DJobs.MakeOptions<typeof Schema.Int, number, never>>) =>
  DJobs.make("jobs", { value: Schema.Int, result: Schema.Int, retry: Schedule.recurs(0), ...options, store: undefined })

const test = (name: string, body: () => Effect.Effect<void, unknown, Store>) =>
  it.effect(name, () => Effect.provide(body(), [Store.layerMemory, Logger.layer([])]))

const same = (n: number) => n

test("`removeAll` of completed children leaves their results with the parent that waits", () =>
  Effect.gen(function* () {
    const jobs = make()
    yield* jobs.addMany([
      { id: "done", value: 1 },
      { id: "later", value: 2, delay: "1 hour" },
      { id: "parent", value: 0, children: [jobs.ref("done"), jobs.ref("later")] }
    ])
    yield* drain(jobs, same)
    expect(yield* jobs.removeAll("completed")).toBe(1)
    const children = yield* jobs.childrenOf(jobs.ref("parent"))
    expect(children.map(({ result }) => Option.getOrNull(result))).toEqual([1, null])
  }))

test("a dead child that is retried keeps its id and its flow, and is not removed for its age", () =>
  Effect.gen(function* () {
    const jobs = make({ keepDead: "1 minute" })
    yield* jobs.add(0, { id: "parent", children: [jobs.ref(yield* jobs.add(1, { id: "child" }))] })
    yield* Effect.all([
      failNext(jobs),
      TestClock.adjust("59 seconds"),
      jobs.retry("child"),
      TestClock.adjust("2 minutes")
    ])
    expect(yield* drain(jobs, same)).toEqual(["child", "parent"])
  }))

test("`uniqueFor` ends with a removal, survives a cancel or a death, and is ignored for a duplicate add", () =>
  Effect.gen(function* () {
    const jobs = make()
    const add = (id: string) => Effect.map(jobs.submit(0, { id, uniqueFor: "1 day" }), ({ outcome }) => outcome)
    const ids = ["dead", "completed", "cancelled", "removed", "kept"]
    yield* Effect.forEach(ids, (id) => (id === "kept" ? Effect.andThen(jobs.add(0, { id }), add(id)) : add(id)))
    yield* Effect.all([failNext(jobs), jobs.process(Effect.succeed), jobs.removeAll("completed")])
    yield* Effect.all([jobs.cancel("cancelled"), jobs.remove("removed"), drain(jobs, same)])
    expect(yield* Effect.forEach(ids, add)).toEqual(["kept", "added", "kept", "added", "added"])
  }))

test("after a cancel, only the value that is added under the same id runs", () =>
  Effect.gen(function* () {
    const jobs = make()
    yield* Effect.all([jobs.add(1, { id: "a" }), jobs.cancel("a"), jobs.add(2, { id: "a" })])
    expect([yield* drain(jobs, same), yield* jobs.awaitResult("a")]).toEqual([["a"], 2])
  }))

test("a value that is debounced during the run of its id runs after its delay", () =>
  Effect.gen(function* () {
    const jobs = make()
    const save = (n: number) => jobs.add(n, { id: "a", onDuplicate: "debounce", delay: 100 })
    yield* Effect.all([save(1), TestClock.adjust(100), jobs.process((n) => Effect.as(save(2), n))])
    yield* Effect.andThen(expectStates(jobs, { a: "delayed" }), TestClock.adjust(100))
    expect(yield* jobs.process(Effect.succeed)).toBe(2)
  }))

for (const [outcome, backoff, end] of [
  ["fails", 1_000, Effect.fail("no such host")],
  ["fails without a backoff", 0, Effect.fail("no such host")],
  ["is interrupted", 1_000, Effect.never]
] as const)
  test(`a value that is replaced during a run that ${outcome} gets no further attempt`, () =>
    Effect.gen(function* () {
      const jobs = make({ retry: Schedule.spaced(backoff) })
      const save = (n: number) => jobs.add(n, { id: "a", group: "g", onDuplicate: "replace" })
      yield* save(1)
      const run = yield* Effect.forkChild(jobs.process(() => Effect.andThen(save(2), end)))
      yield* Effect.andThen(TestClock.adjust(100), Fiber.interrupt(run))
      expect(yield* jobs.counts).toMatchObject({ waiting: 1, delayed: 0, blocked: 0 })
      expect(yield* jobs.process(Effect.succeed)).toBe(2)
    }))

test("a tenant's wake-up that fails is retried, although later ones were set during its run", () =>
  Effect.gen(function* () {
    const wakeUps = new WakeUps("Tenants", Store)
    const setLater = Effect.forEach([2e9, 1e9], (at) => wakeUps.wakeBy("acme", at))
    yield* wakeUps.wakeBy("acme")
    yield* Effect.flip(wakeUps.jobs.process(() => Effect.andThen(setLater, Effect.fail("down"))))
    expect(yield* wakeUps.jobs.counts).toMatchObject({ delayed: 1, blocked: 1 })
  }))

test("a due retry and an unblocked parent start behind the jobs that were ready before them", () =>
  Effect.gen(function* () {
    const jobs = make({ retry: Schedule.spaced(10) })
    yield* Effect.andThen(jobs.add(0, { id: "retry" }), failNext(jobs))
    yield* jobs.add(0, { id: "parent", children: [jobs.ref(yield* jobs.add(0))] })
    yield* Effect.all([jobs.add(0, { id: "early" }), TestClock.adjust(5), jobs.process(Effect.succeed)])
    yield* Effect.andThen(TestClock.adjust(15), jobs.add(0, { id: "late" }))
    expect(yield* drain(jobs, same)).toEqual(["early", "parent", "retry", "late"])
  }))

test("redefining a schedule and a rate limit applies the new intervals, keeps a pause, and counts past starts", () =>
  Effect.gen(function* () {
    const jobs = make()
    const start = (times: number) =>
      Effect.andThen(jobs.repeat("tick", times, 0), jobs.setLimits({ rateLimit: { max: 1, per: times / 100 } }))
    yield* Effect.all([start(1_000_000), jobs.add(1), jobs.add(2), jobs.process(Effect.succeed), jobs.pause])
    yield* start(100_000)
    expect([(yield* jobs.schedules())[0]!.nextMillis, (yield* jobs.controls).isPaused]).toEqual([100_000, true])
    const second = yield* Effect.forkChild(Effect.andThen(jobs.resume, jobs.process(Effect.succeed)))
    yield* TestClock.adjust(999)
    expect([second.pollUnsafe(), (yield* jobs.counts).waiting]).toEqual([undefined, 1])
    yield* TestClock.adjust(1)
    expect(yield* Fiber.join(second)).toBe(2)
  }))
