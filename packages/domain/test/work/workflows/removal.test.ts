/**
 * Tests `WeftWorkflow.remove`, which deletes one ended execution, so that its idempotency key can start a new one. Its
 * children keep their keys and their finished steps, unless they were compensated. `anew` removes the root and runs it
 * again. The other helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { Workflow } from "effect/workflow"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, step, workflowNamed } from "../../support/workflows/support.ts"
import { all, aWhile, fails, law, type Code } from "./laws.ts"

const Law = workflowNamed("Law")
const child = (key: string) => Law.execute({ key })

/** Runs a workflow whose body depends on its key. The key "a" is the root. */
const startWorkflows = Effect.fnUntraced(function* (bodies: Record<string, () => Code>) {
  const app = yield* scenario((key) => bodies[key]!())
  yield* app.work
  const remove = (key: string) =>
    app.call(Effect.flatMap(Law.executionId({ key }), (id) => WeftWorkflow.remove(Law, id)))
  return { ...app, remove, anew: all(remove("a"), Effect.exit(app.result)) }
})

law("after a parent is removed and restarted, its descendants rerun only failed steps", function* ({ does, log }) {
  let account: Code = Effect.fail("no account")
  const app = yield* startWorkflows({
    a: () => all(child("ada"), child("team")),
    ada: () => does("ada"),
    team: () => all(does("fee"), child("bob"), step("account", account), does("cyd")),
    bob: () => does("bob")
  })
  yield* all(Effect.flip(app.result), app.anew)
  account = Effect.void
  yield* all(app.anew, app.result, app.anew, app.result)
  assert.deepStrictEqual(log, ["ada", "fee", "bob", "cyd"])
})

law("after a parent is removed and restarted, a child reruns only if it was compensated", function* ({ does, log }) {
  let rest: Code = Effect.void
  const app = yield* startWorkflows({
    a: () =>
      all(
        Workflow.withCompensation(child("ada"), () => does("refund")),
        rest
      ),
    ada: () => does("pay")
  })
  yield* app.result
  rest = fails
  yield* app.anew
  assert.deepStrictEqual(log, ["pay", "refund"])
  rest = Effect.void
  yield* all(app.anew, app.anew)
  assert.deepStrictEqual(log, ["pay", "refund", "pay"])
})

for (const keys of [
  ["team", "a"],
  ["a", "team"]
])
  law(`a compensated child's own child reruns after removing ${keys.join(", ")}`, function* ({ does, log }) {
    let rest: Code = fails
    const app = yield* startWorkflows({
      a: () =>
        all(
          Workflow.withCompensation(child("team"), () => does("refund")),
          rest
        ),
      team: () => child("bob"),
      bob: () => does("pay")
    })
    yield* all(Effect.flip(app.result), Effect.forEach(keys, app.remove))
    rest = Effect.void
    yield* app.result
    assert.deepStrictEqual(log, ["pay", "refund", "pay"])
  })

law("a compensated child reruns even if the parent's first removal stopped halfway", function* ({ does, log }) {
  const app = yield* startWorkflows({
    a: () =>
      all(
        Workflow.withCompensation(child("ada"), () => does("refund")),
        fails
      ),
    ada: () => does("pay")
  })
  yield* Effect.flip(app.result)
  const ref = ["Law", app.id] as const
  const { result } = yield* executions.find(ref)
  const rest = yield* executions.journal.entries({ prefix: [...ref, "owned"] })
  yield* app.remove("a")
  for (const [key, entry] of rest) yield* executions.journal.set(key, entry)
  yield* all(executions.results.set(ref, result!), executions.ended.set(["Law", result!.at, app.id], "failure"))
  yield* app.anew
  assert.deepStrictEqual(log, ["pay", "refund", "pay", "refund"])
})

law("a child can be removed only after all its ancestors have ended", function* ({ does, log }) {
  const app = yield* startWorkflows({
    a: () => all(child("team"), signal("go")),
    team: () => child("bob"),
    bob: () => does("pay")
  })
  yield* all(app.start, aWhile)
  for (const key of ["team", "bob"])
    assert.include((yield* Effect.flip(app.remove(key))).message, `belongs to execution ${app.id} of workflow "Law"`)
  yield* all(app.send("go"), app.result)
  assert.isTrue(yield* app.remove("bob"))
  yield* app.call(child("bob"))
  assert.deepStrictEqual(log, ["pay", "pay"])
})

law("a removed grandchild restarts from scratch, and its parent reruns no step", function* ({ does, log }) {
  let account: Code = Effect.fail("no account")
  const app = yield* startWorkflows({
    a: () => child("team"),
    team: () => all(does("fee"), child("bob")),
    bob: () => all(does("check"), step("account", account))
  })
  yield* Effect.flip(app.result)
  account = Effect.void
  yield* all(app.remove("bob"), app.anew, app.result)
  assert.deepStrictEqual(log, ["fee", "check", "check"])
})

law("removing one of a child's two parents leaves the child with the parent that owns it", function* ({ does }) {
  const app = yield* startWorkflows({ a: () => child("ada"), b: () => child("ada"), ada: () => does("pay") })
  const parents = executions.parents(["Law", yield* Law.executionId({ key: "ada" })])
  yield* all(app.result, app.call(child("b")), app.remove("b"))
  assert.deepStrictEqual(yield* parents, { all: [["Law", app.id]], owner: ["Law", app.id] })
})
