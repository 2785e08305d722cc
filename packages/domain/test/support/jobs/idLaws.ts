/** Tests for adding jobs whose id is taken, and for adding many at once. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) =>
  DJobs.make(name, { value: ofKind(Schema.Int), result: Schema.Int, retry: Schedule.spaced(100) })
type Jobs = ReturnType<typeof make>

const expectOutcome = (jobs: Jobs, value: number, options: DJobs.AddOptions, outcome: DJobs.Added["outcome"]) =>
  Effect.map(jobs.submit(value, options), (added) => assert.deepEqual(added, { id: options.id, outcome }))

/** Completes jobs until none waits, and checks their values. */
const expectRuns = (jobs: Jobs, expected: ReadonlyArray<number>) =>
  Effect.suspend(() => {
    const ran: Array<number> = []
    return Effect.map(
      drain(jobs, (value) => ran.push(value)),
      () => assert.deepEqual(ran, expected)
    )
  })

const replace = { onDuplicate: "replace" } as const
const debounce = { onDuplicate: "debounce", delay: 100 } as const

export const idLaws: ReadonlyArray<Law> = [
  {
    name: "a second job with an id is dropped or replaces the first in its place, and the caller learns which",
    run: Effect.gen(function* () {
      const jobs = make("law-duplicates")
      yield* expectOutcome(jobs, 1, { id: "a" }, "added")
      yield* expectOutcome(jobs, 2, { id: "b", ...replace }, "added")
      yield* expectOutcome(jobs, 3, { id: "c", uniqueFor: 100 }, "added")
      yield* expectOutcome(jobs, 4, { id: "b" }, "kept")
      yield* expectOutcome(jobs, 5, { id: "a", ...replace, delay: 100 }, "replaced")
      yield* expectOutcome(jobs, 6, { id: "c", ...replace }, "kept")
      yield* expectRuns(jobs, [5, 2, 3])
      yield* expectOutcome(jobs, 7, { id: "a" }, "added")
      yield* expectOutcome(jobs, 8, { id: "b" }, "added")
      yield* expectOutcome(jobs, 9, { id: "b", ...replace, priority: -1 }, "replaced")
      yield* expectRuns(jobs, [9, 7])
    })
  },
  {
    name: "a debounced job starts with the last value, after the last delay",
    run: Effect.gen(function* () {
      const jobs = make("law-debounce")
      for (const value of [1, 2, 3]) {
        yield* expectOutcome(jobs, value, { id: "a", ...debounce }, value === 1 ? "added" : "debounced")
        yield* TestClock.adjust(99)
        yield* jobs.add(0)
        assert.equal(yield* jobs.process(Effect.succeed), 0)
      }
      yield* TestClock.adjust(1)
      assert.equal(yield* jobs.process(Effect.succeed), 3)
      yield* expectRefusal(jobs.add(0, { id: "a", onDuplicate: "debounce" }), "InvalidInput", /`delay` or `at`/)
      yield* expectRefusal(jobs.add(0, replace), "InvalidInput", /needs an id/)
    })
  },
  {
    name: "the newest value of an id runs last, also if it is added in the backoff before a retry",
    run: Effect.gen(function* () {
      const jobs = make("law-newest")
      const failWhileAdding = (...values: ReadonlyArray<number>) => {
        const add = Effect.forEach(values, (value) => expectOutcome(jobs, value, { id: "a" }, "next"))
        return Effect.flip(jobs.process(() => Effect.andThen(add, Effect.fail("no"))))
      }
      yield* jobs.add(1, { id: "a" })
      yield* failWhileAdding(2, 3)
      yield* expectOutcome(jobs, 4, { id: "a" }, "next")
      yield* jobs.retry("a")
      yield* expectRuns(jobs, [1, 4])
      yield* jobs.add(5, { id: "a" })
      yield* failWhileAdding(6)
      yield* expectOutcome(jobs, 7, { id: "a", ...replace }, "replaced")
      yield* expectStates(jobs, { a: "delayed" })
      yield* TestClock.adjust(100)
      assert.equal(yield* jobs.process((value, { attempts }) => Effect.succeed(10 * value + attempts)), 71)
      yield* expectRuns(jobs, [])
    })
  },
  {
    name: "a replaced job keeps its position in its group, and one that is debounced or changes its group gives it up",
    run: Effect.gen(function* () {
      const jobs = make("law-duplicate-groups")
      const addFour = jobs.addMany([1, 2, 3, 4].map((value) => ({ value, id: `j${value}`, group: "g" })))
      yield* addFour
      for (const n of [2, 1]) yield* jobs.add(10 * n, { id: `j${n}`, group: "g", ...replace })
      yield* expectStates(jobs, { j1: "waiting", j2: "blocked" })
      yield* expectRuns(jobs, [10, 20, 3, 4])
      yield* addFour
      yield* jobs.add(10, { id: "j1", group: "g", ...debounce })
      yield* jobs.add(30, { id: "j3", group: "other", ...replace })
      yield* expectStates(jobs, { j1: "delayed", j2: "waiting", j3: "waiting", j4: "blocked" })
      yield* TestClock.adjust(100)
      yield* expectRuns(jobs, [30, 2, 4, 10])
    })
  },
  {
    name: "a replaced or debounced job keeps its parents and children, and a job with children replaces none",
    run: Effect.gen(function* () {
      const jobs = make("law-duplicate-flows")
      yield* jobs.addMany([
        { value: 1, id: "child" },
        { value: 2, id: "other" },
        { value: 3, id: "parent", children: [jobs.ref("child")] }
      ])
      const children = [jobs.ref("other")]
      yield* expectRefusal(jobs.add(0, { id: "child", children, ...replace }), "InvalidInput", /cannot replace/)
      yield* jobs.add(10, { id: "child", ...debounce })
      yield* jobs.add(30, { id: "parent", group: "g", ...replace })
      yield* expectRuns(jobs, [2])
      yield* TestClock.adjust(100)
      yield* jobs.process(Effect.succeed)
      assert.deepEqual((yield* jobs.childrenOf(jobs.ref("parent")))[0]?.result, Option.some(10))
      yield* expectRuns(jobs, [30])
    })
  },
  {
    name: "`addMany` adds its jobs in their order, all or none, also inside a transaction",
    run: Effect.gen(function* () {
      const jobs = make("law-add-all")
      const refused = jobs.addMany([{ value: 1 }, { value: 2, priority: Number.NaN }])
      yield* Tx.transact(expectRefusal(refused, "InvalidInput", /priority/))
      const added = yield* jobs.addMany([{ value: 3, id: "a" }, { value: 4 }, { value: 5, id: "a", ...replace }])
      assert.equal(added.map(({ outcome }) => outcome).join(), "added,added,replaced")
      assert.deepEqual(yield* jobs.addMany([]), [])
      yield* expectRuns(jobs, [5, 4])
    })
  },
  {
    name: "a job is dead after its own `maxAttempts`, also after a retry",
    run: Effect.gen(function* () {
      const jobs = make("law-max-attempts")
      yield* jobs.add(1, { id: "a", maxAttempts: 2 })
      for (const state of ["delayed", "dead", "delayed", "dead"] as const) {
        yield* failNext(jobs)
        yield* expectStates(jobs, { a: state })
        yield* state === "dead" ? jobs.retry("a") : TestClock.adjust(100)
      }
      yield* expectRefusal(jobs.add(0, { maxAttempts: 0 }), "InvalidInput", /maxAttempts/)
    })
  }
]
