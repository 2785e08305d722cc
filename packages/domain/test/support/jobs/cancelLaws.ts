/** Tests for jobs that are cancelled, removed, postponed or too slow. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Cron from "effect/Cron"
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectRefusal, expectStates, failNext, waitForState } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string, options?: Omit<DJobs.MakeOptions<typeof Schema.Int, unknown, Store>, "value">) =>
  DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.recurs(0), ...options })

const jobOf = (jobs: ReturnType<typeof make>, id: string) => Effect.map(jobs.get(id), Option.getOrThrow)

/** A handler that runs until it is interrupted, and then until `letEnd`. It succeeds for values above 0. */
const slowToEnd = () => {
  const events: Array<string> = []
  const mayEnd = Deferred.makeUnsafe<void>()
  const handler = (value: number, { id }: DJobs.Run) => {
    events.push(`${id} starts`)
    const end = Effect.suspend(() => {
      events.push(`${id} is interrupted`)
      return Deferred.await(mayEnd)
    })
    return value > 0 ? Effect.void : Effect.onInterrupt(Effect.never, () => end)
  }
  const waitFor = (event: string) =>
    waitUntil(
      event,
      Effect.sync(() => events.includes(event))
    )
  return { events, handler, waitFor, letEnd: Deferred.succeed(mayEnd, undefined) }
}

/** Handlers are watched after 80 ms at the latest. */
const letRun = Effect.andThen(TestClock.withLive(Effect.sleep(5)), TestClock.adjust(80))

export const cancelLaws: ReadonlyArray<Law> = [
  {
    name: "a job that does not run is cancelled immediately, its group continues, and `retry` starts it again",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel", { keepCancelled: "1 minute" })
      yield* jobs.add(0, { id: "dead" })
      yield* failNext(jobs)
      for (const id of ["a1", "a2", "a3"]) yield* jobs.add(0, { id, group: "a" })
      yield* jobs.add(0, { id: "later", delay: "1 hour" })
      yield* Effect.flip(Tx.transact(Effect.andThen(jobs.cancel("a3"), Effect.fail("undone"))))
      const results = yield* Effect.forEach(["a2", "a1", "later", "a1", "dead", "none"], jobs.cancel)
      assert.deepEqual(results, [true, true, true, false, false, false])
      yield* expectStates(jobs, { a1: "cancelled", a2: "cancelled", a3: "waiting", later: "cancelled", dead: "dead" })
      assert.equal((yield* jobs.counts).cancelled, 3)
      assert.equal(yield* jobs.retry("a1"), true)
      yield* jobs.add(1, { id: "later" })
      assert.deepEqual(yield* drain(jobs), ["a3", "later", "a1"])
      yield* jobs.repeat("tick", Cron.parseUnsafe("0 7 1 1 *", "UTC"), 0)
      yield* expectRefusal(jobs.cancel("tick"), "InvalidInput", /`remove` ends a schedule/)
      yield* TestClock.adjust("61 seconds")
      yield* jobs.add(1)
      yield* drain(jobs)
      yield* expectStates(jobs, { a2: undefined })
    })
  },
  ...(["cancel", "remove"] as const).flatMap((method) =>
    (["maxActive", "group"] as const).map((limit): Law => ({
      name: `\`${method}\` interrupts the handler of a worker, whose job counts towards its ${limit} until that has ended`,
      run: Effect.gen(function* () {
        const jobs = make(`law-${method}-${limit}`, { maxActive: limit === "group" ? undefined : 1 })
        const parents = make(`law-${method}-${limit}-parents`)
        const group = limit === "group" ? "g" : undefined
        const { events, handler, letEnd, waitFor } = slowToEnd()
        yield* jobs.add(0, { id: "a", group })
        yield* jobs.add(1, { id: "b", group })
        yield* parents.add(0, { id: "p", children: [jobs.ref("a")], onChildFailure: "continue" })
        const logged: Array<unknown> = []
        const logger = Logger.layer([Logger.make(({ message }) => void logged.push(message))])
        const work = Effect.provide(jobs.worker(handler, { concurrency: 3, grace: 0 }), logger)
        const worker = yield* Effect.forkChild(work)
        // A failed check must not wait for the handler.
        yield* Effect.addFinalizer(() => letEnd)
        yield* waitFor("a starts")
        assert.equal(yield* jobs[method]("a"), true)
        yield* letRun
        yield* waitFor("a is interrupted")
        yield* letRun
        const { isCancelling, state } = yield* jobOf(jobs, "a")
        assert.deepEqual([state, isCancelling, events.length], ["active", true, 2])
        yield* expectStates(parents, { p: "blocked" })
        yield* letEnd
        yield* waitForState(jobs, "b", undefined)
        yield* expectStates(jobs, { a: method === "cancel" ? "cancelled" : undefined })
        const [child] = yield* jobs.childrenOf(parents.ref("p"))
        assert.deepEqual([child!.state, child!.failure], [method === "cancel" ? "cancelled" : "removed", undefined])
        yield* Fiber.interrupt(worker)
        assert.deepEqual(logged, [])
      }).pipe(Effect.scoped)
    }))
  ),
  {
    name: "a cancel makes `process` fail, drops the job added before it, and keeps the one added after it",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel-process")
      const { handler, letEnd, waitFor } = slowToEnd()
      yield* letEnd
      yield* jobs.add(0, { id: "a" })
      const running = yield* Effect.forkChild(Effect.flip(jobs.process(handler)))
      yield* waitFor("a starts")
      yield* jobs.add(1, { id: "a" })
      yield* Tx.transact(Effect.andThen(jobs.cancel("a"), jobs.add(2, { id: "a" })))
      yield* letRun
      assert.equal((yield* Fiber.join(running))._tag, "LeaseLost")
      // The new run has the same id and session.
      const second = jobs.process((value) => Effect.as(Effect.repeat(letRun, { times: 2 }), value))
      assert.equal(yield* second, 2)
    })
  },
  {
    name: "a cancelled job ends as cancelled if its handler succeeds, fails, completes it, or loses its process",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel-races", { retry: Schedule.spaced(0), keepCompleted: "1 day" })
      const crash = Effect.flatMap(Sessions.current(Store), (session) =>
        Effect.andThen(Sessions.remove(Store, session.id, 0), Effect.fail("died"))
      )
      const outcomes = {
        succeeds: () => Effect.void,
        fails: () => Effect.fail("no"),
        completes: (run: DJobs.Run) =>
          Effect.map(Effect.flip(run.complete()), ({ _tag }) => assert.equal(_tag, "LeaseLost")),
        crashes: () => crash
      }
      for (const [id, end] of Object.entries<(run: DJobs.Run) => Effect.Effect<void, unknown, Store>>(outcomes)) {
        yield* jobs.add(0, { id })
        yield* Effect.ignore(jobs.process((_, run) => Effect.andThen(jobs.cancel(id), end(run))))
        yield* waitForState(jobs, id, "cancelled")
        const { attempts, failure } = yield* jobOf(jobs, id)
        assert.deepEqual([attempts, failure], [0, undefined])
      }
    })
  },
  {
    name: "a handler that runs beyond its timeout is interrupted, and the attempt fails",
    run: Effect.gen(function* () {
      const jobs = make("law-timeout", { timeout: 100 })
      const slow = jobs.process(() => Effect.andThen(TestClock.adjust(150), TestClock.withLive(Effect.sleep(20))))
      yield* jobs.add(0, { id: "of the queue" })
      assert.equal((yield* Effect.flip(slow))._tag, "JobTimedOut")
      const { attempts, failure, state } = yield* jobOf(jobs, "of the queue")
      assert.deepEqual([state, attempts], ["dead", 1])
      assert.match(failure!, /timeout of 100 ms/)
      yield* jobs.add(0, { id: "none", timeout: Duration.infinity })
      yield* slow
      yield* jobs.add(0, { id: "own", timeout: 50 })
      for (let i = 0; i < 2; i++) {
        assert.match((yield* Effect.flip(slow)).message, /timeout of 50 ms/)
        yield* jobs.retry("own")
      }
      yield* expectRefusal(jobs.add(0, { timeout: 0 }), "InvalidInput", /longer than 0/)
    })
  },
  {
    name: "a postponed job uses no attempt, and blocks its group",
    run: Effect.gen(function* () {
      const jobs = make("law-postpone")
      for (const id of ["a", "b"]) yield* jobs.add(0, { id, group: "g" })
      for (const end of [Effect.void, Effect.fail("429")]) {
        const handler = Effect.fnUntraced(function* (_: number, run: DJobs.Run) {
          assert.equal(run.attempts, 1)
          yield* run.postpone(100)
          assert.equal((yield* Effect.flip(run.complete()))._tag, "LeaseLost")
          yield* expectStates(jobs, { a: "active" })
          yield* end
        })
        yield* Effect.ignore(jobs.process(handler))
        yield* expectStates(jobs, { a: "delayed", b: "blocked" })
        yield* TestClock.adjust(100)
      }
      yield* jobs.process((_, run) =>
        Effect.ignore(Tx.transact(Effect.andThen(run.postpone(1), Effect.fail("undone"))))
      )
      yield* expectStates(jobs, { a: undefined, b: "waiting" })
    })
  },
  {
    name: "an export keeps cancelled jobs, timeouts, and what is decided about running jobs",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel-export")
      for (const id of ["off", "a1", "a2", "done"]) yield* jobs.add(0, { id, group: id[0]!, timeout: 5_000 })
      yield* jobs.cancel("done")
      const inner = jobs.process((_, { id }) => Effect.andThen(jobs.cancel(id), exportText([jobs])))
      const text = yield* jobs.process((_, run) => Effect.andThen(run.postpone("1 hour"), inner))
      yield* inNewStore(
        Effect.gen(function* () {
          yield* importText([jobs], text)
          assert.equal(yield* jobs.process((_, { id }) => Effect.succeed(id)), "a2")
          yield* expectStates(jobs, { off: "delayed", a1: "cancelled", done: "cancelled" })
          assert.equal((yield* jobOf(jobs, "off")).timeoutMillis, 5_000)
        })
      )
    })
  }
]
