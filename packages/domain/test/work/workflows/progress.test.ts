/**
 * Tests `progress.ts`. A child workflow accepts a changed payload only if each step that may have taken effect was
 * compensated. Otherwise its parent is refused, with a message that names the step. The helpers are in `laws.ts`.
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
import { executions, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { all, aWhile, type Code, fails, law } from "./laws.ts"

const found = inspect.of(executions, "Pay")
const runs = executions.queue("Pay")

/** Starts a parent whose child runs `first` for 1 cent, and `second` for 2 cents. */
const family = Effect.fnUntraced(function* (
  first: Code,
  { halts = false, around = (child: Code) => child, second = Effect.void as Code } = {}
) {
  const options = { payload: { cents: Schema.Int }, error: Schema.Any, idempotencyKey: () => "a" }
  const Pay = Workflow.make("Pay", options).annotate(Workflow.SuspendOnFailure, halts)
  let cents = 1
  const it = yield* scenario(() => around(Pay.execute({ cents })))
  const worker = Layer.provide(
    Pay.toLayer(({ cents }) => all(cents === 1 ? first : second)),
    WeftWorkflow.layer({ grace: 0 })
  )
  const work = Effect.flatMap(Scope.Scope.use(Scope.fork), (scope) =>
    Effect.as(Layer.buildWithScope(Layer.fresh(worker), scope), { stop: Scope.close(scope, Exit.void) })
  )
  const [{ stop }, childId] = [yield* work, yield* Pay.executionId({ cents })]
  yield* all(it.work, it.start, aWhile)
  const anew = all(Effect.exit(it.result), it.call(WeftWorkflow.remove(it.workflow, it.id)), it.start, aWhile)
  return {
    interrupt: all(it.interrupt, aWhile),
    abortChild: inspect.stop(found, childId, "abort"),
    stop,
    work,
    anew,
    /**
     * Restarts the parent with 2 cents. Returns the work that the refusal names, or `undefined` if there is no refusal.
     */
    correct: Effect.gen(function* () {
      yield* all(
        Effect.exit(it.result),
        Effect.sync(() => (cents = 2)),
        anew
      )
      return (yield* it.job)?.failure?.match(/First check (.*?)\. /)?.[1]
    })
  }
})

const pay = step("pay", Effect.sleep("50 seconds"))
const deadline = sleep("deadline", 2_000)
const outage = Effect.die(storeError(new StoreError.Unavailable({ message: "away" })))
const unknown = 'the step "(unknown)"'

law("a child refuses a new payload after a deadline has interrupted its step", function* () {
  const it = yield* family(all(Effect.raceFirst(pay, deadline), Effect.fail("late")))
  assert.strictEqual(yield* it.correct, 'the step "pay"')
})

law("a child refuses a new payload after a stop has interrupted a step that no replay reaches", function* () {
  let code: Code = pay
  const it = yield* family(Effect.suspend(() => code))
  code = Effect.die("a bug")
  yield* all(it.stop, it.work)
  assert.strictEqual(yield* it.correct, 'the step "pay"')
})

law("a child refuses a new payload after an outage has stalled its step", function* () {
  const it = yield* family(step("pay", outage))
  yield* all(runs.pause, aWhile, it.interrupt, runs.resume)
  assert.include(yield* it.correct, 'the step "pay"')
})

for (const [what, wait] of Object.entries<Code>({ "a short sleep": sleep("nap", 10), "a timer": Effect.sleep(1_500) }))
  law(`a child refuses a new payload if an unstored step may have followed ${what}`, function* () {
    const it = yield* family(all(wait, step("pay", outage)))
    yield* all(runs.pause, aWhile, aWhile, it.interrupt, runs.resume)
    assert.strictEqual(yield* it.correct, unknown)
  })

law("a child refuses a new payload if new code no longer reaches its stalled step", function* () {
  let code: Code = step("pay", outage)
  const it = yield* family(Effect.suspend(() => code))
  code = Effect.die("a bug")
  assert.strictEqual(yield* it.correct, unknown)
})

law("a child refuses a new payload after an abort during a step that was not stored", function* () {
  const it = yield* family(pay)
  yield* it.abortChild
  assert.strictEqual(yield* it.correct, unknown)
})

law("a child refuses a new payload after a failed step whose failure a resume has cleared", function* ({ undone }) {
  const it = yield* family(undone(fails, "refund"))
  yield* all(runs.pause, it.anew, it.interrupt, runs.resume)
  assert.strictEqual(yield* it.correct, 'the step "fails"')
})

const stock = DCounter.make("stock")
const inStock = transactional(
  "reserve",
  Effect.flatMap(stock.get, (count) => Tx.check(count > 0))
)

for (const how of ["interrupt", "abortChild"] as const)
  for (const [what, first] of Object.entries<Code>({
    "waits for a signal": all(signal("go"), pay),
    "waits for data": all(inStock, pay),
    "has halted before its first step": all(Effect.fail("invalid"), pay)
  }))
    law(`a child that ${what} accepts a new payload after ${how}`, function* ({ does, log }) {
      const it = yield* family(first, { halts: true, second: does("pay 2") })
      yield* it[how]
      assert.deepStrictEqual([yield* it.correct, log], [undefined, ["pay 2"]])
    })

law("a child that is stopped between two compensable steps accepts a new payload", function* ({ undone }) {
  const it = yield* family(all(undone(pay, "refund"), undone(step("ship", Effect.void), "recall")))
  yield* it.interrupt
  assert.isUndefined(yield* it.correct)
})

law("an interrupted step gets a new idempotency key once its child is compensated", function* ({ log, undone }) {
  const call = Effect.map(Activity.idempotencyKey("pay"), (key) => log.push(key))
  const code = Effect.raceFirst(step("pay", all(call, Effect.never)), deadline)
  const it = yield* family(code, { second: code, around: (child: Code) => all(undone(child, "refund"), fails) })
  assert.isUndefined(yield* it.correct)
  assert.lengthOf(new Set(log), 3)
})
