/**
 * Tests edge cases in which two features of jobs interact, or work exceeds the size of one commit. The store is 1 ms
 * away and has small limits, and the time is simulated.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText } from "../../support/collections/archiveLaws.ts"
import { expectStates, failNext } from "../../support/jobs/support.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses } from "./model/processes.ts"

const make = (name: string, options?: Partial<DJobs.MakeOptions<typeof Schema.String, string, never>>) =>
  DJobs.make(name, { value: Schema.String, retry: Schedule.recurs(0), ...options, store: undefined })

const limits = { valueBytes: 9_000, requestBytes: 45_000 }
/** Small enough to be stored inline in its job's cell, so each change of the job writes it again. */
const large = "x".repeat(4_000)
const idsOf = (length: number) => Array.from({ length }, (_, i) => `j${i}`)

const inNewStore = <A, E>(self: Effect.Effect<A, E, Store | Scope.Scope>) =>
  Effect.scoped(Effect.flatMap(makeProcesses({ limits }).open, ({ run }) => run(Effect.scoped(self))))

const test = <E>(name: string, body: (log: Array<string>) => Effect.Effect<void, E, Store | Scope.Scope>) =>
  it(name, { timeout: 120_000 }, () => {
    const log: Array<string> = []
    const logger = Logger.make(({ message }) => log.push(String(message)))
    const timed = Effect.timeout(body(log), "1 minute")
    return new Sim({ seed: 1 }).run(Effect.provide(inNewStore(timed), Logger.layer([logger])))
  })

test("a transaction cannot wait for a job that it adds again, retries or replaces", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* jobs.addMany(["dead", "waiting"].map((id) => ({ id, value: "" })))
    yield* failNext(jobs)
    const changes = [
      jobs.add("", { id: "dead" }),
      Effect.as(jobs.retry("dead"), "dead"),
      jobs.add("new", { id: "waiting", onDuplicate: "replace" })
    ]
    for (const change of changes) {
      const inBranch = (id: string) => Tx.transact(jobs.awaitResult(id))
      for (const wait of [jobs.awaitResult, inBranch]) {
        const error = yield* Effect.flip(Tx.transact(Effect.flatMap(change, wait)))
        expect(error.message).toMatch(/before this transaction has committed/)
      }
    }
  }))

test("a postponed run is not logged as a failure, unless the `postpone` was rolled back", (log) =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* jobs.add("")
    yield* Effect.flip(jobs.process((_, run) => Effect.andThen(run.postpone(0), Effect.fail("429"))))
    expect(log).toEqual([])
    yield* Effect.flip(jobs.process((_, run) => Tx.transact(Effect.andThen(run.postpone(0), Effect.fail("undone")))))
    // One line for the failed attempt, and one for the dead job.
    expect(log).toEqual([expect.stringContaining("undone"), expect.stringContaining("undone")])
  }))

test("`awaitResult` of an id that was added twice works if either add has `keepResult`", () =>
  Effect.gen(function* () {
    const jobs = make("jobs", { result: Schema.String, keepCompleted: 0 })
    const keepResult = "1 hour"
    const pairs: ReadonlyArray<readonly [DJobs.AddOptions, DJobs.AddOptions]> = [
      [{}, { keepResult }],
      [{ uniqueFor: 100 }, { keepResult }],
      [{ keepResult }, { onDuplicate: "replace" }],
      [{ keepResult }, { onDuplicate: "debounce", delay: 1 }]
    ]
    for (const [i, pair] of pairs.entries()) {
      for (const options of pair) yield* jobs.add("done", { ...options, id: `j${i}` })
      yield* jobs.process(Effect.succeed)
      expect(yield* jobs.awaitResult(`j${i}`)).toBe("done")
    }
    yield* jobs.add("first", { id: "twice", keepResult })
    yield* jobs.process(() => jobs.add("second", { id: "twice" }))
    yield* jobs.process(Effect.succeed)
    expect(yield* jobs.awaitResult("twice")).toBe("second")
  }))

test("`process` finds a due child behind more due parents than one commit takes", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* jobs.add("child", { id: "child", delay: "10 seconds" })
    const parent = { value: large, delay: "5 seconds", children: [jobs.ref("child")] } as const
    for (let i = 0; i < 5; i++) yield* jobs.addMany([parent])
    expect(yield* jobs.process(Effect.succeed)).toBe("child")
  }))

test("an occurrence of a schedule that `process` has skipped adds no job later", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    const start = (yield* Clock.currentTimeMillis) + 1_000
    yield* jobs.repeat("often", 1_000, "", { start })
    const run = jobs.process((_, { id }) => Effect.as(Effect.sleep(1_500), id))
    const ids = yield* Effect.all([run, run], { concurrency: 2 })
    expect(ids.toSorted()).toEqual([start, start + 2_000].map((time) => `often@${new Date(time).toISOString()}`))
  }))

/** Adds dead children whose large parents are too many for one commit. */
const addDeadChildren = Effect.fnUntraced(function* (children: ReturnType<typeof make>, parentsOfEach = 1, count = 12) {
  const parents = make("parents")
  for (const id of idsOf(count)) {
    yield* children.add("", { id })
    for (let i = 0; i < parentsOfEach; i++) yield* parents.add(large, { children: [children.ref(id)] })
    yield* failNext(make(children.name))
  }
  return parents
})

for (const options of [{ keepDead: 1 }, { maxDead: 0 }]) {
  test(`a worker with ${Object.keys(options)[0]} removes dead children whose parents exceed one commit`, () =>
    Effect.gen(function* () {
      const jobs = make("jobs", options)
      const parents = yield* addDeadChildren(make("jobs"))
      yield* Effect.timeoutOption(jobs.worker(Effect.succeed), "5 seconds")
      expect([(yield* jobs.counts).dead, (yield* parents.counts).dead]).toEqual([0, 12])
    }))

  test(`a worker with ${Object.keys(options)[0]} continues if a single job cannot be removed`, (log) =>
    Effect.gen(function* () {
      const jobs = make("jobs", options)
      yield* addDeadChildren(make("jobs"), 12, 1)
      yield* jobs.add("", { id: "later", delay: "2 seconds" })
      yield* Effect.timeoutOption(jobs.worker(Effect.succeed), "5 seconds")
      yield* expectStates(jobs, { j0: "dead", later: undefined })
      expect(log.filter((line) => line.includes("cannot remove"))).toHaveLength(1)
    }))
}

test("`removeAll` removes dead children whose parents exceed one commit", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* addDeadChildren(jobs)
    expect(yield* jobs.removeAll("dead")).toBe(12)
  }))

test("after an import, the due parent of a child that was being cancelled does not start", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* jobs.add("", { id: "child" })
    yield* jobs.add("", { id: "parent", delay: "1 second", children: [jobs.ref("child")] })
    let text = ""
    const exported = Effect.map(exportText([jobs]), (all) => (text = all))
    // The cancel would interrupt an export that takes many round trips.
    yield* Effect.exit(jobs.process(() => Effect.uninterruptible(Effect.andThen(jobs.cancel("child"), exported))))
    yield* Effect.sleep("2 seconds")
    yield* inNewStore(
      Effect.gen(function* () {
        yield* importText([jobs], text)
        yield* Effect.timeoutOption(jobs.worker(Effect.succeed), "5 seconds")
        const { cancelled, dead, delayed } = yield* jobs.counts
        expect({ cancelled, dead, delayed }).toEqual({ cancelled: 1, dead: 1, delayed: 0 })
      })
    )
  }))

test("jobs of many groups that are due together become ready in a few round trips", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    yield* jobs.addMany(idsOf(100).map((group) => ({ value: "", group, delay: 100 })))
    yield* Effect.sleep(200)
    const before = yield* Clock.currentTimeMillis
    yield* jobs.process(Effect.succeed)
    expect(((yield* Clock.currentTimeMillis) - before) / 2).toBeLessThan(50)
  }))

test("a worker continues after taking more large, undecodable jobs than one commit can set aside", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    for (const value of [...idsOf(12).map(() => large), "short"]) yield* jobs.add(value)
    const strict = DJobs.make("jobs", { value: Schema.String.check(Schema.isMaxLength(5)) })
    yield* Effect.timeoutOption(strict.worker(Effect.succeed, { concurrency: 20 }), 500)
    expect(yield* jobs.counts).toMatchObject({ active: 0, waiting: 0, delayed: 12 })
  }))

test("a worker that is stopped while it takes many large jobs requeues them all", () =>
  Effect.gen(function* () {
    for (let millis = 4; millis < 30; millis += 4) {
      // Jobs that were often interrupted back off, so each worker gets new ones.
      const jobs = make(`jobs ${millis}`)
      yield* Effect.forEach(idsOf(12), (id) => jobs.add(large, { id }))
      const worker = jobs.worker(() => Effect.never, { concurrency: 20, grace: 0 })
      yield* Effect.andThen(Effect.timeoutOption(worker, millis), Effect.sleep(300))
      expect(yield* jobs.counts).toMatchObject({ active: 0, waiting: 12 })
    }
  }))

test("an export keeps the states of finished children that have neither a result nor an error", () =>
  Effect.gen(function* () {
    const jobs = make("jobs")
    const children = (yield* jobs.addMany(idsOf(2).map((id) => ({ id, value: "" })))).map(({ id }) => jobs.ref(id))
    yield* jobs.add("", { id: "parent", children, onChildFailure: "continue" })
    yield* Effect.andThen(jobs.process(Effect.succeed), jobs.cancel("j1"))
    const text = yield* exportText([jobs])
    const found = yield* inNewStore(Effect.andThen(importText([jobs], text), jobs.childrenOf(jobs.ref("parent"))))
    expect(found.map(({ state }) => state)).toEqual(["completed", "cancelled"])
  }))
