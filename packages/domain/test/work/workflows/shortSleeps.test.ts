/**
 * Tests short sleeps in workflows. Executions that sleep or back off must not delay other executions or a worker's
 * shutdown, and a sleep inside a step must not rerun that step. `WEFT_SCALE=full` uses 10,000 executions.
 */
import { assert } from "@effect/vitest"
import { Duration, Effect, Schedule } from "effect"
import { Activity, DurableClock } from "effect/workflow"
import { isFullScale } from "../../../testing/scale.ts"
import { executions, scenario, sleep, step } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, type WorkflowCode, failingStep, law, millisOf } from "./laws.ts"

const [count, concurrency] = isFullScale ? [10_000, undefined] : [6, 3]

const polls = (millis: number) => Effect.forEach(Array.from({ length: 100 }), (_, i) => sleep(`poll ${i}`, millis))

const waits = [
  ["back off for 30 s", count, Activity.retry(failingStep, { schedule: Schedule.spaced("30 seconds") })],
  ["poll each 30 s", count, polls(30_000)],
  ["poll each 400 ms", concurrency ?? 100, polls(400)]
] as const

for (const [what, total, wait] of waits)
  law(`${total} executions that ${what} delay neither a new execution nor a shutdown`, function* () {
    const app = yield* scenario((key) => (key === "a" ? Effect.void : wait), { concurrency, grace: undefined })
    const { stop } = yield* app.work
    const start = (_: unknown, i: number) => app.call(app.workflow.execute({ key: `${i}` }, { discard: true }))
    yield* Effect.forEach(Array.from({ length: total }), start, { concurrency: 100 })
    const haveBegun = Effect.map(executions.queue("Law").counts, ({ waiting }) => waiting === 0)
    yield* Effect.repeat(Effect.delay(haveBegun, 500), { until: (all) => all, times: 40 })
    assert.isBelow(yield* millisOf(app.result), 1_000)
    assert.isBelow(yield* millisOf(stop), 1_000)
  })

law("a sleep below the user's InMemoryThreshold stays in memory, and does not suspend the execution", function* () {
  const app = yield* scenario(() => sleep("nap", 30_000))
  yield* Effect.provideService(app.work, DurableClock.InMemoryThreshold, Duration.minutes(1))
  yield* Effect.all([app.start, wait3s])
  assert.strictEqual((yield* app.job)?.state, "active")
})

const receipt = step(
  "receipt",
  Activity.CurrentAttempt.use((n) => (n < 4 ? Effect.fail("not yet") : Effect.void))
)

const pauses: Record<string, WorkflowCode> = {
  "polls each 5 s": inOrder(sleep("poll 1", 5_000), sleep("poll 2", 5_000), sleep("poll 3", 5_000)),
  "retries another step": Activity.retry(receipt, { schedule: Schedule.exponential("1 second") }),
  "sleeps twice under one name": inOrder(sleep("pause", 600), sleep("pause", 600)),
  "sleeps for 600 ms": sleep("pause", 600),
  "sleeps for a minute": sleep("pause", 60_000),
  "sleeps in two branches of an inner step": step("inner", inParallel(sleep("left", 5_000), sleep("right", 9_000)))
}
for (const [what, pause] of Object.entries(pauses))
  law(`a step that ${what} runs once`, function* ({ log, note }) {
    const app = yield* scenario(() => inOrder(sleep("before", 600), step("pay", inOrder(note("transfer"), pause))))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["transfer"])
  })

law("several steps can use the same sleep name, and each sleeps in full, even across a replay", function* () {
  const poll = (name: string) => step(name, sleep("pause", 5_000))
  const app = yield* scenario(() => inOrder(poll("first"), poll("second"), sleep("between", 100_000), poll("third")))
  yield* app.work
  assert.isAtLeast(yield* millisOf(app.result), 115_000)
})

law("an InMemoryThreshold of two minutes keeps a step's sleep of 61 s out of the journal", function* () {
  const app = yield* scenario(() => step("pay", sleep("pause", 61_000)))
  yield* Effect.provideService(app.work, DurableClock.InMemoryThreshold, Duration.minutes(2))
  yield* app.result
  assert.isUndefined(yield* executions.entry(["Law", app.id], "clock", "DurableClock/pause"))
})

law("no simulated time passes while Effect hashes an id", function* () {
  const app = yield* scenario(() => Effect.void)
  yield* Effect.forkScoped(Effect.forever(Effect.sleep(100)))
  assert.isBelow(yield* millisOf(Effect.replicateEffect(app.workflow.executionId({ key: "a" }), 100)), 50)
})
