/** Tests for runs that end without a plain success or failure. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { expectRefusal, expectStates, waitForState } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** Takes the next job, and interrupts its handler as a caller's time limit does. Returns the job's id. */
const interruptNext = (jobs: DJobs.DJobs<number>) =>
  Effect.flatMap(Deferred.make<string>(), (started) =>
    Effect.raceFirst(
      jobs.process((_, { id }) => Effect.andThen(Deferred.succeed(started, id), Effect.never)),
      Deferred.await(started)
    )
  )

export const runEndLaws: ReadonlyArray<Law> = [
  {
    name: "a job that is interrupted again and again lets others run first, also less urgent ones, and uses no attempt",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-interrupted", { value: ofKind(Schema.Int) })
      const slow = yield* jobs.add(0, { maxAttempts: 1 })
      yield* jobs.addMany([
        { value: 1, id: "quick" },
        { value: 2, id: "not urgent", priority: 1 }
      ])
      const next = jobs.process((_, { id }) => Effect.succeed(id))
      const twice = [interruptNext(jobs), interruptNext(jobs)]
      assert.deepEqual(yield* Effect.all([...twice, next, ...twice, next]), [
        slow,
        slow,
        "quick",
        slow,
        slow,
        "not urgent"
      ])
      yield* expectStates(jobs, { [slow]: "delayed" })
      yield* TestClock.adjust(1_001)
      assert.equal(yield* jobs.process((_, { attempts }) => Effect.succeed(attempts)), 1)
    })
  },
  {
    name: "`process` fails if the result of its handler is refused, unless the job did not need it",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-refused-result", { value: ofKind(Schema.Int), result: Schema.Int })
      yield* jobs.addMany(["refused", "put off", "completed"].map((id) => ({ value: 0, id, maxAttempts: 1 })))
      const refused = Effect.catchTag(
        jobs.process(() => Effect.succeed(1.5)),
        ["LeaseLost", "JobTimedOut"],
        Effect.die
      )
      yield* expectRefusal(refused, "InvalidInput", /does not match its Schema/)
      yield* jobs.process((_, run) => Effect.as(run.postpone("1 day"), 1.5))
      yield* jobs.process((_, run) => Effect.as(run.complete(1), 1.5))
      yield* expectStates(jobs, { refused: "dead", "put off": "delayed", completed: "completed" })
    }).pipe(Effect.provide(Logger.layer([])))
  },
  {
    name: "a run whose process dies counts for `maxAttempts`",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-crash-counts", { value: ofKind(Schema.Int) })
      const crash = Effect.flatMap(Sessions.current(Store), ({ id }) => Sessions.remove(Store, id, 0))
      const fail = Effect.fail("no")
      for (const [id, ends] of Object.entries({ once: [crash], twice: [crash, Effect.void] })) {
        yield* jobs.add(0, { id, maxAttempts: ends.length })
        for (const end of ends) yield* Effect.flip(jobs.process(() => Effect.andThen(end, fail)))
        yield* waitForState(jobs, id, "dead")
        assert.equal(Option.getOrThrow(yield* jobs.get(id)).attempts, ends.length)
      }
    }).pipe(Effect.provide(Logger.layer([])))
  }
]
