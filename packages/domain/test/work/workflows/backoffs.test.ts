/** Tests `skipBackoff` of `WeftWorkflow.resume`, and the `backoffs` of `get`. The helpers are in `laws.ts`. */
import { assert } from "@effect/vitest"
import { Clock, Effect, Option, Redacted, Schedule, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { failingStep, inOrder, inParallel, law, makeOutage, millisOf, wait3s, type WorkflowCode } from "./laws.ts"

const hour = 3_600_000
const hourly = { schedule: Schedule.spaced(hour) }

/** Starts an execution, and lets it run for three seconds. */
const open = Effect.fnUntraced(function* (body: WorkflowCode) {
  const app = yield* scenario(() => body)
  const get = Effect.map(app.call(WeftWorkflow.get(app.workflow, app.id)), Option.getOrThrow)
  yield* Effect.all([app.work, app.start, wait3s])
  return {
    app,
    get,
    failures: Effect.map(get, ({ backoffs }) => backoffs?.map(({ attempt, error, step }) => [step, attempt, error])),
    skip: Effect.tap(app.call(WeftWorkflow.resume(app.workflow, app.id, { skipBackoff: true })), wait3s),
    secondsLeft: Effect.map(millisOf(Effect.exit(app.result)), (millis) => Math.round(millis / 1_000))
  }
})

law("`skipBackoff` ends a backoff once, and no other sleep", function* ({ log, note }) {
  const [bank, begin] = [makeOutage(), yield* Clock.currentTimeMillis]
  const charge = Activity.retry(step("charge", inOrder(note("charge"), bank.call)), hourly)
  const { app, failures, get, secondsLeft, skip } = yield* open(inParallel(charge, sleep("cooling off", 606_000)))
  assert.deepStrictEqual(yield* failures, [["charge", 1, "down"]])
  assert.closeTo((yield* get).backoffs![0]!.untilMillis, begin + hour, 100)
  yield* bank.end
  assert.include((yield* inspect.resume(inspect.of(executions, "Law"), app.id)).idle, "--skip-backoff")
  yield* wait3s
  assert.deepStrictEqual(log, ["charge"])
  assert.sameMembers(yield* Effect.all([skip, skip], { concurrency: 2 }), [true, false])
  assert.deepStrictEqual([log, yield* failures, yield* skip], [["charge", "charge"], undefined, false])
  assert.strictEqual(yield* secondsLeft, 594)
})

law("each skip uses up an attempt, but only for the failure that its caller has seen", function* () {
  const { app, failures, get, skip } = yield* open(Activity.retry(failingStep, { ...hourly, times: 2 }))
  const found = inspect.of(executions, "Law")
  const failureId = yield* inspect.readFailureId(found, app.id)
  yield* skip
  const [late] = yield* Effect.all([inspect.resume(found, app.id, { skipBackoff: true, failureId }), wait3s])
  assert.include(late.idle, "has failed again since")
  assert.deepStrictEqual(yield* failures, [["fails", 2, "no"]])
  yield* skip
  assert.strictEqual((yield* get).outcome, "failure")
})

law("all backoffs are shown and ended, also beyond the first 16 waits", function* () {
  const bank = makeOutage()
  const steps = Array.from({ length: 40 }, (_, i) => Activity.retry(step(`charge ${i}`, bank.call), hourly))
  const { get, skip } = yield* open(inParallel(...steps))
  const { backoffs, waitsFor } = yield* get
  assert.deepStrictEqual([backoffs!.length, waitsFor!.length], [40, 16])
  yield* Effect.all([bank.end, skip])
  assert.strictEqual((yield* get).outcome, "success")
})

law("a backoff that has lost its race is neither shown nor ended", function* () {
  const lost = race(Activity.retry(failingStep, hourly), sleep("limit", 2_000))
  const { failures, secondsLeft, skip } = yield* open(inOrder(lost, sleep("after", 604_000)))
  assert.deepStrictEqual([yield* failures, yield* skip, yield* secondsLeft], [undefined, false, 600])
})

law("a backoff that is overdue still ends before a later deadline", function* () {
  const attempt = Effect.flatMap(Activity.CurrentAttempt, (n) => (n === 1 ? Effect.fail("no") : signal("go")))
  const retry = Activity.retry(attempt, { schedule: Schedule.spaced(10_000), name: "r" })
  const app = yield* scenario(() => race(retry, Effect.as(sleep("limit", 20_000), "late")))
  const [worker] = yield* Effect.all([app.work, app.start, wait3s, app.send("go"), wait3s])
  const skip = app.call(WeftWorkflow.resume(app.workflow, app.id, { skipBackoff: true }))
  yield* Effect.all([worker.stop, Effect.delay(skip, 30_000), app.work])
  assert.strictEqual(yield* app.result, "go")
})

law("the backoff of a compensation can be skipped", function* ({ does }) {
  const bank = makeOutage()
  const refund = Effect.orDie(Activity.retry(step("refund", bank.call), hourly))
  const { failures, get, skip } = yield* open(
    inOrder(
      Workflow.withCompensation(does("pay"), () => refund),
      failingStep
    )
  )
  assert.deepStrictEqual(yield* failures, [["refund", 1, "down"]])
  yield* Effect.all([bank.end, skip])
  assert.strictEqual((yield* get).state, "ended")
})

law("a backoff that a step spends in its worker is shown, but not ended", function* () {
  const { failures, skip } = yield* open(step("outer", Activity.retry(failingStep, hourly)))
  assert.deepStrictEqual([yield* failures, yield* skip], [[["fails", 1, "no"]], false])
})

law("a named retry shows the error of its own step, and never another", function* ({ does }) {
  const fails = (name: string) => step(name, Effect.fail(`${name} failed`))
  const named = (name: string, body: WorkflowCode) => Activity.retry(body, { ...hourly, name })
  const { failures } = yield* open(
    inParallel(
      named("sequence", inOrder(does("a"), fails("b"))),
      named("fork", inParallel(does("c"), fails("d"))),
      inOrder(Effect.ignore(fails("e")), named("own code", inOrder(does("f"), Effect.fail("not yet"))))
    )
  )
  assert.sameDeepMembers((yield* failures)!, [
    ["sequence", 1, "b failed"],
    ["fork", 1, "d failed"],
    ["own code", 1, undefined]
  ])
})

law("`get` hides the secrets in the error of a backoff", function* () {
  const error = Schema.Struct({ code: Schema.Int, card: Schema.Redacted(Schema.String) })
  const execute = Effect.fail({ code: 503, card: Redacted.make("4111") })
  const { failures } = yield* open(Activity.retry(Activity.make({ name: "charge", error, execute }), hourly))
  assert.deepStrictEqual(yield* failures, [["charge", 1, { code: 503, card: { $weft: "redacted" } }]])
})
