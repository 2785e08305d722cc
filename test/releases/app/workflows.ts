/** A workflow with two steps, and a signal and a sleep between them. */
import { Effect, Layer, Option, Schema } from "effect"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { until } from "../../../packages/domain/test/support/until.ts"
import { Task } from "./api.ts"
import { type Feature, handle, has, taskOf } from "./Feature.ts"
import { Sample, sampleOf } from "./samples.ts"

const Order = Workflow.make("Order", {
  payload: Task.fields,
  idempotencyKey: ({ batch, name }) => `${batch} ${name}`,
  success: Schema.Array(Sample)
})
const Paid = DurableDeferred.make("paid", { success: Sample })

const engine = Layer.suspend(() => WeftWorkflow.layer())

const worker = (beforeStep: Effect.Effect<void> = Effect.void) =>
  Order.toLayer(
    Effect.fnUntraced(function* (task) {
      const step = (name: string) => {
        const run = Effect.andThen(beforeStep, Effect.orDie(handle({ ...task, name: `${task.name} ${name}` })))
        return Activity.make({ name, success: Sample, execute: Effect.as(run, task.sample) })
      }
      const reserved = yield* step("reserve")
      const paid = yield* DurableDeferred.await(Paid)
      yield* DurableClock.sleep({ name: "pack", duration: 10, inMemoryThreshold: 0 })
      return [reserved, paid, yield* step("ship")]
    })
  ).pipe(Layer.provideMerge(engine))

const pay = Effect.fnUntraced(function* (payload: Task) {
  const token = yield* DurableDeferred.tokenFromPayload(Paid, { workflow: Order, payload })
  yield* DurableDeferred.succeed(Paid, { token, value: payload.sample })
})

/** How far the writer takes each execution. */
const states = ["completed", "paid", "suspended", "started"]

export const workflows: Feature = {
  tasks: states.flatMap((state) => [`${state} reserve`, `${state} ship`]),
  write: Effect.fnUntraced(function* (batch) {
    yield* Effect.gen(function* () {
      for (const state of ["completed", "paid", "suspended"])
        yield* until(Order.poll(yield* Order.execute(taskOf(batch, state), { discard: true })), Option.isSome)
      yield* pay(taskOf(batch, "completed"))
      yield* Order.execute(taskOf(batch, "completed"))
    }).pipe(Effect.provide(worker()))
    const start = Order.execute(taskOf(batch, "started"), { discard: true })
    yield* Effect.provide(Effect.andThen(pay(taskOf(batch, "paid")), start), engine)
  }),
  takers: (hang) => [Layer.launch(worker(hang))],
  work: (batch) =>
    Effect.forEach(["suspended", "started"], (state) => pay(taskOf(batch, state))).pipe(
      Effect.andThen(Effect.never),
      Effect.provide(worker())
    ),
  check: (batches) =>
    Effect.gen(function* () {
      for (const batch of batches)
        for (const state of states) yield* has(Order.execute(taskOf(batch, state)), Array(3).fill(sampleOf(batch)))
    }).pipe(Effect.provide(engine))
}
