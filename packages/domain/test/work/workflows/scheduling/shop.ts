/**
 * The harness for the tests of `WeftWorkflow.withScheduling`. A *shop* is a workflow that takes its scheduling from the
 * key of each execution. The first word of a key is its customer, and a last word such as `!-1` is its priority.
 *
 * For example, the key "a urgent !-1" has the group "a" and the priority -1. In this test, it waits for the run of
 * "a 0", and overtakes "a 1" and "a 2". Each worker has four slots, unless a test says otherwise.
 *
 * ```ts
 * const { app, secondsUntilEnd, startMany } = yield* openShop(() => timedStep())
 * yield* Effect.all([app.work, startMany("a", 3), wait3s])
 * assert.strictEqual(yield* secondsUntilEnd("a urgent !-1"), 7 + 10)
 * ```
 */
import { Effect, Option } from "effect"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { scenario, step } from "../../../support/workflows/support.ts"
import { inOrder, millisOf, type WorkflowCode } from "../laws.ts"

export type Scheduling = ReturnType<Parameters<typeof WeftWorkflow.withScheduling>[1]>

const priorityOf = (key: string) => (key.includes("!") ? Number(key.split("!")[1]) : undefined)
/** Schedules an execution by its priority alone. */
export const byPriority = (key: string): Scheduling => ({ priority: priorityOf(key) })
/** Also puts it into the group of its customer. By default, a group runs one execution at a time. */
export const byCustomer =
  (concurrency?: number) =>
  (key: string): Scheduling => ({ group: { key: key.split(" ")[0]!, concurrency }, ...byPriority(key) })

export const range = (length: number) => Array.from({ length }, (_, i) => i)
/** A step that takes 10 seconds by default. */
export const timedStep = (name = "work", millis = 10_000) => step(name, Effect.sleep(millis))

/** Makes a workflow, named "Law" by default, whose function is `body`. No worker runs yet. */
export const openShop = Effect.fnUntraced(function* (
  body: (key: string) => WorkflowCode,
  scheduling: (key: string) => Scheduling = byCustomer(),
  options?: Parameters<typeof scenario>[1]
) {
  const app = yield* scenario(body, { concurrency: 4, ...options })
  const workflow = WeftWorkflow.withScheduling(app.workflow, ({ key }) => scheduling(key))
  const start = (key: string) => app.call(workflow.execute({ key }, { discard: true }))
  const get = (key: string) =>
    Effect.flatMap(workflow.executionId({ key }), (id) => app.call(WeftWorkflow.get(workflow, id)))
  return {
    /** Starts workers, and signals or interrupts the execution "a". It does not know of the scheduling. */
    app,
    /** The workflow with the scheduling. */
    workflow,
    start,
    /** Starts "NAME 0", "NAME 1" and so on. Each key ends with `end`. */
    startMany: (name: string, count: number, end = "") =>
      Effect.forEach(range(count), (i) => start(`${name} ${i}${end}`)),
    /** Starts an execution unless it exists, and waits for its end. Returns how long that took. */
    secondsUntilEnd: (key: string) =>
      Effect.map(millisOf(Effect.exit(app.call(workflow.execute({ key })))), (millis) => Math.round(millis / 1_000)),
    get: (key: string) => Effect.map(get(key), Option.getOrUndefined),
    stateOf: (key: string) => Effect.map(get(key), (it) => Option.getOrUndefined(it)?.state)
  }
})
export type Shop = Effect.Success<ReturnType<typeof openShop>>

/** `counted` makes a step of 10 seconds. `gauge` says how many of these run now, and how many have run at most. */
export const makeGauge = () => {
  const gauge = { now: 0, most: 0 }
  const enter = Effect.sync(() => (gauge.most = Math.max(gauge.most, ++gauge.now)))
  const leave = Effect.sync(() => gauge.now--)
  return { gauge, counted: (name: string) => step(name, Effect.ensuring(inOrder(enter, Effect.sleep(10_000)), leave)) }
}
