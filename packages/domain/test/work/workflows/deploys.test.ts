/**
 * Tests that a graceful stop of a worker, and a deploy that adds or removes steps, repeat no step of a
 * workflow. A step is an activity. Assigning other code to a variable stands for a deploy. `does` and `slow` make steps
 * that log, and `app.work` starts a worker (`laws.ts`).
 */
import { assert } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, failingStep, law, millisOf, type WorkflowCode } from "./laws.ts"

const grace = "10 seconds"

for (const where of ["function", "compensations"] as const)
  law(`a stopping worker finishes a step of the workflow's ${where}, and starts no other`, function* ({ log, slow }) {
    const steps = ["a", "b", "c"].map((name) => Effect.orDie(slow(name)))
    const undone = steps.toReversed().map((each) => Workflow.withCompensation(Effect.void, () => each))
    const app = yield* scenario(() => (where === "function" ? inOrder(...steps) : inOrder(...undone, failingStep)), {
      grace
    })
    const { stop } = yield* app.work
    yield* Effect.all([app.start, wait3s])
    assert.isBelow(yield* millisOf(stop), 3_000)
    assert.deepStrictEqual([log, (yield* app.job)?.failure], [["a begins", "a"], undefined])
    assert.isBelow(yield* millisOf(Effect.all([app.work, Effect.exit(app.result)])), 11_000)
    assert.deepStrictEqual(log, ["a begins", "a", "b begins", "b", "c begins", "c"])
  })

law("a worker that stops lets a running step run its nested steps", function* ({ does, log, slow }) {
  const app = yield* scenario(() => inOrder(step("outer", inOrder(slow("a"), does("b"))), does("c")), { grace })
  const { stop } = yield* app.work
  yield* Effect.all([app.start, wait3s, stop])
  assert.deepStrictEqual(log, ["a begins", "a", "b"])
})

law("a step still loses its race against a timer while its worker stops", function* ({ does, log, slow }) {
  const limited = race(slow("late"), sleep("limit", 4_500))
  const app = yield* scenario(() => inParallel(limited, inOrder(sleep("nap", 3_500), does("next"))), { grace })
  const { stop } = yield* app.work
  yield* Effect.all([app.start, wait3s, stop, app.work, app.result])
  assert.deepStrictEqual(log, ["late begins", "next"])
})

law("a step that is added while its execution waits runs once", function* ({ does, log }) {
  let middle: WorkflowCode = does("charge")
  const app = yield* scenario(() => inOrder(does("first"), middle, signal("go"), does("ship")))
  yield* Effect.all([app.work, app.start, wait3s])
  middle = inOrder(WeftWorkflow.added("pay", "pause"), does("pay"), sleep("pause", 500), middle)
  yield* Effect.all([app.send("go"), app.result])
  assert.deepStrictEqual(log, ["first", "charge", "pay", "ship"])
})

law("a replay gives a newly deployed step its own result, not an old step's", function* ({ log, note }) {
  let added: WorkflowCode = Effect.void
  const app = yield* scenario(() =>
    inOrder(WeftWorkflow.added("risk"), added, step("charge", Effect.succeed("receipt")), signal("go"))
  )
  yield* Effect.all([app.work, app.start, wait3s])
  added = Effect.flatMap(step("risk", Effect.succeed("low")), (risk) => (risk === "low" ? note(risk) : failingStep))
  yield* Effect.all([app.send("go"), app.result])
  assert.deepStrictEqual(log, ["low"])
})

law("a signal sent after a newly deployed step carries that step's own result", function* () {
  const other = yield* scenario(() => signal("price"), { workflow: "Other" })
  const price = DurableDeferred.make("price", { success: Schema.String })
  const token = DurableDeferred.tokenFromExecutionId(price, { workflow: other.workflow, executionId: other.id })
  let added: WorkflowCode = Effect.void
  const app = yield* scenario(() =>
    inOrder(WeftWorkflow.added("new"), added, step("old", Effect.succeed("old")), signal("go"))
  )
  yield* Effect.all([other.work, other.start, app.work, app.start, wait3s])
  added = Effect.flatMap(step("new", Effect.succeed("new")), (value) =>
    DurableDeferred.succeed(price, { token, value })
  )
  yield* app.send("go")
  assert.strictEqual(yield* other.result, "new")
})

law("a later step still runs after an earlier one was removed", function* ({ does, log }) {
  let removed: WorkflowCode = does("old")
  const app = yield* scenario(() => inOrder(removed, signal("go"), does("ship")))
  yield* Effect.all([app.work, app.start, wait3s])
  removed = WeftWorkflow.removed("old")
  yield* Effect.all([app.send("go"), app.result])
  assert.deepStrictEqual(log, ["old", "ship"])
})
