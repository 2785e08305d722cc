/** The workflow of a recording: an execution that waits, with a step in its journal. The rules of `contents.ts` hold. */
import { strict as assert } from "node:assert"
import { Effect, Layer, Option, Schedule, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"

const Order = Workflow.make("Order", {
  payload: { id: Schema.String },
  idempotencyKey: ({ id }) => id,
  success: Schema.String
})
const Paid = DurableDeferred.make("paid", { success: Schema.Int })
const payload = { id: "first" }

/** If its step runs, the step returns `invoice`. */
const workerWith = (invoice: string) =>
  Order.toLayer(
    Effect.fnUntraced(function* () {
      const sent = yield* Activity.make({ name: "invoice", success: Schema.String, execute: Effect.succeed(invoice) })
      return `${sent}: ${yield* DurableDeferred.await(Paid)}`
    })
  ).pipe(Layer.provideMerge(WeftWorkflow.layer()))

/** For `weft workflow check`. */
export const workflows = Layer.suspend(() => workerWith("repeated"))

export const startWorkflow = Effect.gen(function* () {
  const id = yield* Order.execute(payload, { discard: true })
  yield* Effect.repeat(Order.poll(id), { until: Option.isSome, schedule: Schedule.spaced(10) })
}).pipe(Effect.provide(workerWith("recorded")))

/** Fails unless the execution continues without repeating its step. */
export const checkWorkflow = Effect.gen(function* () {
  const token = yield* DurableDeferred.tokenFromPayload(Paid, { workflow: Order, payload })
  yield* DurableDeferred.succeed(Paid, { token, value: 12 })
  assert.equal(yield* Order.execute(payload), "recorded: 12")
}).pipe(Effect.provide(workerWith("repeated")))
