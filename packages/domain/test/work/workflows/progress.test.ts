/** A child takes a new payload only if none of its steps may have taken effect without being undone. */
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
    /** Starts the parent anew with 2 cents. Returns the work for which the child is refused. */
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

law("a step that a deadline has cut off keeps its child from another payload", function* () {
  const it = yield* family(all(Effect.raceFirst(pay, deadline), Effect.fail("late")))
  assert.strictEqual(yield* it.correct, 'the step "pay"')
})

law("so does a step that a stop has cut off, although no replay comes to it", function* () {
  let code: Code = pay
  const it = yield* family(Effect.suspend(() => code))
  code = Effect.die("a bug")
  yield* all(it.stop, it.work)
  assert.strictEqual(yield* it.correct, 'the step "pay"')
})

law("so does a step that a stall has cut off", function* () {
  const it = yield* family(step("pay", outage))
  yield* all(runs.pause, aWhile, it.interrupt, runs.resume)
  assert.include(yield* it.correct, 'the step "pay"')
})

for (const [what, wait] of Object.entries<Code>({ "a short sleep": sleep("nap", 10), "a timer": Effect.sleep(1_500) }))
  law(`so does a step after ${what} that no run has stored`, function* () {
    const it = yield* family(all(wait, step("pay", outage)))
    yield* all(runs.pause, aWhile, aWhile, it.interrupt, runs.resume)
    assert.strictEqual(yield* it.correct, unknown)
  })

law("so does a step to which the code of a later run does not come", function* () {
  let code: Code = step("pay", outage)
  const it = yield* family(Effect.suspend(() => code))
  code = Effect.die("a bug")
  assert.strictEqual(yield* it.correct, unknown)
})

law("so does a step whose name no run has stored before a forced interrupt", function* () {
  const it = yield* family(pay)
  yield* it.abortChild
  assert.strictEqual(yield* it.correct, unknown)
})

law("so does a failure that a resume has forgotten", function* ({ undone }) {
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
    law(`a child that ${what} takes another payload after ${how}`, function* ({ does, log }) {
      const it = yield* family(first, { halts: true, second: does("pay 2") })
      yield* it[how]
      assert.deepStrictEqual([yield* it.correct, log], [undefined, ["pay 2"]])
    })

law("a child that is stopped between two steps with compensations takes another payload", function* ({ undone }) {
  const it = yield* family(all(undone(pay, "refund"), undone(step("ship", Effect.void), "recall")))
  yield* it.interrupt
  assert.isUndefined(yield* it.correct)
})

law("a step that was cut off gets a new key once its parent has undone the child", function* ({ log, undone }) {
  const call = Effect.map(Activity.idempotencyKey("pay"), (key) => log.push(key))
  const code = Effect.raceFirst(step("pay", all(call, Effect.never)), deadline)
  const it = yield* family(code, { second: code, around: (child: Code) => all(undone(child, "refund"), fails) })
  assert.isUndefined(yield* it.correct)
  assert.lengthOf(new Set(log), 3)
})
