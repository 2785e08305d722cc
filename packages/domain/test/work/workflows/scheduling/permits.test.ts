/**
 * A group of `WeftWorkflow.withScheduling` has `concurrency` permits. An execution holds one while it runs, and not
 * while it is suspended.
 *
 * For example, the execution "a" sleeps for a day. That frees its permit, so "a next" ends after its own 10 seconds. If
 * "a" instead sleeps for 600 seconds inside a step, it keeps running, and "a next" ends after 610.
 *
 * In the key "a x !-1" of an execution, "a" is the customer, whose group has one permit by default, and -1 is the
 * priority. `timedStep` takes 10 seconds of simulated time, and `app.work` starts a worker, with four slots by default
 * (`shop.ts`).
 */
import { assert } from "@effect/vitest"
import { Effect, Schedule, Stream } from "effect"
import { Activity } from "effect/workflow"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step } from "../../../support/workflows/support.ts"
import { failingStep, inOrder, law, wait3s, type WorkflowCode } from "../laws.ts"
import { byCustomer, makeGauge, openShop, range, type Shop, timedStep } from "./shop.ts"

law("one customer's batch does not delay another customer", function* () {
  const { app, secondsUntilEnd, startMany } = yield* openShop(() => timedStep())
  yield* Effect.all([app.work, startMany("big", 60)])
  assert.strictEqual(yield* secondsUntilEnd("small"), 10)
})

law("the limit holds across workers, and after wake-ups and interrupts", function* () {
  const { counted, gauge } = makeGauge()
  const body = Effect.onInterrupt(inOrder(counted("a"), sleep("s", 30_000), counted("b")), () =>
    Effect.orDie(counted("c"))
  )
  const { app, secondsUntilEnd, startMany } = yield* openShop(() => body, byCustomer(2))
  const [ids] = yield* Effect.all([startMany("a", 12), app.work, app.work])
  for (const i of [0, 3, 6, 9]) yield* Effect.delay(app.call(app.workflow.interrupt(ids[i]!)), 17_000)
  for (const i of range(12)) yield* secondsUntilEnd(`a ${i}`)
  assert.deepStrictEqual(gauge, { now: 0, most: 2 })
})

const day = 86_400_000

const idleBodies: Record<string, WorkflowCode> = {
  sleeps: sleep("s", day),
  "waits for a signal": signal("go"),
  "backs off": Activity.retry(failingStep, { schedule: Schedule.spaced(day) }),
  "has failed": inOrder(timedStep("same", 0), timedStep("same", 0)),
  "has stalled": Effect.die("a bug"),
  "polls with a long journal": Effect.forEach(range(99), (i) => inOrder(timedStep(`${i}`, 0), sleep(`${i}`, 5_000)))
}
for (const [what, body] of Object.entries(idleBodies))
  law(`an execution that ${what} holds no permit`, function* () {
    const { app, secondsUntilEnd, start } = yield* openShop((key) => (key === "a" ? body : timedStep()), byCustomer(), {
      escapes: true
    })
    yield* Effect.all([app.work, start("a"), Effect.sleep(202_500)])
    assert.strictEqual(yield* secondsUntilEnd("a next"), 10)
  })

law("a sleep inside a step holds its permit", function* () {
  const { app, secondsUntilEnd, start } = yield* openShop((key) =>
    key === "a" ? step("s", sleep("s", 600_000)) : timedStep()
  )
  yield* Effect.all([app.work, start("a")])
  assert.strictEqual(yield* secondsUntilEnd("a next"), 610)
})

law("a parent leaves its permit to its children, however many or quick", function* () {
  const child = (key: string) => shop.workflow.execute({ key: `a ${key}` })
  // The parents, by their keys. Each other execution is a child in the same group.
  const bodies: Record<string, () => WorkflowCode> = {
    "a many": () => Effect.forEach(range(30), (i) => child(`${i}`), { concurrency: 5 }),
    "a hasty": () => race(Effect.as(child("quick"), "in time"), Effect.as(sleep("limit", 900), "late")),
    "a nested": () => step("outer", child("inner"))
  }
  const shop: Shop = yield* openShop((key) => bodies[key]?.() ?? timedStep("work", key === "a quick" ? 0 : 1_000))
  yield* shop.app.work
  assert.isBelow(yield* shop.secondsUntilEnd("a many"), 33)
  assert.strictEqual(yield* shop.secondsUntilEnd("a nested"), 1)
  assert.strictEqual(yield* shop.app.call(shop.workflow.execute({ key: "a hasty" })), "in time")
})

law("a parent is not replayed for each child of another workflow, and soon frees its permit", function* () {
  const child = yield* scenario(() => timedStep("work", 500), { workflow: "Child", concurrency: 1 })
  let runs = 0
  const children = Effect.forEach(range(40), (i) => child.workflow.execute({ key: `${i}` }), { concurrency: 40 })
  const parent = inOrder(
    Effect.sync(() => runs++),
    children
  )
  const { app, secondsUntilEnd, start } = yield* openShop((key) => (key === "a" ? parent : Effect.void))
  yield* Effect.all([app.work, child.work, start("a")])
  assert.strictEqual(yield* secondsUntilEnd("a next"), 5)
  yield* secondsUntilEnd("a")
  assert.isAtMost(runs, 5)
})

law("an execution that waits for its group is ready, also if the group is paused", function* () {
  const { app, start, startMany, stateOf } = yield* openShop(() => timedStep())
  const queue = executions.queue("Law")
  yield* Effect.all([app.work, start("a"), startMany("a", 4), queue.group("b").pause, start("b"), wait3s])
  // The interrupt adds a second job, which follows the run.
  yield* app.interrupt
  assert.deepStrictEqual(yield* Effect.forEach(["a", "a 3", "b"], stateOf), ["running", "ready", "ready"])
  const count = (state: inspect.State) => app.call(Stream.runCount(WeftWorkflow.list(app.workflow, { state })))
  const found = inspect.of(executions, "Law")
  const { counts } = yield* inspect.summaryOf(found)
  assert.deepStrictEqual([yield* count("ready"), counts.ready, counts.running], [5, 5, 1])
  const first = yield* inspect.unended(found, "ready", { after: undefined, limit: 3 })
  const second = yield* inspect.unended(found, "ready", { after: first.last, limit: 3 })
  assert.sameMembers(
    [...first.rows, ...second.rows].map(({ payload }) => Object(payload).key),
    ["a 0", "a 1", "a 2", "a 3", "b"]
  )
})

law("an interrupt during a run takes no second permit", function* () {
  const { app, secondsUntilEnd, start } = yield* openShop(
    (key) => timedStep("work", key === "a" ? 60_000 : 10_000),
    byCustomer(2)
  )
  yield* Effect.all([app.work, start("a"), wait3s, app.interrupt])
  assert.strictEqual(yield* secondsUntilEnd("a next"), 10)
})

law("the counts of a group include its suspended executions", function* () {
  const { app, start } = yield* openShop(() => signal("go"))
  yield* Effect.all([app.work, start("a"), start("a urgent !-1"), wait3s])
  assert.deepInclude(yield* executions.queue("Law").group("a").counts, { delayed: 2, blocked: 0, active: 0 })
})
