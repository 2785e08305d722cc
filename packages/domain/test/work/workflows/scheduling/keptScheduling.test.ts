/**
 * An execution gets its group and its priority when it starts, from `WeftWorkflow.withScheduling` or, for the priority,
 * from its parent. It keeps both, although the processes that wake it don't know that function, or have another by
 * then.
 *
 * For example, four executions start in a group with one permit, and sleep. A deploy then raises the limit to 3. The
 * four still run one at a time, and only new executions run three at a time.
 *
 * In the key "a x !-1" of an execution, "a" is the customer, whose group has one permit by default, and -1 is the
 * priority. `app.work` starts a worker. The other members of `app` act on the execution "a", without the scheduling
 * (`shop.ts`).
 */
import { assert } from "@effect/vitest"
import { Effect, Stream } from "effect"
import * as Archive from "../../../../src/admin/archive/Archive.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { executions, signal, sleep } from "../../../support/workflows/support.ts"
import { inOrder, law, wait3s, type WorkflowCode } from "../laws.ts"
import { byCustomer, byPriority, makeGauge, openShop, range, type Shop } from "./shop.ts"

/** Each of these makes the suspended execution "a" run again. */
const wakeUps: Record<string, (shop: Shop) => WorkflowCode> = {
  "a signal": ({ app }) => app.send("go"),
  "an interrupt": ({ app }) => app.interrupt,
  "a resume after its job was cancelled": ({ app }) => inOrder(executions.queue("Law").cancel(app.id), app.resume),
  "a resume after its job was removed": ({ app }) => inOrder(executions.queue("Law").remove(app.id), app.resume),
  "a start after its job was removed": ({ app }) => inOrder(executions.queue("Law").remove(app.id), app.start),
  "an export and an import": ({ app }) =>
    Effect.gen(function* () {
      const collections = [executions.queue("Law"), executions.journal]
      yield* app.send("go")
      const lines = yield* Stream.runCollect(Archive.export(collections))
      yield* Stream.runDrain(Archive.import(collections, Stream.fromIterable(lines), { replace: true }))
    })
}
for (const [what, wake] of Object.entries(wakeUps))
  law(`an execution keeps its group and its priority after ${what}`, function* ({ log, note }) {
    const body = (key: string) => inOrder(note(key), key === "a" ? signal("go") : Effect.void)
    const shop = yield* openShop(body, (key) => ({ group: { key: "all" }, priority: key === "a" ? -1 : 0 }))
    const [worker] = yield* Effect.all([shop.app.work, shop.start("a"), wait3s])
    yield* Effect.all([worker.stop, shop.startMany("b", 3), wake(shop)])
    assert.deepInclude(yield* executions.queue("Law").group("all").counts, { waiting: 1, blocked: 3 })
    yield* Effect.all([shop.app.work, wait3s])
    assert.deepStrictEqual(log, ["a", "a", "b 0", "b 1", "b 2"])
  })

law("a child that starts again keeps its scheduling, unless it gets another payload", function* () {
  const ref = ["Child", "id"] as const
  /** Starts the child with a payload, and interrupts it. Returns the priority of its job. */
  const restart = Effect.fnUntraced(function* (json: string, priority: number) {
    const differenceFrom = (stored: unknown) => Effect.succeed(stored === json ? undefined : "it differs")
    const payload = {
      json,
      differenceFrom,
      isOtherThan: () => Effect.succeed(false),
      scheduling: Effect.succeed({ priority })
    }
    const earlier = (yield* executions.entry(ref, "start")) && ({ state: "stopped", child: ref } as const)
    yield* executions.startChild(ref, payload, { ref: ["Law", "parent"], isAwaited: true }, earlier)
    const { job } = yield* executions.find(ref)
    yield* executions.endAsInterrupted(ref, (yield* executions.entry(ref, "start"))!)
    return job!.priority
  }, Tx.transact)
  // The job of a start has the priority 2 * p + 1. So these are the priorities 1, 1 and 3.
  assert.deepStrictEqual([yield* restart("a", 1), yield* restart("a", 2), yield* restart("b", 3)], [3, 3, 7])
})

law("a child inherits the priority, unless it has its own, and never the group", function* () {
  const child = yield* openShop(() => signal("go"), byPriority, { workflow: "Child" })
  const starts = [
    child.app.workflow.execute({ key: "plain" }, { discard: true }),
    child.workflow.execute({ key: "unranked" }, { discard: true, detached: true }),
    child.workflow.execute({ key: "own !0" }, { discard: true })
  ]
  const { app, start } = yield* openShop(() => inOrder(...starts, signal("go")))
  yield* Effect.all([app.work, start("a !-3"), wait3s])
  const schedulingOf = (key: string) =>
    Effect.flatMap(child.workflow.executionId({ key }), (id) => executions.entry(["Child", id], "start"))
  assert.deepStrictEqual(
    (yield* Effect.forEach(["plain", "unranked", "own !0"], schedulingOf)).map((it) => it!.scheduling),
    [{ priority: -3 }, { priority: -3 }, { priority: 0 }]
  )
})

law("a deploy changes only new executions", function* () {
  const { counted, gauge } = makeGauge()
  let scheduling = byCustomer(1)
  const shop = yield* openShop(
    () => inOrder(sleep("s", 60_000), counted("a")),
    (key) => scheduling(key)
  )
  yield* Effect.all([shop.app.work, shop.startMany("a old", 4)])
  scheduling = byCustomer(3)
  for (const i of range(4)) yield* shop.secondsUntilEnd(`a old ${i}`)
  assert.strictEqual(gauge.most, 1)
  yield* Effect.all([shop.startMany("a new", 4), shop.secondsUntilEnd("a new 3")])
  assert.strictEqual(gauge.most, 3)
})
