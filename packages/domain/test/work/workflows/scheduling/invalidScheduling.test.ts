/**
 * If the function of `WeftWorkflow.withScheduling` throws or returns an invalid value, no execution starts.
 *
 * For example, a parent books something, and then starts a child whose function throws "no such customer". The parent
 * stops as failed, and does not cancel its booking. After a deploy has fixed the function, a resume starts the child.
 *
 * `openShop(body, scheduling)` makes a workflow. Its `app` starts workers, and acts on the execution "a" (`shop.ts`).
 */
import { assert } from "@effect/vitest"
import { Cause, Effect } from "effect"
import { executions, signal, transactional } from "../../../support/workflows/support.ts"
import { inOrder, law, wait3s, type WorkflowCode } from "../laws.ts"
import { openShop, type Scheduling } from "./shop.ts"

const noCustomer = (): never => {
  throw new Error("no such customer")
}

law("an invalid scheduling starts nothing, and its error says what is wrong", function* () {
  const results: ReadonlyArray<readonly [() => unknown, string]> = [
    [noCustomer, "no such customer"],
    [() => undefined, "must return a plain object"],
    [async () => ({ priority: 1 }), "must return a plain object"],
    [() => ({ group: { key: 17 } }), "key of a group must be a well-formed Unicode string, not 17"],
    [() => ({ group: {} }), "key of a group must be"],
    [() => ({ group: null }), "key of a group must be"],
    [() => ({ group: { key: "x".repeat(201) } }), "maxGroupCharacters"],
    [() => ({ group: { key: "a", concurrency: 0 } }), "concurrency of a group must be a whole number from 1"],
    [() => ({ group: { key: "a", rateLimit: { max: 1, per: 1 } } }), "no option `group.rateLimit`"],
    [() => ({ priority: 0.5 }), "from -1000 to 1000, not 0.5"],
    [() => ({ priority: 1_001 }), "from -1000 to 1000, not 1001"]
  ]
  for (const [result, text] of results) {
    const { start } = yield* openShop(() => Effect.void, result as () => Scheduling)
    const error = String(Cause.squash(yield* Effect.flip(Effect.sandbox(start("a")))))
    assert.include(error, 'An execution of "Law" was not started. Fix the function of withScheduling')
    assert.include(error, text)
  }
  assert.deepStrictEqual([yield* executions.journal.keys(), yield* executions.queue("Law").list("waiting")], [[], []])
})

const asIs = (start: WorkflowCode) => start
for (const [where, around] of [
  ["its function", asIs],
  ["a transaction", (start: WorkflowCode) => transactional("t", start)]
] as const)
  law(`a parent fails without undoing anything if a child in ${where} has no valid scheduling`, function* (tools) {
    let scheduling: () => Scheduling = noCustomer
    const child = yield* openShop(
      () => Effect.void,
      () => scheduling(),
      { workflow: "Child" }
    )
    const start = around(child.workflow.execute({ key: "a" }, { discard: true }))
    const { app, get } = yield* openShop(() => inOrder(tools.undone(tools.does("book"), "cancel"), start, signal("go")))
    yield* Effect.all([app.work, child.app.work, app.start, wait3s])
    assert.include((yield* get("a"))!.failure, "no such customer")
    assert.deepStrictEqual([yield* app.state, yield* child.get("a")], ["failed", undefined])
    scheduling = () => ({})
    yield* Effect.all([app.resume, wait3s])
    // A replay does not call the function for a child that has started.
    scheduling = noCustomer
    yield* Effect.all([app.send("go"), app.result])
    assert.deepStrictEqual([tools.log, yield* child.stateOf("a")], [["book"], "ended"])
  })
