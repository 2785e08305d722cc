/** Tests for groups of jobs. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string, retries = 0) =>
  DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.upTo(Schedule.spaced(100), { times: retries }) })

/** Adds jobs to the groups that the first letters of their ids name. */
const addMany = (jobs: ReturnType<typeof make>, ids: string, concurrency = 1) =>
  Effect.forEach(ids.split(" "), (id) => jobs.add(0, { id, group: { key: id[0]!, concurrency } }))

export const groupLaws: ReadonlyArray<Law> = [
  {
    name: "the jobs of a group run in their order, and groups are served round-robin",
    run: Effect.gen(function* () {
      const jobs = make("law-round-robin")
      yield* Tx.transact(addMany(jobs, "a1 a2 a3 a4"))
      yield* addMany(jobs, "b1 b2 c1")
      assert.deepEqual(yield* jobs.counts, { ...(yield* jobs.counts), waiting: 3, blocked: 4 })
      const page = yield* jobs.list("blocked", { limit: 2 })
      const rest = yield* jobs.list("blocked", { after: page[1] })
      assert.equal([...page, ...rest].map(({ id }) => id).join(" "), "a2 a3 a4 b2")
      assert.equal((yield* drain(jobs)).join(" "), "a1 b1 c1 a2 b2 a3 a4")
      assert.equal(yield* exportText([jobs]).pipe(Effect.map((text) => text.includes('"a4"'))), false)
    })
  },
  {
    name: "neither a priority nor a clock that goes back changes the order of a group",
    run: Effect.gen(function* () {
      const jobs = make("law-group-clock")
      for (const [i, millis] of [900_000, 600_000, 300_000].entries()) {
        yield* TestClock.setTime(millis)
        yield* jobs.add(0, { id: `j${i}`, group: "g", priority: -i })
      }
      assert.deepEqual(yield* drain(jobs), ["j0", "j1", "j2"])
    })
  },
  {
    name: "a job holds up its group between its attempts, and a dead or removed one does not",
    run: Effect.gen(function* () {
      const jobs = make("law-group-retry", 1)
      yield* addMany(jobs, "a1 a2 a3 a4")
      yield* failNext(jobs)
      yield* expectStates(jobs, { a1: "delayed", a2: "blocked" })
      yield* TestClock.adjust(100)
      yield* failNext(jobs)
      yield* expectStates(jobs, { a1: "dead", a2: "waiting", a3: "blocked" })
      yield* jobs.retry("a1")
      yield* jobs.remove("a3")
      yield* jobs.remove("a2")
      assert.deepEqual(yield* drain(jobs), ["a4", "a1"])
    })
  },
  {
    name: "a delayed job of a group neither starts early behind another one, nor holds up those after it",
    run: Effect.gen(function* () {
      const jobs = make("law-group-delay")
      yield* jobs.add(0, { id: "first", group: "g" })
      yield* jobs.add(0, { id: "later", group: "g", delay: 1_000 })
      yield* jobs.add(0, { id: "third", group: "g" })
      assert.deepEqual(yield* drain(jobs), ["first", "third"])
      yield* jobs.add(0, { id: "fourth", group: "g" })
      yield* TestClock.adjust(1_000)
      yield* jobs.process(() => expectStates(jobs, { fourth: "active", later: "blocked" }))
      assert.deepEqual(yield* drain(jobs), ["later"])
    })
  },
  {
    name: "a group runs as many concurrent jobs as the lowest concurrency among them allows",
    run: Effect.gen(function* () {
      const jobs = make("law-group-limit")
      yield* addMany(jobs, "a1 a2 a3", 2)
      yield* addMany(jobs, "a4", 1)
      yield* addMany(jobs, "a5 a6 a7 a8", 3)
      const startable = Effect.map(jobs.list("waiting"), (all) => all.map(({ id }) => id).join(" "))
      for (const expected of ["a1 a2", "a2 a3", "a3", "a4", "a5 a6 a7", "a6 a7 a8"]) {
        assert.equal(yield* startable, expected)
        yield* jobs.process(() => Effect.void)
      }
    })
  },
  {
    name: "workers with many handlers keep the order and the limit of each group",
    run: Effect.scoped(
      Effect.gen(function* () {
        const jobs = make("law-group-workers")
        const started = [0, 1, 2].map(() => ({ next: 0, running: 0 }))
        const faults: Array<number> = []
        const handler = (n: number) =>
          Effect.suspend(() => {
            const group = started[n % 3]!
            if (++group.running > 1 || group.next++ !== Math.floor(n / 3)) faults.push(n)
            return Effect.map(Effect.yieldNow, () => void group.running--)
          })
        for (let i = 0; i < 2; i++) yield* Effect.forkScoped(jobs.worker(handler, { concurrency: 4, grace: 0 }))
        for (let n = 0; n < 45; n++) yield* jobs.add(n, { group: `g${n % 3}` })
        yield* waitUntil(
          "all jobs have run",
          Effect.sync(() => started.every(({ next }) => next >= 15))
        )
        assert.deepEqual(faults, [])
      })
    )
  },
  {
    name: "groups continue in another store after an export",
    run: Effect.gen(function* () {
      const jobs = make("law-group-export")
      yield* addMany(jobs, "a9 a5 a7 b1")
      const text = yield* exportText([jobs])
      yield* TestClock.adjust(1)
      const moved = Effect.andThen(importText([jobs], text), Effect.andThen(addMany(jobs, "a1 b2"), drain(jobs)))
      assert.equal((yield* inNewStore(moved)).join(" "), "a9 b1 a5 b2 a7 a1")
    })
  },
  {
    name: "a group with a wrong key or concurrency is refused",
    run: Effect.gen(function* () {
      const jobs = make("law-group-input")
      yield* expectRefusal(jobs.add(0, { group: "g".repeat(201) }), "LimitExceeded", /201 characters/)
      yield* expectRefusal(jobs.add(0, { group: "\ud800" }), "InvalidInput", /key of a group/)
      yield* expectRefusal(jobs.add(0, { group: { key: "g", concurrency: 0 } }), "InvalidInput", /concurrency/)
      yield* Effect.forEach(["g", "g\0"], (group) => jobs.add(0, { id: group, group }))
      assert.equal(Option.getOrThrow(yield* jobs.get("g\0")).state, "waiting")
    })
  }
]
