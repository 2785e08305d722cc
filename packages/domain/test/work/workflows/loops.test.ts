/**
 * Tests workflows with long journals (event histories), whose replay is expensive. A run is an execution in a worker's
 * memory. During a short sleep, a run with a long journal does not suspend, but lends its slot of the worker's
 * `concurrency` to other jobs (`LentSlots.ts`). Neither these runs nor new executions may starve. The helpers are in
 * `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Option, Schedule, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, promiseOf, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { inOrder, inParallel, law, millisOf, wait3s, type WorkflowCode } from "./laws.ts"

type Scenario = Effect.Success<ReturnType<typeof scenario>>

const range = (length: number) => Array.from({ length }, (_, i) => i)

/** The cheapest way to a long journal. */
const longJournal = inParallel(...range(61).map((i) => sleep(`fill ${i}`, 1)))

const pollingLoop = (look: WorkflowCode, millis: number, rounds = 1_000) =>
  Effect.forEach(range(rounds), (i) => inOrder(step(`look ${i}`, look), sleep(`poll ${i}`, millis)))

const startMany = ({ call, workflow }: Scenario, count: number) =>
  Effect.forEach(range(count), (i) => call(workflow.execute({ key: `${i}` }, { discard: true })))

const queue = executions.queue("Law")

const failsUntilAttempt36 = Activity.CurrentAttempt.use((n) => (n < 36 ? Effect.fail("down") : Effect.void))

for (const [what, loop] of Object.entries({
  "a loop that polls each minute": pollingLoop(Effect.void, 60_000, 36),
  "a long retry": Activity.retry(step("call", failsUntilAttempt36), { schedule: Schedule.spaced("5 seconds") })
}))
  law(`${what} is not replayed once its journal is long`, function* ({ log, note }) {
    const app = yield* scenario(() => inOrder(note("run"), loop))
    yield* Effect.all([app.work, app.result])
    assert.isAtMost(log.length, 31)
  })

law("a run with a long journal still suspends for a sleep of more than a minute", function* () {
  const app = yield* scenario(() => inOrder(longJournal, sleep("nap", 61_000)))
  yield* Effect.all([app.work, app.start, wait3s])
  assert.strictEqual((yield* app.job)?.state, "delayed")
})

law("a run that has lent its slot gets a signal and an interrupt immediately", function* ({ does, log }) {
  const app = yield* scenario(() =>
    inOrder(longJournal, Effect.raceFirst(signal("go"), sleep("limit", 60_000)), does("went"), sleep("nap", 60_000))
  )
  yield* Effect.all([app.work, app.start, wait3s, app.send("go"), wait3s])
  assert.deepStrictEqual([log, (yield* app.job)?.state], [["went"], "active"])
  assert.isBelow(yield* millisOf(inOrder(app.interrupt, Effect.exit(app.result)) as Effect.Effect<void>), 1_000)
})

law("a run records its timer and the awaited signal before it lends its slot", function* () {
  const app = yield* scenario(() => inOrder(longJournal, Effect.raceFirst(signal("go"), sleep("limit", 60_000))))
  yield* Effect.all([app.work, app.start, wait3s])
  assert.isDefined(yield* executions.entry(["Law", app.id], "clock", "DurableClock/limit"))
  const awaited = yield* executions.journal.keys({ prefix: ["Law", app.id, "awaited"] })
  assert.isTrue(awaited.some(([, , , label]) => label.endsWith("go")))
})

law("a repeated step name fails the execution, although a parallel loop keeps running", function* ({ does }) {
  const app = yield* scenario(() =>
    inOrder(longJournal, inParallel(pollingLoop(Effect.void, 5_000), inOrder(does("a"), does("a"))))
  )
  yield* Effect.all([app.work, app.start, wait3s])
  assert.strictEqual(yield* app.state, "failed")
})

law("sleeping runs delay neither a new execution nor a shutdown, and keep their timers", function* () {
  const nap = inOrder(longJournal, sleep("nap", 30_000))
  const app = yield* scenario((key) => (key === "a" ? Effect.void : nap), { concurrency: 1, grace: undefined })
  const { stop } = yield* app.work
  yield* Effect.all([startMany(app, 3), wait3s])
  assert.strictEqual((yield* queue.counts).active, 3)
  assert.isBelow(yield* millisOf(app.result), 1_000)
  assert.isBelow(yield* millisOf(stop), 1_000)
  assert.strictEqual((yield* queue.counts).delayed, 3)
})

const endlessStep = step("blocks", Effect.never)

for (const cause of ["its time", "a signal", "an interrupt"])
  law(`a sleeping run woken by ${cause} moves to another worker if no slot is free`, function* ({ does, log }) {
    const waits = Effect.raceFirst(signal("go"), sleep("nap", cause === "its time" ? 7_000 : 60_000))
    const code = inOrder(longJournal, Effect.ensuring(waits, does("next")))
    const app = yield* scenario((key) => (key === "a" ? code : endlessStep), { concurrency: 1 })
    yield* Effect.all([app.work, app.start, wait3s, startMany(app, 1), wait3s, app.work])
    if (cause !== "its time") yield* cause === "a signal" ? app.send("go") : app.interrupt
    yield* Effect.sleep("6 seconds")
    assert.deepStrictEqual([yield* app.state, log], ["ended", ["next"]])
  })

law("a new execution goes to another worker if a woken run has taken its slot back", function* ({ does, log }) {
  const fills = inOrder(longJournal, sleep("nap", 5_000), endlessStep)
  const app = yield* scenario(
    (key) => (key === "a" ? does("next") : key === "0" ? fills : inOrder(longJournal, sleep("nap", 60_000))),
    { concurrency: 1 }
  )
  // Each worker has one active job, so the older one is woken first.
  yield* Effect.all([
    app.work,
    startMany(app, 1),
    wait3s,
    app.work,
    wait3s,
    startMany(app, 2),
    wait3s,
    app.start,
    wait3s
  ])
  assert.deepStrictEqual(log, ["next"])
})

for (const [what, busy] of Object.entries({ "a step": endlessStep, "a promise": promiseOf(60_000) }))
  law(`list, get and poll show what a run in memory waits for, but no wait during ${what}`, function* () {
    const app = yield* scenario(() =>
      inOrder(longJournal, sleep("first", 5_000), Effect.raceFirst(signal("go"), sleep("second", 60_000)), busy)
    )
    const shown = Effect.gen(function* () {
      const row = Option.getOrThrow(yield* WeftWorkflow.get(app.workflow, app.id))
      assert.deepStrictEqual(yield* Stream.runCollect(WeftWorkflow.list(app.workflow, { state: "running" })), [row])
      return [yield* app.state, ...row.waitsFor!.map(({ kind, name }) => `${kind} ${name}`).sort()]
    }).pipe(app.call)
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual(yield* shown, ["suspended", "sleep first"])
    yield* wait3s
    assert.deepStrictEqual(yield* shown, ["suspended", "signal go", "sleep second"])
    yield* Effect.all([app.send("go"), Effect.sleep(busy === endlessStep ? 500 : 1_500)])
    assert.deepStrictEqual(yield* shown, ["none"])
  })

law("suspendedRetrySchedule limits the wait for a run that sleeps in its worker", function* () {
  const app = yield* scenario(() => inOrder(longJournal, sleep("nap", 60_000)))
  const fewRetries = Workflow.make("Law", {
    payload: app.workflow.payloadSchema,
    idempotencyKey: ({ key }) => key,
    suspendedRetrySchedule: Schedule.recurs(2)
  })
  yield* app.work
  assert.include(
    String(yield* Effect.exit(app.call(fewRetries.execute({ key: "a" })))),
    "suspendedRetrySchedule exhausted"
  )
})

law("polling loops and a backlog of new executions share `concurrency` fairly", function* () {
  let [busy, most] = [0, 0]
  const done = { loop: 0, batch: 0 }
  const work = (kind: keyof typeof done) =>
    Effect.suspend(() => {
      most = Math.max(most, ++busy)
      return Effect.map(Effect.sleep(1_000), () => {
        busy--
        done[kind]++
      })
    })
  const loop = inOrder(longJournal, pollingLoop(work("loop"), 1_100))
  const app = yield* scenario((key) => (key.startsWith("loop") ? loop : step("one", work("batch"))), { concurrency: 2 })
  for (const i of range(6)) yield* app.call(app.workflow.execute({ key: `loop ${i}` }, { discard: true }))
  yield* Effect.all([app.work, Effect.sleep("8 seconds"), startMany(app, 30)])
  done.loop = done.batch = 0
  yield* Effect.sleep("12 seconds")
  assert.strictEqual(most, 2)
  assert.isAtLeast(Math.min(done.loop, done.batch), 8)
})

for (const [what, limits] of Object.entries({
  maxActive: { maxActive: 5 },
  "a rate limit": { rateLimit: { max: 100, per: 1_000 } }
}))
  law(`under ${what}, a run with a long journal suspends to sleep`, function* ({ log, note }) {
    const app = yield* scenario(() => inOrder(note("run"), longJournal, sleep("nap", 10_000)), limits)
    yield* Effect.all([app.work, app.start, wait3s])
    assert.strictEqual((yield* app.job)?.state, "delayed")
    yield* app.result
    assert.deepStrictEqual(log, ["run", "run"])
  })

law("pausing the job queue suspends a sleeping run until the queue is resumed", function* ({ does, log }) {
  const app = yield* scenario(() => inOrder(longJournal, sleep("nap", 10_000), does("next")))
  yield* Effect.all([app.work, app.start, wait3s, queue.pause, wait3s])
  assert.strictEqual((yield* app.job)?.state, "delayed")
  yield* Effect.sleep("1 minute")
  assert.deepStrictEqual(log, [])
  yield* Effect.all([queue.resume, app.result])
})

law("a signalled run that awaits a slot continues only after a pause ends", function* ({ does, log }) {
  const waits = inOrder(longJournal, Effect.raceFirst(signal("go"), sleep("limit", 60_000)), does("next"))
  const app = yield* scenario((key) => (key === "a" ? waits : step("slow", Effect.sleep(10_000))), { concurrency: 1 })
  yield* Effect.all([app.work, app.start, wait3s, startMany(app, 1), wait3s, app.send("go"), wait3s, queue.pause])
  yield* Effect.sleep("10 seconds")
  assert.deepStrictEqual(log, [])
  assert.isBelow(yield* millisOf(Effect.andThen(queue.resume, app.result)), 1_000)
})

for (const [where, options] of Object.entries({
  "two slots": { concurrency: 2 },
  maxActive: { maxActive: 2 },
  "a rate limit": { rateLimit: { max: 2, per: 1_000 } }
})) {
  const slow = Effect.sleep(1_000)

  law(`with ${where}, a backlog of new executions delays no timer or signal`, function* () {
    const waits = inOrder(sleep("nap", 2_000), signal("go"))
    const app = yield* scenario((key) => (key === "a" ? waits : step("one", slow)), options)
    yield* Effect.all([app.start, startMany(app, 40), app.work, Effect.sleep("6 seconds")])
    assert.strictEqual(yield* app.state, "suspended")
    assert.isBelow(yield* millisOf(Effect.andThen(app.send("go"), app.result)), 2_500)
  })

  law(`with ${where}, polling loops don't starve a new execution`, function* () {
    const app = yield* scenario((key) => (key === "a" ? Effect.void : pollingLoop(slow, 1_100)), options)
    yield* Effect.all([startMany(app, 10), app.work, Effect.sleep("12 seconds")])
    assert.isAbove((yield* queue.counts).waiting, 2)
    assert.isBelow(yield* millisOf(app.result), 2_500)
  })
}
