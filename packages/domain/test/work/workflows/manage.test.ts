/** Tests `list`, `resume` and `remove` of `WeftWorkflow`. The helpers are in `laws.ts`. */
import { assert } from "@effect/vitest"
import { Cause, Effect, Option, Stream } from "effect"
import { Activity } from "effect/workflow"
import * as Tx from "../../../src/stm/Tx.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, step } from "../../support/workflows/support.ts"
import { all, aWhile, fails, law, type Code, resumeWith } from "./laws.ts"

const whyNot = (self: Code) => Effect.map(Effect.flip(Effect.sandbox(self)), (cause) => String(Cause.squash(cause)))

law("`list` returns all executions in a state, and only those of its engine", function* () {
  const body = (key: string) => (key === "a" ? fails : signal("go"))
  const [it, other] = [yield* scenario(body), yield* scenario(body, { name: "other" })]
  const keys = Array.from({ length: 101 }, (_, i) => `${i}`)
  yield* Effect.forEach(keys, (key) => it.call(it.workflow.execute({ key }, { discard: true })))
  yield* Effect.all([it.work, it.start, aWhile])
  const list = (state: inspect.State) => Stream.runCollect(WeftWorkflow.list(it.workflow, { state }))
  assert.sameMembers(
    (yield* it.call(list("suspended"))).map(({ payload }) => Option.getOrThrow(payload).key),
    keys
  )
  assert.deepStrictEqual(
    (yield* it.call(list("ended"))).map(({ id, outcome }) => [id, outcome]),
    [[it.id, "failure"]]
  )
  assert.deepStrictEqual([yield* it.call(list("failed")), yield* other.call(list("suspended"))], [[], []])
  assert.deepStrictEqual(yield* inspect.recentErrors(inspect.of(executions, "Law")), { count: 1, among: 1 })
})

law("a removal frees the key of an ended execution, and joins a transaction", function* ({ log }) {
  const pay = step(
    "pay",
    Effect.map(Activity.idempotencyKey("pay"), (key) => log.push(key))
  )
  const it = yield* scenario(() => all(pay, signal("go"), fails))
  const remove = it.call(WeftWorkflow.remove(it.workflow, it.id))
  assert.isFalse(yield* remove)
  yield* Effect.all([it.work, it.start, aWhile])
  assert.include(yield* whyNot(remove), "has not ended")
  yield* Effect.all([it.send("go"), aWhile, Effect.flip(Tx.transact(all(remove, Effect.fail("no"))))])
  assert.include(yield* whyNot(it.resume), `weft workflow remove Law ${it.id}`)
  yield* Effect.all([Tx.transact(all(remove, it.start)), aWhile])
  assert.deepStrictEqual([yield* it.state, log], ["suspended", [log[0], log[0]]])
})

law("a caller whose execution is removed meanwhile does not wait forever", function* () {
  const it = yield* scenario(() => Effect.void)
  const outcome = Effect.catchDefect(Effect.as(it.result, "ok"), (defect) => Effect.succeed(String(defect)))
  const remove = it.call(WeftWorkflow.remove(it.workflow, it.id))
  yield* it.work
  for (const millis of [1, 2, 3, 4, 5]) {
    yield* it.result
    const [text] = yield* Effect.all([Effect.timeout(Effect.delay(outcome, millis), 5_000), remove], { concurrency: 2 })
    assert.match(text, /^ok$|was removed/)
  }
})

law("a refused resume shows a shell command, and fixed code resumes without `--step`", function* ({ does, log }) {
  let rest: Code = Effect.die("a bug")
  const handled = Effect.catch(step("Ada's card", Effect.fail("no")), () => does("invoice"))
  const it = yield* scenario(() => all(handled, rest), { halts: true, name: "shop" })
  yield* Effect.all([it.work, it.start, aWhile])
  const command = `weft workflow resume shop/Law ${it.id} --step 'Ada'\\''s card'`
  for (const resume of [it.resume, resumeWith(it, "invoice")]) assert.include(yield* whyNot(resume), command)
  const [found] = inspect.among(["shop/journal", "shop/runs/Law"])
  const [failed] = yield* it.call(Stream.runCollect(WeftWorkflow.list(it.workflow, { state: "failed" })))
  assert.include(failed!.failure, command)
  assert.deepStrictEqual(yield* inspect.resumeFailed(found!), { resumed: 0, left: [it.id] })
  rest = does("ship")
  yield* Effect.all([resumeWith(it), it.result])
  assert.deepStrictEqual(log, ["invoice", "ship"])
})
