/** Tests for the times by which a job starts: `startWithin`, and `maxWait` of a debounce. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext, waitForState } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) => DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced(100) })
type Jobs = ReturnType<typeof make>

const jobOf = (jobs: Jobs, id: string) => Effect.map(jobs.get(id), Option.getOrThrow)

export const deadlineLaws: ReadonlyArray<Law> = [
  ...(["process", "worker"] as const).map((how) => ({
    name: `\`${how}\` starts no job after its \`startWithin\`, its group goes on, and \`retry\` lifts the deadline`,
    run: Effect.gen(function* () {
      const jobs = make(`law-deadline-${how}`)
      yield* jobs.addMany([
        { id: "late", value: 1, startWithin: 50, group: "g" },
        { id: "behind", value: 2, startWithin: 51, group: "g" },
        { id: "delayed", value: 3, startWithin: 50, delay: 1, priority: 1, group: "g" }
      ])
      yield* TestClock.setTime(51)
      const ran: Array<number> = []
      const handler = (value: number) => Effect.sync(() => void ran.push(value))
      yield* Effect.forkScoped(how === "worker" ? jobs.worker(handler) : Effect.forever(jobs.process(handler)))
      yield* waitForState(jobs, "delayed", undefined)
      const { attempts, failure, state } = yield* jobOf(jobs, "late")
      assert.deepEqual([ran, state, attempts], [[2, 3], "dead", 0])
      assert.match(failure!, /did not start by 1970-01-01T00:00:00\.050Z/)
      yield* jobs.retry("late")
      yield* waitForState(jobs, "late", undefined)
    }).pipe(Effect.scoped)
  })),
  {
    name: "a job is dead immediately if its next attempt would miss its `startWithin`, also after an export",
    run: Effect.gen(function* () {
      const jobs = make("law-deadline-retry")
      yield* jobs.addMany([99, 100].map((value) => ({ value, id: `j${value}`, startWithin: value })))
      const text = yield* exportText([jobs])
      const failBoth = Effect.andThen(failNext(jobs), failNext(jobs))
      const check = expectStates(jobs, { j99: "dead", j100: "delayed" })
      yield* inNewStore(Effect.all([importText([jobs], text), failBoth, check]))
      // A job that is replaced keeps its time, and the deadline counts from there.
      yield* jobs.add(1, { id: "a", delay: 1_000, priority: -1 })
      yield* jobs.add(2, { id: "a", onDuplicate: "replace", startWithin: 10, priority: -1 })
      yield* TestClock.setTime(1_010)
      assert.equal(yield* jobs.process(Effect.succeed), 2)
    })
  },
  {
    name: "a debounced job is due after `maxWait` although values keep arriving, and the next burst waits anew",
    run: Effect.gen(function* () {
      const jobs = make("law-max-wait")
      const options = { id: "a", onDuplicate: "debounce", delay: 100, maxWait: 250, group: "g" } as const
      const debounceAt = Effect.fnUntraced(function* (millis: number) {
        yield* Effect.andThen(TestClock.setTime(millis), jobs.add(millis, options))
        return Math.floor((yield* jobOf(jobs, "a")).readyMillis)
      })
      assert.deepEqual(yield* Effect.forEach([0, 90, 180, 240, 260], debounceAt), [100, 190, 250, 250, 250])
      const [value, times] = yield* jobs.process((value) =>
        Effect.map(Effect.forEach([300, 390, 480], debounceAt), (times) => [value, times] as const)
      )
      assert.deepEqual([value, times], [260, [400, 490, 550]])
      // A job that has waited long enough keeps its position in its group.
      yield* Effect.all([TestClock.setTime(550), jobs.add(0, { priority: -1 }), jobs.process(Effect.succeed)])
      yield* Effect.andThen(jobs.add(1, { id: "b", group: "g" }), debounceAt(600))
      assert.deepEqual(yield* drain(jobs), ["a", "b"])
      yield* expectRefusal(jobs.add(0, { id: "a", maxWait: 1 }), "InvalidInput", /maxWait/)
    })
  }
]
