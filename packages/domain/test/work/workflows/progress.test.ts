/**
 * Tests `progress.ts`, which decides whether a step (an activity) may have taken effect. A child workflow can restart
 * with the same key and a new payload only if each such step was compensated. Otherwise it refuses the payload, and its
 * parent fails with a message that names the step. A stalled step is being retried after an outage. The helpers are in
 * `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Exit, Layer, Schema, Scope } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { storeError } from "../../../src/backend/errors.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, promiseOf, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { failingStep, inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

const payWorkflow = inspect.of(executions, "Pay")
const runs = executions.queue("Pay")

/** Starts a parent whose child runs `first` for 1 cent, and `second` for 2 cents. */
const startParentAndChild = Effect.fnUntraced(function* (
  first: WorkflowCode,
  { halts = false, around = (child: WorkflowCode) => child, second = Effect.void as WorkflowCode } = {}
) {
  const options = { payload: { cents: Schema.Int }, error: Schema.Any, idempotencyKey: () => "a" }
  const Pay = Workflow.make("Pay", options)
    .annotate(Workflow.CaptureDefects, true)
    .annotate(Workflow.SuspendOnFailure, halts)
  let cents = 1
  const app = yield* scenario(() => around(Pay.execute({ cents })))
  const worker = Layer.provide(
    Pay.toLayer(({ cents }) => inOrder(cents === 1 ? first : second)),
    WeftWorkflow.layer({ grace: 0 })
  )
  const work = Effect.flatMap(Scope.Scope.use(Scope.fork), (scope) =>
    Effect.as(Layer.buildWithScope(Layer.fresh(worker), scope), { stop: Scope.close(scope, Exit.void) })
  )
  const [{ stop }, childId] = [yield* work, yield* Pay.executionId({ cents })]
  yield* inOrder(app.work, app.start, wait3s)
  const anew = inOrder(Effect.exit(app.result), app.call(WeftWorkflow.remove(app.workflow, app.id)), app.start, wait3s)
  return {
    interrupt: inOrder(app.interrupt, wait3s),
    abortChild: inspect.stop(payWorkflow, childId, "abort"),
    stop,
    work,
    anew,
    /**
     * Restarts the parent with 2 cents. Returns the work that the refusal names, or `undefined` if there is no refusal.
     */
    correct: Effect.gen(function* () {
      yield* inOrder(
        Effect.exit(app.result),
        Effect.sync(() => (cents = 2)),
        anew
      )
      return (yield* app.job)?.failure?.match(/First check (.*?)\. /)?.[1]
    })
  }
})

const pay = step("pay", Effect.sleep("50 seconds"))
const deadline = sleep("deadline", 2_000)
const outage = Effect.die(storeError(new StoreError.Unavailable({ message: "away" })))
const unknown = 'the step "(unknown)"'

law("a child refuses a new payload after a deadline has interrupted its step", function* () {
  const app = yield* startParentAndChild(inOrder(Effect.raceFirst(pay, deadline), Effect.fail("late")))
  assert.strictEqual(yield* app.correct, 'the step "pay"')
})

law("a child refuses a new payload if a shutdown interrupted a step that new code never reaches", function* () {
  let code: WorkflowCode = pay
  const app = yield* startParentAndChild(Effect.suspend(() => code))
  code = Effect.die("a bug")
  yield* inOrder(app.stop, app.work)
  assert.strictEqual(yield* app.correct, 'the step "pay"')
})

law("a child refuses a new payload after an outage has stalled its step", function* () {
  const app = yield* startParentAndChild(step("pay", outage))
  yield* inOrder(runs.pause, wait3s, app.interrupt, runs.resume)
  assert.include(yield* app.correct, 'the step "pay"')
})

for (const [what, wait] of Object.entries<WorkflowCode>({
  "a short sleep": sleep("nap", 10),
  "a promise": promiseOf(1_500)
}))
  law(`a child refuses a new payload if a step may have run unrecorded after ${what}`, function* () {
    const app = yield* startParentAndChild(inOrder(wait, step("pay", outage)))
    yield* inOrder(runs.pause, wait3s, wait3s, app.interrupt, runs.resume)
    assert.strictEqual(yield* app.correct, unknown)
  })

law("a child refuses a new payload if new code no longer reaches its stalled step", function* () {
  let code: WorkflowCode = step("pay", outage)
  const app = yield* startParentAndChild(Effect.suspend(() => code))
  code = Effect.die("a bug")
  assert.strictEqual(yield* app.correct, unknown)
})

law("a child refuses a new payload after it was aborted during a step that is not in its journal", function* () {
  const app = yield* startParentAndChild(pay)
  yield* app.abortChild
  assert.strictEqual(yield* app.correct, unknown)
})

law("a child refuses a new payload after a step failed, even if a resume cleared the failure", function* ({ undone }) {
  const app = yield* startParentAndChild(undone(failingStep, "refund"))
  yield* inOrder(runs.pause, app.anew, app.interrupt, runs.resume)
  assert.strictEqual(yield* app.correct, 'the step "fails"')
})

const stock = DCounter.make("stock")
const inStock = transactional(
  "reserve",
  Effect.flatMap(stock.get, (count) => Tx.check(count > 0))
)

for (const how of ["interrupt", "abortChild"] as const)
  for (const [what, first] of Object.entries<WorkflowCode>({
    "waits for a signal": inOrder(signal("go"), pay),
    "waits for data": inOrder(inStock, pay),
    "has failed before its first step": inOrder(Effect.fail("invalid"), pay)
  }))
    law(`a child that ${what} accepts a new payload after ${how}`, function* ({ does, log }) {
      const app = yield* startParentAndChild(first, { halts: true, second: does("pay 2") })
      yield* app[how]
      assert.deepStrictEqual([yield* app.correct, log], [undefined, ["pay 2"]])
    })

law("a child accepts a new payload after an interrupt between two compensable steps", function* ({ undone }) {
  const app = yield* startParentAndChild(inOrder(undone(pay, "refund"), undone(step("ship", Effect.void), "recall")))
  yield* app.interrupt
  assert.isUndefined(yield* app.correct)
})

law("an interrupted step gets a new idempotency key once its child is compensated", function* ({ log, undone }) {
  const call = Effect.map(Activity.idempotencyKey("pay"), (key) => log.push(key))
  const code = Effect.raceFirst(step("pay", inOrder(call, Effect.never)), deadline)
  const app = yield* startParentAndChild(code, {
    second: code,
    around: (child: WorkflowCode) => inOrder(undone(child, "refund"), failingStep)
  })
  assert.isUndefined(yield* app.correct)
  assert.lengthOf(new Set(log), 3)
})
