/**
 * Tests `WeftWorkflow.remove`, which deletes one ended execution, so that its idempotency key can start a new one. Its
 * children keep their keys and their finished steps, unless they were compensated. `anew` removes the root and runs it
 * again. The other helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { Workflow } from "effect/workflow"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, step, workflowNamed } from "../../support/workflows/support.ts"
import { inOrder, wait3s, failingStep, law, type WorkflowCode } from "./laws.ts"

const Law = workflowNamed("Law")
const child = (key: string) => Law.execute({ key })

/** Runs a workflow whose body depends on its key. The key "a" is the root. */
const startWorkflows = Effect.fnUntraced(function* (bodies: Record<string, () => WorkflowCode>) {
  const app = yield* scenario((key) => bodies[key]!())
  yield* app.work
  const remove = (key: string) =>
    app.call(Effect.flatMap(Law.executionId({ key }), (id) => WeftWorkflow.remove(Law, id)))
  return { ...app, remove, anew: inOrder(remove("a"), Effect.exit(app.result)) }
})

law("after a parent is removed and restarted, its descendants rerun only failed steps", function* ({ does, log }) {
  let account: WorkflowCode = Effect.fail("no account")
  const app = yield* startWorkflows({
    a: () => inOrder(child("ada"), child("team")),
    ada: () => does("ada"),
    team: () => inOrder(does("fee"), child("bob"), step("account", account), does("cyd")),
    bob: () => does("bob")
  })
  yield* inOrder(Effect.flip(app.result), app.anew)
  account = Effect.void
  yield* inOrder(app.anew, app.result, app.anew, app.result)
  assert.deepStrictEqual(log, ["ada", "fee", "bob", "cyd"])
})

law("after a parent is removed and restarted, a child reruns only if it was compensated", function* ({ does, log }) {
  let rest: WorkflowCode = Effect.void
  const app = yield* startWorkflows({
    a: () =>
      inOrder(
        Workflow.withCompensation(child("ada"), () => does("refund")),
        rest
      ),
    ada: () => does("pay")
  })
  yield* app.result
  rest = failingStep
  yield* app.anew
  assert.deepStrictEqual(log, ["pay", "refund"])
  rest = Effect.void
  yield* inOrder(app.anew, app.anew)
  assert.deepStrictEqual(log, ["pay", "refund", "pay"])
})

for (const keys of [
  ["team", "a"],
  ["a", "team"]
])
  law(`a compensated child's own child reruns after removing ${keys.join(", ")}`, function* ({ does, log }) {
    let rest: WorkflowCode = failingStep
    const app = yield* startWorkflows({
      a: () =>
        inOrder(
          Workflow.withCompensation(child("team"), () => does("refund")),
          rest
        ),
      team: () => child("bob"),
      bob: () => does("pay")
    })
    yield* inOrder(Effect.flip(app.result), Effect.forEach(keys, app.remove))
    rest = Effect.void
    yield* app.result
    assert.deepStrictEqual(log, ["pay", "refund", "pay"])
  })

law("a compensated child reruns even if the parent's first removal stopped halfway", function* ({ does, log }) {
  const app = yield* startWorkflows({
    a: () =>
      inOrder(
        Workflow.withCompensation(child("ada"), () => does("refund")),
        failingStep
      ),
    ada: () => does("pay")
  })
  yield* Effect.flip(app.result)
  const ref = ["Law", app.id] as const
  const { result } = yield* executions.find(ref)
  const rest = yield* executions.journal.entries({ prefix: [...ref, "owned"] })
  yield* app.remove("a")
  for (const [key, entry] of rest) yield* executions.journal.set(key, entry)
  yield* inOrder(executions.results.set(ref, result!), executions.ended.set(["Law", result!.at, app.id], "failure"))
  yield* app.anew
  assert.deepStrictEqual(log, ["pay", "refund", "pay", "refund"])
})

law("a child can be removed only after all its ancestors have ended", function* ({ does, log }) {
  const app = yield* startWorkflows({
    a: () => inOrder(child("team"), signal("go")),
    team: () => child("bob"),
    bob: () => does("pay")
  })
  yield* inOrder(app.start, wait3s)
  for (const key of ["team", "bob"])
    assert.include((yield* Effect.flip(app.remove(key))).message, `belongs to execution ${app.id} of workflow "Law"`)
  yield* inOrder(app.send("go"), app.result)
  assert.isTrue(yield* app.remove("bob"))
  yield* app.call(child("bob"))
  assert.deepStrictEqual(log, ["pay", "pay"])
})

law("a removed grandchild restarts from scratch, and its parent reruns no step", function* ({ does, log }) {
  let account: WorkflowCode = Effect.fail("no account")
  const app = yield* startWorkflows({
    a: () => child("team"),
    team: () => inOrder(does("fee"), child("bob")),
    bob: () => inOrder(does("check"), step("account", account))
  })
  yield* Effect.flip(app.result)
  account = Effect.void
  yield* inOrder(app.remove("bob"), app.anew, app.result)
  assert.deepStrictEqual(log, ["fee", "check", "check"])
})

law("removing one of a child's two parents leaves the child with the parent that owns it", function* ({ does }) {
  const app = yield* startWorkflows({ a: () => child("ada"), b: () => child("ada"), ada: () => does("pay") })
  const parents = executions.parents(["Law", yield* Law.executionId({ key: "ada" })])
  yield* inOrder(app.result, app.call(child("b")), app.remove("b"))
  assert.deepStrictEqual(yield* parents, { all: [["Law", app.id]], owner: ["Law", app.id] })
})

for (const [what, deletion] of [
  ["a reset", Migrations.reset()],
  ["a drop of the journal", Migrations.drop(executions.journal.name)]
] as const)
  law(`a caller that waits for a result dies after ${what}`, function* ({ elsewhere }) {
    const app = yield* scenario(() => signal("never"))
    const waiting = yield* Effect.forkChild(app.result)
    yield* inOrder(wait3s, elsewhere<unknown, unknown>(deletion), wait3s)
    assert.isDefined(waiting.pollUnsafe())
    assert.match(String(yield* Fiber.await(waiting)), /removed|dropped/)
  })
