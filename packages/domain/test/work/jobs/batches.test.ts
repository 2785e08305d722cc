/** Tests when `batchWorker` begins and ends a call of its handler, in simulated time. The store is 1 ms away. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { commitUnknown } from "../../../src/backend/errors.ts"
import { DJobs, type Store } from "../../../src/index.ts"
import { callSite, Definition } from "../../../src/stm/interop/Definition.ts"
import { Batches } from "../../../src/work/jobs/worker/Batches.ts"
import { RunObserver } from "../../../src/work/jobs/worker/observeRun.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses } from "./model/processes.ts"

const jobs = DJobs.make("jobs", { value: Schema.String, retry: Schedule.recurs(0), keepCompleted: "1 day" })

const add = (ids: string, options?: DJobs.JobOptions) =>
  jobs.addMany(Array.from(ids, (id) => ({ ...options, id, value: id })))

const statesOf = (ids: string) =>
  Effect.map(Effect.forEach(Array.from(ids), jobs.get), (all) =>
    all.map((job) => Option.getOrThrow(job).state).join(" ")
  )

/** Starts a worker whose calls take a second. Its log has the jobs of each call, and `!` for an interruption. */
const start = Effect.fnUntraced(function* (options: DJobs.BatchOptions) {
  const log: Array<string> = []
  const handler = (batch: ReadonlyArray<{ readonly value: string }>) => {
    log.push(batch.map(({ value }) => value).join(""))
    const call = Effect.as(
      Effect.sleep("1 second"),
      batch.map(() => Exit.void)
    )
    return Effect.onInterrupt(call, () => Effect.sync(() => log.push("!")))
  }
  return { log, fiber: yield* Effect.forkChild(jobs.batchWorker(handler, { grace: 0, ...options })) }
})

const simulate = (name: string, body: () => Generator<Effect.Effect<any, unknown, Store | Scope.Scope>, void, never>) =>
  it(name, () =>
    new Sim({ seed: 1 }).run(
      Effect.flatMap(makeProcesses().open, ({ run }) => run(Effect.gen(body))).pipe(
        Effect.scoped,
        Effect.provide(Logger.layer([]))
      )
    )
  )

simulate("a call begins when its batch is full or after `wait`, which does not count for `timeout`", function* () {
  const { log } = yield* start({ size: 3, wait: "5 seconds", concurrency: 2 })
  yield* add("abcd", { timeout: "2 seconds" })
  yield* Effect.sleep("4 seconds")
  yield* add("e")
  expect(log).toEqual(["abc"])
  yield* Effect.sleep("3 seconds")
  expect([log, yield* statesOf("de")]).toEqual([["abc", "de"], "completed completed"])
})

simulate("a worker at its concurrency limit leaves new jobs to other workers", function* () {
  yield* add("a")
  const first = yield* start({ size: 3 })
  yield* Effect.sleep(100)
  yield* add("bcde")
  yield* Effect.sleep(100)
  expect(yield* statesOf("be")).toBe("waiting waiting")
  const second = yield* start({ size: 3 })
  yield* Effect.sleep("3 seconds")
  expect([first.log, second.log]).toEqual([["a", "e"], ["bcd"]])
})

simulate("a cancelled job stays active, and holds up its group, until its call has ended", function* () {
  yield* add("ac", { group: "g" })
  yield* add("b")
  const { log } = yield* start({ size: 3, concurrency: 2 })
  yield* Effect.delay(jobs.cancel("a"), 200)
  yield* Effect.sleep(500)
  expect(yield* statesOf("abc")).toBe("active active blocked")
  yield* Effect.sleep(500)
  expect([log, yield* statesOf("abc")]).toEqual([["ab", "c"], "cancelled completed active"])
})

simulate("a call omits jobs cancelled before it, and is interrupted if all its jobs are cancelled", function* () {
  yield* add("abc")
  const { log } = yield* start({ size: 4, wait: 500 })
  yield* Effect.delay(jobs.cancel("a"), 200)
  yield* Effect.delay(Effect.forEach(["b", "c"], jobs.cancel), 400)
  yield* Effect.sleep(200)
  expect([log, yield* statesOf("abc")]).toEqual([["bc", "!"], "cancelled cancelled cancelled"])
})

simulate("the shortest `timeout` in a batch interrupts the call, and fails all its jobs", function* () {
  yield* add("a")
  yield* add("b", { timeout: 300 })
  const { log } = yield* start({ size: 2 })
  yield* Effect.sleep(500)
  expect([log, yield* statesOf("ab")]).toEqual([["ab", "!"], "dead dead"])
  expect(Option.getOrThrow(yield* jobs.get("a")).failure).toMatch(/JobTimedOut.*job "b".*300 ms/)
})

simulate("a stopping worker requeues the jobs of running and of incomplete batches", function* () {
  yield* add("abc")
  const { fiber, log } = yield* start({ size: 2, wait: "1 minute", concurrency: 2 })
  yield* Effect.delay(Fiber.interrupt(fiber), 100)
  yield* Effect.sleep("2 minutes")
  expect(log).toEqual(["ab", "!"])
  expect((yield* jobs.list("waiting")).map(({ attempts }) => attempts)).toEqual([0, 0, 0])
})

simulate("a `size` that is not an integer from 1 to 1,000 gets InvalidInput", function* () {
  for (const size of [0, 1.5, 1_001])
    expect((yield* Effect.flip(jobs.batchWorker(() => Effect.never, { size }))).reason._tag).toBe("InvalidInput")
})

for (const how of ["fails", "times out"])
  simulate(`by default, a job that ${how} does not take its batch through every retry`, function* () {
    const rows = DJobs.make("rows", { value: Schema.Int })
    const timeoutOf = (value: number) => (how === "times out" && value === 3 ? 50 : undefined)
    yield* rows.addMany(Array.from({ length: 20 }, (_, value) => ({ value, timeout: timeoutOf(value) })))
    const inserted = new Set<number>()
    const insertAll = Effect.fnUntraced(function* (batch: ReadonlyArray<{ readonly value: number }>) {
      yield* Effect.sleep(100)
      if (batch.some(({ value }) => value === 3)) return yield* Effect.fail("a value is too long")
      return batch.map(({ value }) => Exit.succeed(inserted.add(value)))
    })
    yield* Effect.timeoutOption(rows.batchWorker(insertAll, { size: 20, wait: 50 }), "1 minute")
    expect(inserted.size).toBe(19)
  })

simulate("a recheck whose outcome is unknown is repeated, and does not fail its job", function* () {
  const handler = () => Effect.succeed([Exit.succeed("sent")])
  const definition = Definition.ofHandler("jobs", handler, callSite())
  const batches = yield* Batches.make(new RunObserver("jobs"), definition, handler, { size: 2, wait: 100 })
  const unknown = commitUnknown("no response", { client: "a", sequence: 1 })
  let rechecks = 0
  const recheck = Effect.suspend(() => (++rechecks === 1 ? Effect.fail(unknown) : Effect.succeed(0)))
  expect(yield* batches.run("a", { id: "a", attempts: 1 }, () => recheck)).toBe("sent")
})
