/** Tests that postponing the commit of a step's outcome (`RunStorage.ts`) loses nothing. The helpers are in `laws.ts`. */
import { assert, describe } from "@effect/vitest"
import { Effect, Latch, Option } from "effect"
import { DurableDeferred } from "effect/workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { Executions } from "../../../src/work/workflows/stored/Executions.ts"
import { executions, promiseOf, scenario, step, transactional } from "../../support/workflows/support.ts"
import { inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

const versionOfStep = (id: string, name: string) =>
  Effect.map(executions.journal.getVersioned(["Law", id, "step", `${name}/1`]), (it) => Option.getOrThrow(it).version)

law("the last step commits with the result", function* ({ does }) {
  const app = yield* scenario(() => inOrder(does("first"), does("last")))
  yield* Effect.all([app.work, app.result])
  const { version } = Option.getOrThrow(yield* executions.results.getVersioned(["Law", app.id]))
  assert.strictEqual(yield* versionOfStep(app.id, "last"), version)
  assert.isBelow(yield* versionOfStep(app.id, "first"), version)
})

describe("a step is stored before", () => {
  const first = step("first", Effect.void)
  /** Cancels the job of its own run, so that no outcome can be stored. */
  const doomed = step(
    "doomed",
    Effect.flatMap(WorkflowInstance, (it) => executions.queue("Law").cancel(it.executionId))
  )
  const programs: Record<string, (work: WorkflowCode) => WorkflowCode> = {
    "the next step": (work) => inOrder(doomed, step("next", work)),
    "a transactional step": (work) => inOrder(doomed, transactional("next", work)),
    "the step around it continues": (work) => step("outer", inOrder(doomed, work))
  }
  for (const [what, program] of Object.entries(programs))
    law(what, function* ({ log, note }) {
      const app = yield* scenario(() => program(note("work")))
      yield* Effect.all([app.work, app.start, wait3s])
      assert.deepStrictEqual([(yield* app.job)!.state, log], ["cancelled", []])
    })

  law("a start in another engine", function* () {
    const other = yield* scenario(() => Effect.void, { name: "other" })
    // After a few new keys, a start commits without a read.
    for (const key of "bcdefg") yield* other.call(other.workflow.execute({ key }, { discard: true }))
    const app = yield* scenario(() => inOrder(doomed, other.start))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual(
      [(yield* app.job)!.state, yield* new Executions("other").entry(["Law", other.id], "start")],
      ["cancelled", undefined]
    )
  })

  law("a start in a cleanup, after the commit has failed", function* () {
    const other = yield* scenario(() => Effect.void, { name: "other" })
    const app = yield* scenario(() => inOrder(doomed, Effect.ensuring(Effect.never, Effect.orDie(other.start))))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.isUndefined(yield* new Executions("other").entry(["Law", other.id], "start"))
  })

  law("a signal to another execution", function* () {
    const other = yield* scenario(() => Effect.void, { workflow: "Other" })
    const Go = DurableDeferred.make("go")
    const token = DurableDeferred.tokenFromExecutionId(Go, { workflow: other.workflow, executionId: other.id })
    const app = yield* scenario(() => inOrder(first, DurableDeferred.succeed(Go, { token, value: undefined })))
    yield* Effect.all([app.work, app.result])
    const sent = yield* executions.inbox.getVersioned(["Other", other.id, "signal", "go"])
    assert.isBelow(yield* versionOfStep(app.id, "first"), Option.getOrThrow(sent).version)
  })
})

describe("a step is not repeated if", () => {
  const faults: Record<string, WorkflowCode> = {
    "the code after it throws": Effect.die(new Error("a bug")),
    "the code after it breaks a rule": Effect.sleep(1),
    "the result does not match its Schema": Effect.succeed(() => {})
  }
  for (const [what, fault] of Object.entries(faults))
    law(what, function* ({ does, log }) {
      let rest = fault
      const app = yield* scenario(() => Effect.andThen(does("pay"), rest), { isPlain: true })
      yield* Effect.all([app.work, app.start, wait3s])
      assert.isDefined((yield* app.job)!.failure)
      rest = Effect.void
      yield* Effect.all([app.resume, app.result])
      assert.deepStrictEqual(log, ["pay"])
    })

  law("its worker stops while the code after it runs", function* ({ does, log }) {
    const paid = Latch.makeUnsafe()
    let rest: WorkflowCode = Effect.andThen(paid.open, Effect.forever(Effect.yieldNow))
    const app = yield* scenario(() => Effect.andThen(does("pay"), rest))
    const worker = yield* app.work
    yield* inOrder(app.start, paid.await, worker.stop)
    rest = Effect.void
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["pay"])
  })
})

law("a wait in memory after a step does not delay its commit", function* ({ does }) {
  const app = yield* scenario(() => inOrder(does("pay"), promiseOf(500)))
  yield* inOrder(app.work, app.start, Effect.sleep(100))
  assert.isDefined(yield* executions.entry(["Law", app.id], "step", "pay/1"))
})

law("a function that fails after its last step sees an interrupt during that step", function* ({ log, note }) {
  const body = inOrder(note("runs"), step("pay", Effect.sleep(500)), Effect.fail("no"))
  const app = yield* scenario(() => body, { halts: true })
  yield* inOrder(app.work, app.start, Effect.sleep(100), app.interrupt, wait3s)
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["runs"]])
})

law(
  "the function does not get an outcome that is too large to store",
  function* ({ log, note }) {
    const app = yield* scenario(() => inOrder(step("large", Effect.succeed("x".repeat(20_000))), note("received")))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual([yield* app.state, log], ["failed", []])
  },
  { valueBytes: 16_384 }
)
