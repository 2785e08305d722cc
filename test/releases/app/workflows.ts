/** A workflow with two steps, and a signal and a sleep between them. */
import { Effect, Layer, Option, Schema } from "effect"
import { SocketServer } from "effect/socket"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { until } from "../../../packages/domain/test/support/until.ts"
import { Task } from "./api.ts"
import { type Feature, generousMillis, handle, has, taskOf } from "./Feature.ts"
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

/** Starts a server and its typed client. 634d63edc and 8045a955e lack `ServerWorkflow`. */
const remoteOrder = Effect.gen(function* () {
  const ServerWorkflow = yield* Effect.promise(() => import("@weft/server/ServerWorkflow"))
  const api = { order: ServerWorkflow.make(Order, { signals: { paid: Paid } }) }
  const server = StoreServer.layerWith(api, { port: 0, handshakeTimeout: generousMillis, maxQueueTime: generousMillis })
  const { address } = yield* Effect.provide(
    SocketServer.SocketServer,
    yield* Layer.build(Layer.provide(server, engine))
  )
  const client = yield* Layer.build(Client.layer(api, `weft://${address}`, { timeout: generousMillis }))
  return { order: Collections.remote(api).order, use: Effect.provideContext(client) }
})

/** Only `write` and `inspect` need the typed client, so any release can do the work between them. */
export const remoteWorkflows: Feature = {
  tasks: ["remote reserve", "remote ship"],
  write: Effect.fnUntraced(function* (batch) {
    const [{ order, use }, task] = [yield* remoteOrder, taskOf(batch, "remote")]
    yield* use(Effect.flatMap(order.start(task), (id) => order.signal(id, "paid", task.sample)))
  }),
  inspect: Effect.fnUntraced(function* (batch) {
    const [{ order, use }, id] = [yield* remoteOrder, yield* Order.executionId(taskOf(batch, "remote"))]
    yield* has(use(order.awaitResult(id)), Array(3).fill(sampleOf(batch)))
  }),
  work: () => Layer.launch(worker()),
  check: (batches) =>
    Effect.provide(
      Effect.forEach(batches, (batch) => Order.execute(taskOf(batch, "remote"))),
      engine
    )
}
