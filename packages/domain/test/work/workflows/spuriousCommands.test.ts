/**
 * A crash must not resume a failed workflow execution. A replay must not repeat an interrupt or a signal that the
 * workflow has sent to another execution. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Scope } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { openProcess } from "../../support/FarStore.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { executions, race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { inOrder, wait3s, type WorkflowCode, failingStep, law } from "./laws.ts"

const approval = DurableDeferred.make("approval")

const thenFail = (self: WorkflowCode) => inOrder(self, Effect.fail("no"))

for (const [what, bodyOf] of Object.entries({
  step: (call: WorkflowCode) => step("charge", thenFail(call)),
  compensation: (call: WorkflowCode) =>
    inOrder(
      Workflow.withCompensation(Effect.void, () => Effect.orDie(step("refund", thenFail(call)))),
      failingStep
    )
}))
  law(`a failed ${what} is not rerun if its worker stops while storing the failure`, function* ({ log, note }) {
    const app = yield* scenario(() => bodyOf(note("call")), { halts: what === "step" })
    const halt = ["Law", app.id, "halt", ""] as const
    // The replies to this worker are slow. So it stops after the failure (`halt`) is committed, but before the job is
    // marked dead.
    const { backend } = (yield* Store).engine
    const commit: typeof backend.commit = (requests) => Effect.tap(backend.commit(requests), Effect.sleep(500))
    const slow = yield* openProcess({ ...backend, commit })
    const { stop } = yield* slow.run(Scope.provide(app.work, yield* Effect.scope))
    yield* inOrder(app.start, Tx.transact(Effect.flatMap(executions.journal.has(halt), Tx.check)), stop)
    assert.notStrictEqual(yield* app.state, "failed")
    yield* inOrder(app.work, wait3s)
    assert.deepStrictEqual([yield* app.state, log], ["failed", ["call"]])
    // A retry of the job does not count as a resume.
    yield* inOrder(executions.queue("Law").retry(app.id), wait3s)
    assert.deepStrictEqual([yield* app.state, log], ["failed", ["call"]])
    yield* inOrder(app.resume, wait3s, inspect.resumeFailed(inspect.of(executions, "Law")), wait3s)
    assert.lengthOf(log, 3)
  })

law("a replay does not resend an interrupt to a new execution that reuses the target's key", function* () {
  const other = yield* scenario(() => signal("go"), { workflow: "Other" })
  const stops = other.workflow.interrupt(other.id)
  const app = yield* scenario(() => inOrder(race(stops), stops, signal("first"), signal("second"), stops))
  yield* inOrder(other.work, other.start, app.work, app.start, Effect.exit(other.result))
  yield* inOrder(other.call(WeftWorkflow.remove(other.workflow, other.id)), other.start, app.send("first"), wait3s)
  assert.strictEqual(yield* other.state, "suspended")
  yield* inOrder(app.send("second"), wait3s)
  assert.strictEqual(yield* other.state, "ended")
})

law("replaying a sent interrupt does not rerun the target's failed compensation", function* ({ log, note }) {
  const refund = () => Effect.orDie(step("refund", thenFail(note("refund"))))
  const other = yield* scenario(() => inOrder(Workflow.withCompensation(Effect.void, refund), signal("go")), {
    workflow: "Other"
  })
  const app = yield* scenario(() => inOrder(other.workflow.interrupt(other.id), sleep("a", 9_000), sleep("b", 9_000)))
  yield* inOrder(other.work, other.start, wait3s, app.work, app.result, wait3s)
  assert.deepStrictEqual([yield* other.state, log], ["failed", ["refund"]])
})

law("a replay does not resend a signal to a new execution that reuses the target's key", function* ({ does, log }) {
  const other = yield* scenario(() => inOrder(DurableDeferred.await(approval), does("pay")), { workflow: "Other" })
  const token = DurableDeferred.tokenFromExecutionId(approval, { workflow: other.workflow, executionId: other.id })
  const app = yield* scenario(() =>
    inOrder(DurableDeferred.succeed(approval, { token, value: undefined }), signal("go"))
  )
  yield* inOrder(other.work, other.start, app.work, app.start, other.result)
  yield* inOrder(other.call(WeftWorkflow.remove(other.workflow, other.id)), other.start, app.send("go"), wait3s)
  assert.deepStrictEqual(log, ["pay"])
})
