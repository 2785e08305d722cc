/**
 * Tests `list`, `resume` and `remove` of `WeftWorkflow`. `resume` retries a step (an activity) of a failed execution.
 * The option `halts` sets `SuspendOnFailure`, and `app.work` starts a worker. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Cause, Effect, Option, Stream } from "effect"
import { Activity } from "effect/workflow"
import * as Tx from "../../../src/stm/Tx.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, step } from "../../support/workflows/support.ts"
import { inOrder, wait3s, failingStep, law, type WorkflowCode, resumeWith } from "./laws.ts"

const errorOf = (self: WorkflowCode) =>
  Effect.map(Effect.flip(Effect.sandbox(self)), (cause) => String(Cause.squash(cause)))

law("`list` returns all executions in a state, and only those of its engine", function* () {
  const body = (key: string) => (key === "a" ? failingStep : signal("go"))
  const [app, other] = [yield* scenario(body), yield* scenario(body, { name: "other" })]
  const keys = Array.from({ length: 101 }, (_, i) => `${i}`)
  yield* Effect.forEach(keys, (key) => app.call(app.workflow.execute({ key }, { discard: true })))
  yield* Effect.all([app.work, app.start, wait3s])
  const list = (state: inspect.State) => Stream.runCollect(WeftWorkflow.list(app.workflow, { state }))
  assert.sameMembers(
    (yield* app.call(list("suspended"))).map(({ payload }) => Option.getOrThrow(payload).key),
    keys
  )
  assert.deepStrictEqual(
    (yield* app.call(list("ended"))).map(({ id, outcome }) => [id, outcome]),
    [[app.id, "failure"]]
  )
  assert.deepStrictEqual([yield* app.call(list("failed")), yield* other.call(list("suspended"))], [[], []])
  assert.deepStrictEqual(yield* inspect.recentErrors(inspect.of(executions, "Law")), { count: 1, among: 1 })
})

law("`remove` frees the key of an ended execution, and joins a transaction", function* ({ log }) {
  const pay = step(
    "pay",
    Effect.map(Activity.idempotencyKey("pay"), (key) => log.push(key))
  )
  const app = yield* scenario(() => inOrder(pay, signal("go"), failingStep))
  const remove = app.call(WeftWorkflow.remove(app.workflow, app.id))
  assert.isFalse(yield* remove)
  yield* Effect.all([app.work, app.start, wait3s])
  assert.include(yield* errorOf(remove), "has not ended")
  yield* Effect.all([app.send("go"), wait3s, Effect.flip(Tx.transact(inOrder(remove, Effect.fail("no"))))])
  assert.include(yield* errorOf(app.resume), `weft workflow remove Law ${app.id}`)
  yield* Effect.all([Tx.transact(inOrder(remove, app.start)), wait3s])
  assert.deepStrictEqual([yield* app.state, log], ["suspended", [log[0], log[0]]])
})

law("a caller whose execution is removed meanwhile does not wait forever", function* () {
  const app = yield* scenario(() => Effect.void)
  const outcome = Effect.catchDefect(Effect.as(app.result, "ok"), (defect) => Effect.succeed(String(defect)))
  const remove = app.call(WeftWorkflow.remove(app.workflow, app.id))
  yield* app.work
  for (const millis of [1, 2, 3, 4, 5]) {
    yield* app.result
    const [text] = yield* Effect.all([Effect.timeout(Effect.delay(outcome, millis), 5_000), remove], { concurrency: 2 })
    assert.match(text, /^ok$|was removed/)
  }
})

law("a refused `resume` suggests `--step`, which fixed code does not need", function* ({ does, log }) {
  let rest: WorkflowCode = Effect.die("a bug")
  const handled = Effect.catch(step("Ada's card", Effect.fail("no")), () => does("invoice"))
  const app = yield* scenario(() => inOrder(handled, rest), { halts: true, name: "shop" })
  yield* Effect.all([app.work, app.start, wait3s])
  const command = `weft workflow resume shop/Law ${app.id} --step 'Ada'\\''s card'`
  for (const resume of [app.resume, resumeWith(app, "invoice")]) assert.include(yield* errorOf(resume), command)
  const [found] = inspect.among(["shop/journal", "shop/runs/Law"])
  const [failed] = yield* app.call(Stream.runCollect(WeftWorkflow.list(app.workflow, { state: "failed" })))
  assert.include(failed!.failure, command)
  assert.deepStrictEqual(yield* inspect.resumeFailed(found!), { resumed: 0, left: [app.id] })
  rest = does("ship")
  yield* Effect.all([resumeWith(app), app.result])
  assert.deepStrictEqual(log, ["invoice", "ship"])
})
