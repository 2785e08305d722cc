/** A shop whose workflows can be in every state, for the tests of the tools that show them. */
import { Clock, Effect, Exit, Layer, Option, Schedule, Schema, Scope } from "effect"
import { ClusterSchema } from "effect/cluster"
import { TestClock } from "effect/testing"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { DCounter, DMap, Sessions, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as Workflows from "@weft/domain/internal/Workflows"
import { StoreError, Unavailable } from "@weft/domain/StoreError"

export const stock = DCounter.make("stock")

/** How often each step of each order has committed. */
const done = DMap.make("done", { key: Schema.Tuple([Schema.String, Schema.String]), value: Schema.Int })

/** The prefix of `order` determines where the execution gets stuck. */
export const Order = Workflow.make("Order", {
  payload: { order: Schema.String },
  idempotencyKey: ({ order }) => order,
  success: Schema.String,
  error: Schema.String
}).annotate(Workflow.SuspendOnFailure, true)

/** A workflow with a bug, whose compensation needs the bank. */
export const Return = Workflow.make("Return", {
  payload: { order: Schema.String },
  idempotencyKey: ({ order }) => order
}).annotate(Workflow.CaptureDefects, true)

/** The payload of its child differs at each replay. */
export const Refill = Workflow.make("Refill", {
  payload: { order: Schema.String },
  idempotencyKey: ({ order }) => order,
  error: Schema.String
}).annotate(Workflow.SuspendOnFailure, true)

const Payment = Workflow.make("Payment", {
  payload: { order: Schema.String, request: Schema.Int },
  idempotencyKey: ({ order }) => order,
  error: Schema.String
})
let requests = 0

const Shipment = Workflow.make("Shipment", { payload: { order: Schema.String }, idempotencyKey: ({ order }) => order })

const Approval = DurableDeferred.make("approval", { success: Schema.String })

const counted = (name: string, order: string, before: Effect.Effect<void, StoreError, any> = Effect.void) =>
  Activity.make({
    name,
    execute: Effect.andThen(
      before as Effect.Effect<void, StoreError, Tx.Transaction>, // The cast is right, because `Tx.transact` follows.
      done.modifyAt([order, name], (count) => Option.some(Option.getOrElse(count, () => 0) + 1))
    ).pipe(Tx.transact, Effect.asVoid, Effect.orDie)
  }).annotate(ClusterSchema.WithTransaction, true)

export const approve = Effect.fnUntraced(function* (order: string) {
  const token = yield* DurableDeferred.tokenFromPayload(Approval, { workflow: Order, payload: { order } })
  yield* DurableDeferred.succeed(Approval, { token, value: "Ada" })
})

interface Bank {
  isFixed: boolean
  /** How many charges run now, and the most that ever did. */
  active: number
  peak: number
}

const charge = (bank: Bank, order: string) =>
  Effect.suspend(() => {
    if (!bank.isFixed && order.startsWith("declined")) return Effect.fail(`The card of ${order} was declined`)
    if (!bank.isFixed && order.startsWith("slow")) return Effect.never
    if (!bank.isFixed && order.startsWith("outage"))
      return Effect.die(new StoreError({ reason: new Unavailable({ message: "The ledger does not answer" }) }))
    bank.peak = Math.max(bank.peak, ++bank.active)
    return Effect.map(Effect.replicateEffect(Effect.yieldNow, 200), () => {
      bank.active--
      return `receipt of ${order}`
    })
  })

const limit = Effect.as(DurableClock.sleep({ name: "limit", duration: "3 days" }), "nobody")

const workers = (bank: Bank, options?: WeftWorkflow.Options) =>
  Layer.mergeAll(
    Order.toLayer(
      Effect.fnUntraced(function* ({ order }) {
        const inStock = order.startsWith("rare") ? Effect.flatMap(stock.get, (left) => Tx.check(left > 0)) : undefined
        yield* Workflow.withCompensation(counted("reserve", order, inStock), () => counted("release", order))
        const pay = Activity.make({
          name: "charge",
          success: Schema.String,
          error: Schema.String,
          execute: charge(bank, order)
        })
        if (order.endsWith("hourly")) return yield* Activity.retry(pay, { schedule: Schedule.spaced("1 hour") })
        const receipt = yield* Activity.retry(pay, { times: 1 }).pipe(
          Effect.tapError(() => (order.endsWith("alert") ? counted("alert", order) : Effect.void))
        )
        if (order.startsWith("large")) {
          const effects = [DurableDeferred.await(Approval), limit] as const
          yield* DurableDeferred.raceAll({ name: "decision", success: Schema.String, error: Schema.Never, effects })
        }
        yield* Shipment.execute({ order })
        return receipt
      })
    ),
    Shipment.toLayer(({ order }) => counted("ship", order)),
    Refill.toLayer(({ order }) => Payment.execute({ order, request: requests++ })),
    Payment.toLayer(({ order }) =>
      Activity.make({ name: "charge", error: Schema.String, execute: Effect.asVoid(charge(bank, order)) })
    ),
    Return.toLayer(() => {
      const execute = Effect.suspend(() => (bank.isFixed ? Effect.void : Effect.die("The bank is closed")))
      const refund = Activity.make({ name: "refund", execute })
      return Effect.andThen(
        Workflow.withCompensation(Effect.void, () => refund),
        Effect.die("no label")
      )
    })
  ).pipe(Layer.provideMerge(WeftWorkflow.layer({ grace: 0, ...options })))

/** Waits until an order is in a state, and waits for no shipment. */
export const reaches = Effect.fnUntraced(function* (
  order: string,
  state: Workflows.State,
  workflow: Workflow.Any = Order
) {
  const [found] = Workflows.among(["workflow/journal", `workflow/runs/${workflow._tag}`])
  const look = Workflows.show(found!, yield* workflow.executionId({ order }))
  const isThere = (it: Effect.Success<typeof look>) =>
    it?.state === state && !it.timeline.some(({ kind, outcome }) => kind === "child" && outcome === "waiting")
  const isBegun = (it: Effect.Success<typeof look>) => state !== "running" || it!.timeline.length > 0
  yield* Effect.repeat(look, { until: (it) => isThere(it) && isBegun(it), schedule: Schedule.spaced(10) })
})

/** Starts workers and orders. The clock of the workers stands still, so they retry nothing by themselves. */
export const openShop = Effect.fnUntraced(function* (
  backend: Layer.Layer<Backend, unknown>,
  orders: Readonly<Record<string, Workflows.State>>,
  { isFixed = false, ...options }: WeftWorkflow.Options & { readonly isFixed?: boolean } = {}
) {
  const bank: Bank = { isFixed, active: 0, peak: 0 }
  const [clock, scope] = [yield* TestClock.make(), yield* Scope.fork(yield* Effect.scope)]
  // Other processes must not think that the workers' backoffs have ended, however slow the test is.
  yield* clock.setTime((yield* Clock.currentTimeMillis) + 100_000)
  const context = yield* Layer.buildWithScope(
    Layer.provideMerge(workers(bank, options), Store.layer(backend)),
    scope
  ).pipe(Effect.provideService(Clock.Clock, clock), Effect.provideService(Sessions.Lease, "1 day"))
  const call = Effect.provideContext(context)
  for (const order of Object.keys(orders))
    yield* Effect.provideService(call(Order.execute({ order }, { discard: true })), Clock.Clock, clock)
  for (const [order, state] of Object.entries(orders)) yield* call(reaches(order, state))
  const steps = (order: string) =>
    Effect.map(call(done.entries({ prefix: [order] })), (all) => all.map(([[, step], count]) => `${step} ${count}`))
  return { bank, call, steps, clock, stop: Scope.close(scope, Exit.void) }
})
