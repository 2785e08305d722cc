/**
 * Tests how deadlines, debounces, schedules and bulk actions interact with limits, groups and flows, in simulated time.
 */
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { Value } from "../../../src/core/values/Value.ts"
import { DJobs, Store } from "../../../src/index.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { retentionKey, storeRetention, sweepJobs } from "../../../src/work/jobs/stored/states/retention.ts"
import { drain, expectRefusal, expectStates } from "../../support/jobs/support.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses } from "./model/processes.ts"

const jobs = DJobs.make("jobs", { value: Schema.String, retry: Schedule.spaced("1 hour"), keepCompleted: "1 day" })
const many = (length: number, options: DJobs.AddOptions) =>
  jobs.addMany(Array.from({ length }, () => ({ value: "one of many", ...options })))

/** Starts a worker whose handlers fail for the values that `fails` selects. Returns the values that it has received. */
const startWorker = (fails = (_value: string, _run: DJobs.Run) => false, millis = 0) => {
  const log: Array<string> = []
  const handler = (value: string, run: DJobs.Run) => {
    log.push(value)
    return Effect.delay(fails(value, run) ? Effect.fail("no") : Effect.void, millis)
  }
  return Effect.as(Effect.forkScoped(jobs.worker(handler, { concurrency: 4, grace: 0 })), log)
}

const simulate = (name: string, body: () => Generator<Effect.Effect<any, unknown, Store | Scope.Scope>, void, never>) =>
  it(name, () =>
    new Sim({ seed: 1 }).run(
      Effect.flatMap(makeProcesses().open, ({ run }) => run(Effect.scoped(Effect.gen(body)))).pipe(
        Effect.scoped,
        Effect.provide(Logger.layer([]))
      )
    )
  )

for (const owner of ["queue", "group"]) {
  simulate(`jobs that have missed their deadline don't use up the rate limit of their ${owner}`, function* () {
    const group = owner === "group" ? "g" : undefined
    yield* (group === undefined ? jobs : jobs.group(group)).setLimits({ rateLimit: { max: 2, per: "10 seconds" } })
    yield* many(20, { group, startWithin: "1 second" })
    yield* Effect.sleep("2 seconds")
    for (const value of "abc") yield* jobs.add(value, { group, startWithin: "1 minute" })
    const log = yield* startWorker()
    yield* Effect.sleep("2 seconds")
    expect([log, (yield* jobs.counts).dead]).toEqual([["a", "b"], 20])
  })
}

simulate("a debounced job past its `maxWait` is not starved while its group is rate-limited", function* () {
  const group = { key: "g", rateLimit: { max: 1, per: "3 seconds" } } as const
  const log = yield* startWorker()
  for (let second = 0; second < 15; second++) {
    yield* jobs.add("debounced", { id: "d", group, onDuplicate: "debounce", delay: "2 seconds", maxWait: "2 seconds" })
    if (second % 2 === 0) yield* jobs.add("other", { group })
    yield* Effect.sleep("1 second")
  }
  expect(log).toContain("debounced")
})

simulate("`startWithin` counts from now if a debounced add replaces an overdue job", function* () {
  const options = { id: "d", onDuplicate: "debounce", delay: 1_000, maxWait: 2_000 } as const
  yield* jobs.add("old", options)
  yield* Effect.delay(jobs.add("new", { ...options, startWithin: 5_000 }), "1 minute")
  const log = yield* startWorker()
  yield* Effect.sleep("1 second")
  expect(log).toEqual(["new"])
})

simulate("an old job of a schedule that is retried does not hold up the schedule", function* () {
  yield* jobs.repeat("report", "10 seconds", "")
  let isFixed = false
  let first: string | undefined
  yield* startWorker((_, { id }) => id === (first ??= id) || !isFixed)
  yield* Effect.sleep("25 seconds")
  isFixed = true
  expect(yield* jobs.retry(first!)).toBe(true)
  yield* Effect.sleep("1 minute")
  expect((yield* jobs.counts).completed).toBeGreaterThanOrEqual(6)
})

simulate("`removeAll` skips the jobs of a held group that its own removals unblock", function* () {
  yield* many(10, { group: "g" })
  yield* jobs.group("g").hold("1 hour")
  expect(yield* jobs.removeAll({ state: ["waiting", "delayed"] })).toBe(1)
})

simulate("`cancelAll` skips the blocked jobs of a group that workers start meanwhile", function* () {
  yield* many(10, { group: "g" })
  yield* startWorker(undefined, 60_000)
  yield* Effect.sleep(500)
  expect(yield* jobs.cancelAll({ state: ["waiting", "active"] }, { onProgress: () => Effect.sleep(200) })).toBe(1)
})

simulate("`cancelAll` finds the delayed jobs that become due while it runs", function* () {
  yield* Effect.all([jobs.pause, many(10, { delay: "1 second" }), startWorker()])
  const onProgress = () => Effect.sleep("2 seconds")
  expect(yield* jobs.cancelAll({ state: ["waiting", "delayed"] }, { onProgress })).toBe(10)
})

/** Adds a job with two children that have two each. The ids of parents sort before those of their children. */
const addFlow = Effect.gen(function* () {
  const add = (id: string, children: ReadonlyArray<string> = []) =>
    jobs.add(id, { id, children: children.map(jobs.ref) })
  for (const id of ["aaa", "aab", "aba", "abb"]) yield* add(id)
  yield* Effect.all([add("aa", ["aaa", "aab"]), add("ab", ["aba", "abb"]), add("a", ["aa", "ab"])])
})

simulate("after `retryAll` of a cancelled flow, parents still wait for their children", function* () {
  yield* addFlow
  expect(yield* jobs.cancelAll({ flow: "a" })).toBe(7)
  expect(yield* jobs.retryAll("cancelled")).toBe(7)
  expect(yield* drain(jobs)).toEqual(["aaa", "aab", "aba", "abb", "aa", "ab", "a"])
})

simulate("`retryAll` retries dead parents with those cancelled children that match its filter", function* () {
  yield* addFlow
  yield* Effect.forEach(["aaa", "aba"], jobs.cancel)
  yield* drain(jobs)
  expect(yield* jobs.retryAll({ state: ["dead", "cancelled"], where: (id) => id !== "aba" })).toBe(3)
  yield* expectStates(jobs, { aaa: "waiting", aa: "blocked", aba: "cancelled", ab: "waiting", a: "blocked" })
})

simulate("a schedule's id is rejected as a child and as a flow", function* () {
  yield* jobs.repeat("daily", "1 day", "report")
  yield* expectRefusal(jobs.add("parent", { children: [jobs.ref("daily")] }), "InvalidInput", /to wait for/)
  yield* expectRefusal(jobs.cancelAll({ flow: "daily" }), "InvalidInput", /belongs to a schedule/)
})

const parents = DJobs.make("parents", { value: Schema.String })

simulate("a re-added parent ignores its old child, whose id its new child has in another queue", function* () {
  const others = DJobs.make("others", { value: Schema.String })
  for (const queue of [jobs, others]) {
    yield* Effect.andThen(parents.remove("parent"), queue.add("child", { id: "child" }))
    yield* parents.add("parent", { id: "parent", children: [queue.ref("child")] })
  }
  yield* drain(jobs)
  yield* expectStates(parents, { parent: "blocked" })
})

simulate("a re-added parent waits for its new child, not for the running child with that id", function* () {
  const addFlow = Effect.andThen(
    jobs.add("child", { id: "child" }),
    parents.add("parent", { id: "parent", children: [jobs.ref("child")] })
  )
  yield* addFlow
  yield* jobs.process(() => Effect.asVoid(Effect.andThen(parents.remove("parent"), addFlow)))
  yield* expectStates(parents, { parent: "blocked" })
  yield* drain(jobs)
  yield* expectStates(parents, { parent: "waiting" })
})

simulate("`sweepJobs` removes no job whose retention is infinite", function* () {
  const sweep = (keepMillis: number) =>
    Operation.make(Store, "sweep", (tx) => {
      storeRetention(tx, jobs.name, [{ state: "cancelled", keepMillis, maxCount: Infinity, sweepMillis: keepMillis }])
      // Another process has only the bytes, and JSON has no infinity.
      tx.set(retentionKey(jobs.name), new Value(tx.get(retentionKey(jobs.name))!.bytes))
      sweepJobs(tx, jobs.name, 10)
    })
  yield* Effect.all([jobs.add("job", { id: "job" }), jobs.cancel("job"), Effect.sleep("1 second")])
  yield* Effect.andThen(sweep(Infinity), expectStates(jobs, { job: "cancelled" }))
  yield* Effect.andThen(sweep(0), expectStates(jobs, { job: undefined }))
})
