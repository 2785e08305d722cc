/** Two releases of a workflow, for the tests of deploys. This file is also a module for `weft workflow check`. */
import { Clock, Effect, Exit, Layer, Schema, Scope } from "effect"
import { TestClock } from "effect/testing"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { Sessions, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { reaches } from "./shop.ts"

/** The prefix of `order` determines what the second release changes for the execution. */
export const Invoice = Workflow.make("Invoice", {
  payload: { order: Schema.String },
  idempotencyKey: ({ order }) => order,
  success: Schema.String
})

export const invoiceQueue = "workflow/runs/Invoice"

const Paid = DurableDeferred.make("paid")

/** The steps that have run, as `ORDER STEP`. */
export const ran: Array<string> = []

export const readsNothing = (): string => JSON.parse("null").total

const step = (order: string, name: string, before: Effect.Effect<unknown> = Effect.void) =>
  Activity.make({
    name,
    success: Schema.String,
    execute: Effect.andThen(
      before,
      Effect.as(
        Effect.sync(() => ran.push(`${order} ${name}`)),
        name
      )
    )
  })

/** A shell must not split it. */
export const oldName = "charge Ada's card"

const changed = (order: string) => {
  if (order.startsWith("renamed")) return step(order, "pay")
  if (order.startsWith("removed")) return Effect.succeed("free")
  return order.startsWith("buggy") ? Effect.sync(readsNothing) : step(order, oldName)
}

const releaseWith = (charge: typeof changed) =>
  Invoice.toLayer(({ order }) =>
    charge(order).pipe(
      Effect.tap(DurableDeferred.await(Paid)),
      Effect.tap(step(order, "ship", order.startsWith("broken") ? Effect.sync(readsNothing) : Effect.void))
    )
  )

export const first = releaseWith((order) => step(order, oldName))

export const workflows = releaseWith(changed)

/** Starts a worker. Its clock stands still, so it retries nothing by itself. */
export const deploy = Effect.fnUntraced(function* (backend: Layer.Layer<Backend, unknown>, code: typeof first) {
  const [clock, scope] = [yield* TestClock.make(), yield* Scope.fork(yield* Effect.scope)]
  // Other processes must not think that the worker's backoffs have ended, however slow the test is.
  yield* clock.setTime((yield* Clock.currentTimeMillis) + 100_000)
  const worker = code.pipe(
    Layer.provideMerge(WeftWorkflow.layer({ grace: 0 })),
    Layer.provideMerge(Store.layer(backend))
  )
  const context = yield* Layer.buildWithScope(worker, scope).pipe(
    Effect.provideService(Clock.Clock, clock),
    Effect.provideService(Sessions.Lease, "1 day")
  )
  const call = Effect.provideContext(context)
  const reach = (order: string, state: Parameters<typeof reaches>[1]) => call(reaches(order, state, Invoice))
  const start = (order: string) =>
    Effect.andThen(call(Invoice.execute({ order }, { discard: true })), reach(order, "suspended"))
  const pay = (order: string, exit: Exit.Exit<void> = Exit.void) =>
    Effect.flatMap(DurableDeferred.tokenFromPayload(Paid, { workflow: Invoice, payload: { order } }), (token) =>
      call(DurableDeferred.done(Paid, { token, exit }))
    )
  const resultOf = (order: string) => call(Invoice.execute({ order }))
  return { call, clock, pay, reach, resultOf, start, stop: Scope.close(scope, Exit.void) }
})

/** Starts orders with the first release, and pays them with the second. Waits until each has stalled or failed. */
export const stopOrders = Effect.fnUntraced(function* (
  backend: Layer.Layer<Backend, unknown>,
  ...orders: Array<string>
) {
  const old = yield* deploy(backend, first)
  yield* Effect.andThen(Effect.forEach(orders, old.start), old.stop)
  const app = yield* deploy(backend, workflows)
  for (const order of orders)
    yield* Effect.andThen(app.pay(order), app.reach(order, order.startsWith("broken") ? "failed" : "stalled"))
  return app
})
