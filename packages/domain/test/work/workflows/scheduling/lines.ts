/**
 * The harness for the tests of `open` in `WeftWorkflow.withScheduling`. The first word of an execution's idempotency key
 * is its open key. With `usual`, an execution logs that it begins, waits for the signal "go", and has a compensation.
 */
import { Effect, Stream } from "effect"
import { Workflow } from "effect/workflow"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { executions, loggedStep, signal, sleep } from "../../../support/workflows/support.ts"
import { inOrder, type WorkflowCode } from "../laws.ts"
import { openShop, type Scheduling } from "./shop.ts"

export type Open = Omit<NonNullable<Scheduling["open"]>, "key">

export const usual = (log: Array<string>) => (key: string) =>
  inOrder(
    Workflow.withCompensation(loggedStep(log, key), () =>
      Effect.andThen(sleep("undoing", 10_000), loggedStep(log, `undo ${key}`))
    ),
    signal("go")
  )

export const openLines = Effect.fnUntraced(function* (
  body: (key: string) => WorkflowCode,
  open: Open | ((key: string) => Open) = {},
  options?: Parameters<typeof openShop>[2]
) {
  const scheduling = (key: string) => ({
    open: { key: key.split(" ")[0]!, ...(typeof open === "function" ? open(key) : open) }
  })
  const shop = yield* openShop(body, scheduling, options)
  const { app, workflow } = shop
  const idOf = (key: string) => workflow.executionId({ key })
  const withId =
    <A, E, R>(use: (id: string) => Effect.Effect<A, E, R>) =>
    (key: string) =>
      Effect.flatMap(idOf(key), use)
  return {
    ...shop,
    withId,
    startAll: (...keys: Array<string>) => Effect.forEach(keys, shop.start),
    go: withId((id) => Tx.transact(executions.signal([workflow._tag, id], "go", { value: "go" }))),
    interrupt: withId((id) => app.call(workflow.interrupt(id))),
    /** The outcome of each execution, `waits` if it waits for its key, or else its state. */
    states: (...keys: Array<string>) =>
      Effect.forEach(keys, (key) =>
        Effect.map(shop.get(key), (it) => it?.outcome ?? (it?.waitsFor?.[0]?.kind === "key" ? "waits" : it?.state))
      ),
    listed: (options: Parameters<typeof WeftWorkflow.list>[1]) =>
      Effect.map(app.call(Stream.runCollect(WeftWorkflow.list(workflow, options))), (all) =>
        all.map(({ payload }) => payload._tag === "Some" && payload.value.key)
      )
  }
})
export type Lines = Effect.Success<ReturnType<typeof openLines>>

export const found = inspect.of(executions, "Law")
export const places = executions.places.map
export const aMinute = Effect.sleep("1 minute")
