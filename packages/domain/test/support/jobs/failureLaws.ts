/** Tests for what a job keeps of its failures. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

class Bounced extends Schema.TaggedError<Bounced>()("Bounced", { reply: Schema.String, code: Schema.BigInt }) {}

const make = (name: string, retry: Schedule.Schedule<unknown> = Schedule.forever) =>
  DJobs.make(name, { value: ofKind(Schema.Int), error: Bounced, retry })

const bounced = new Bounced({ reply: "mailbox is full", code: 552n })

function renderTemplate(): never {
  throw new TypeError("no template")
}

const handlers: ReadonlyArray<Effect.Effect<unknown, unknown>> = [
  Effect.tryPromise(() => Promise.reject(new AggregateError([new RangeError("port 25 is closed")]))),
  Effect.failCause(Cause.combine(Cause.die("the socket leaks"), Cause.fail(bounced))),
  Effect.andThen(TestClock.adjust(7), Effect.sync(renderTemplate)),
  Effect.fail(new Bounced({ reply: "x".repeat(100_000), code: 1n }))
]

const failInEachWay = (jobs: ReturnType<typeof make>) =>
  Effect.forEach(handlers, (handler) => Effect.exit(jobs.process(() => handler)))

export const failureLaws: ReadonlyArray<Law> = [
  {
    name: "each failure of a job is logged, and keeps its time, its worker, its stack and its typed error",
    run: Effect.gen(function* () {
      const jobs = make("law-why")
      const id = yield* jobs.add(0)
      const log: Array<string> = []
      const logger = Logger.make(({ cause, message }) => log.push(`${String(message)} ${Cause.pretty(cause)}`))
      yield* failInEachWay(jobs).pipe(
        Effect.provideService(Sessions.Owner, "mailer 3"),
        Effect.provide(Logger.layer([logger]))
      )
      const failures = yield* jobs.failures(id)
      assert.deepEqual(
        failures.map(({ attempt, error, isCrash, worker }) => [attempt, isCrash, worker, Option.isSome(error)]),
        [1, 2, 3, 4].map((attempt) => [attempt, false, "mailer 3", attempt === 2])
      )
      const [rejected, typed, bug, long] = failures
      assert.match(rejected!.message, /tryPromise.*port 25 is closed/)
      assert.match(rejected!.cause, /port 25 is closed\n\s+at /)
      assert.match(typed!.cause, /the socket leaks.*mailbox is full/s)
      const error = Option.getOrThrow(typed!.error)
      assert.ok(error instanceof Bounced && error.code === 552n)
      assert.match(bug!.cause, /no template\n.*renderTemplate/)
      assert.equal(Math.round(bug!.finishedMillis - bug!.startedMillis), 7)
      assert.ok(long!.cause.length <= 8_000 && long!.message.length <= 500)
      // On a busy machine, the store may warn of other things.
      const logged = log.filter((line) => /attempt \d of job/.test(line))
      assert.equal(logged.length, 4)
      for (const [i, clue] of ["port 25", "mailbox is full", "renderTemplate"].entries())
        assert.match(logged[i]!, new RegExp(`attempt ${i + 1} of job.*${clue}`, "s"))
      // Another Schema can't read the error, and still shows the text.
      const other = DJobs.make("law-why", { value: ofKind(Schema.Int), error: Schema.Int })
      const { unreadable, ...rest } = (yield* other.failures(id))[1]!
      assert.deepEqual(rest, { ...typed, error: Option.none() })
      assert.match(unreadable ?? "", /incompatible schema.*errorMigrations/s)
    })
  },
  {
    name: "a job keeps its first and its latest failures, takes one step of its schedule for each, and leaves none behind",
    run: Effect.gen(function* () {
      let steps = 0
      const jobs = make(
        "law-many-failures",
        Schedule.tap(Schedule.forever, () => Effect.sync(() => steps++))
      )
      const id = yield* jobs.add(0)
      yield* Effect.replicateEffect(failNext(jobs), 53)
      assert.equal(steps, 53)
      assert.deepEqual(
        (yield* jobs.failures(id)).map(({ attempt }) => attempt),
        [1, ...Array.from({ length: 49 }, (_, i) => i + 5)]
      )
      yield* drain(jobs)
      assert.deepEqual(yield* jobs.failures(id), [])
    })
  },
  {
    name: "the failures of a job outlast a retry and an export, but not its replacement or removal",
    run: Effect.gen(function* () {
      const jobs = make("law-kept-failures", Schedule.recurs(0))
      const attemptsOf = (id: string) => Effect.map(jobs.failures(id), (all) => all.map(({ attempt }) => attempt))
      for (const id of ["a", "a\0b"]) {
        yield* jobs.add(0, { id })
        yield* Effect.flip(jobs.process(() => bounced))
      }
      yield* jobs.retry("a")
      yield* failNext(jobs)
      assert.deepEqual(yield* attemptsOf("a"), [1, 1])
      const text = yield* exportText([jobs])
      assert.deepEqual(
        yield* inNewStore(Effect.andThen(importText([jobs], text), jobs.failures("a"))),
        yield* jobs.failures("a")
      )
      yield* jobs.add(1, { id: "a" })
      yield* jobs.remove("a\0b")
      assert.deepEqual([yield* attemptsOf("a"), yield* attemptsOf("a\0b")], [[], []])
    })
  },
  {
    name: "a job keeps a crash as a failure, but not a postponed or cancelled run",
    run: Effect.gen(function* () {
      const jobs = make("law-crash-failures")
      const id = yield* jobs.add(0)
      const session = yield* Sessions.current(Store)
      const failAfter = (step: (run: DJobs.Run) => Effect.Effect<unknown, unknown, Store>) =>
        Effect.ignore(jobs.process((_, run) => Effect.andThen(step(run), Effect.fail("no"))))
      yield* failAfter((run) => run.postpone(0))
      yield* failAfter(() => Sessions.remove(Store, session.id, 0))
      yield* failAfter(() => jobs.cancel(id))
      assert.deepEqual(
        (yield* jobs.failures(id)).map(({ attempt, isCrash, session }) => [attempt, isCrash, session]),
        [[1, true, session.id]]
      )
    })
  },
  {
    name: "a job that dies hands its last failure to the next job with its id",
    run: Effect.gen(function* () {
      const jobs = make("law-heir", Schedule.recurs(1))
      yield* jobs.add(0, { id: "a" })
      yield* failNext(jobs)
      yield* Effect.flip(jobs.process(() => Effect.andThen(jobs.add(1, { id: "a" }), Effect.fail("last"))))
      yield* expectStates(jobs, { a: "waiting" })
      assert.deepEqual(
        (yield* jobs.failures("a")).map(({ attempt, message }) => [attempt, message]),
        [[2, "last"]]
      )
      yield* drain(jobs)
      assert.deepEqual(yield* jobs.failures("a"), [])
    })
  }
]
