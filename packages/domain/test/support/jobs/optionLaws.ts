/** Tests for giving a job that waits another time, priority or limit. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) => DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced(100) })
type Jobs = ReturnType<typeof make>

const jobOf = (jobs: Jobs, id: string) => Effect.map(jobs.get(id), Option.getOrThrow)

const expectTime = (jobs: Jobs, id: string, millis: number) =>
  Effect.map(jobOf(jobs, id), ({ readyMillis }) => assert.equal(Math.floor(readyMillis), millis))

const replace = { id: "a", onDuplicate: "replace" } as const

export const optionLaws: ReadonlyArray<Law> = [
  {
    name: "a replaced job starts at its new `at`, and keeps its time with a `delay`, also behind a run",
    run: Effect.gen(function* () {
      const jobs = make("law-replace-at")
      const moveAndEdit = Effect.gen(function* () {
        for (const at of [1_000, 9_000, 5_000])
          yield* Effect.andThen(jobs.add(1, { ...replace, at }), expectTime(jobs, "a", at))
        for (const delay of [undefined, 10])
          yield* Effect.andThen(jobs.add(2, { ...replace, delay }), expectTime(jobs, "a", 5_000))
      })
      yield* moveAndEdit
      yield* jobs.add(3, { ...replace, at: 0 })
      yield* Effect.flip(jobs.process(() => Effect.andThen(moveAndEdit, Effect.fail("no"))))
      yield* Effect.andThen(jobs.add(4, replace), expectTime(jobs, "a", 5_000))
      yield* TestClock.setTime(5_000)
      assert.equal(yield* jobs.process(Effect.succeed), 4)
    })
  },
  {
    name: "a replaced job obeys its new limits of its group",
    run: Effect.gen(function* () {
      const jobs = make("law-replace-group")
      const pair = { key: "g", concurrency: 2 }
      yield* jobs.addMany([
        { value: 0, id: "first", group: pair },
        { value: 0, id: "a", group: "g" }
      ])
      for (const [group, a] of [
        [pair, "waiting"],
        ["g", "blocked"],
        [pair, "waiting"],
        [{ ...pair, rateLimit: { max: 1, per: 1_000 } }, "delayed"],
        [pair, "waiting"]
      ] as const)
        yield* Effect.andThen(jobs.add(1, { ...replace, group }), expectStates(jobs, { first: "waiting", a }))
    })
  },
  {
    name: "`change` gives a job another time or priority, and keeps all else",
    run: Effect.gen(function* () {
      const jobs = make("law-change")
      const id = yield* jobs.add(1, { name: "post", group: "g", maxAttempts: 3, timeout: 500, startWithin: 200 })
      yield* failNext(jobs)
      const before = yield* jobOf(jobs, id)
      assert.equal(yield* jobs.change(id, { at: 5_000 }), true)
      yield* jobs.change(id, { priority: 2 })
      const after = yield* jobOf(jobs, id)
      assert.deepEqual(
        { ...after, readyMillis: Math.floor(after.readyMillis) },
        { ...before, readyMillis: 5_000, priority: 2 }
      )
      // The deadline has moved with the job.
      yield* TestClock.setTime(5_200)
      assert.equal(yield* jobs.process(() => jobs.change(id, { delay: 1 })), false)
      for (const other of [id, "unknown"]) assert.equal(yield* jobs.change(other, { delay: 1 }), false)
      const ids = yield* Effect.forEach([1, 2, 3], (n) => jobs.add(n))
      yield* Effect.all([jobs.change(ids[2]!, { priority: -1 }), jobs.change(ids[0]!, { delay: 0 })])
      assert.deepEqual(yield* drain(jobs), [ids[2], ids[0], ids[1]])
      yield* jobs.repeat("daily", "1 day", 0)
      yield* expectRefusal(jobs.change("daily", { priority: 1 }), "InvalidInput", /`repeat` changes/)
      yield* expectRefusal(jobs.change(id, { at: 1, delay: 1 }), "InvalidInput", /not both/)
    })
  },
  {
    name: "a job that `change` delays does not hold up its group, even a paused one",
    run: Effect.gen(function* () {
      const jobs = make("law-change-group")
      yield* jobs.addMany(["a", "b", "c"].map((id) => ({ value: 0, id, group: "g" })))
      yield* jobs.change("a", { delay: 100 })
      yield* expectStates(jobs, { a: "delayed", b: "waiting", c: "blocked" })
      yield* Effect.all([jobs.group("g").pause, jobs.change("b", { delay: 200 }), jobs.group("g").resume])
      yield* expectStates(jobs, { a: "delayed", b: "delayed", c: "waiting" })
      yield* TestClock.adjust(200)
      assert.deepEqual(yield* drain(jobs), ["c", "a", "b"])
    })
  },
  {
    name: "an option that would have no effect is refused",
    run: Effect.gen(function* () {
      const jobs = make("law-idle-options")
      const shared = { priority: 1, keepResult: 1, overlap: "skip" } as const
      yield* expectRefusal(jobs.add(0, { uniqueFor: 1 }), "InvalidInput", /needs an `id`/)
      yield* expectRefusal(jobs.add(0, { onChildFailure: "continue" }), "InvalidInput", /needs `children`/)
      yield* expectRefusal(jobs.add(0, shared), "InvalidInput", /no option `overlap`/)
      yield* expectRefusal(jobs.addMany([{ ...shared, value: 0 }]), "InvalidInput", /no option `overlap`/)
      yield* expectRefusal(jobs.repeat("r", 1_000, 0, shared), "InvalidInput", /no option `keepResult`/)
      const [group, rateLimit] = [
        { key: "g", limit: 3 },
        { max: 1, per: 1, burst: 2 }
      ]
      yield* expectRefusal(jobs.add(0, { group }), "InvalidInput", /no option `group.limit`/)
      yield* expectRefusal(
        jobs.repeat("r", 1_000, 0, { group: { key: "g", rateLimit } }),
        "InvalidInput",
        /`group.rateLimit.burst`/
      )
      yield* expectRefusal(jobs.change("a", shared), "InvalidInput", /no option `keepResult`/)
    })
  }
]
