/** A process that runs orders until it is killed: `orderWorker.ts URL`. Its parent uses the same definitions. */
import { PgClient } from "@effect/sql-pg"
import { Effect, Layer, Logger, Option, Redacted, Schema } from "effect"
import { ClusterSchema } from "effect/cluster"
import { SqlClient } from "effect/sql"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { Backends, PostgresTx } from "@weft/backends"
import { DMap, DSet, Sessions, Store, Tx } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"

export const leaseMillis = 4_000

const { Boolean, Int, String: Text } = Schema

/** How often each transactional step of each order has committed. */
export const commits = DMap.make("commits", { key: Schema.Tuple([Int, Text]), value: Int })
/** The orders whose goods have arrived. */
export const inStock = DSet.make("in stock", { value: Int })

export const Approval = DurableDeferred.make("approval", { success: Boolean })
export const Order = Workflow.make("Order", {
  payload: { order: Int },
  success: Text,
  error: Text,
  idempotencyKey: ({ order }) => `${order}`
})

/** Its step tells the parent that it has begun, and hangs in the first process that runs it. */
export const Victim = Workflow.make("Victim", { payload: {}, idempotencyKey: () => "" })

const count = (order: number, name: string) =>
  Effect.flatMap(commits.get([order, name]), (before) =>
    commits.set([order, name], Option.getOrElse(before, () => 0) + 1)
  )

const transactional = (
  order: number,
  name: string,
  first: Effect.Effect<void, unknown, Store | Tx.Transaction> = Effect.void
) =>
  Activity.make({ name, execute: Effect.orDie(Tx.transact(Effect.andThen(first, count(order, name)))) }).annotate(
    ClusterSchema.WithTransaction,
    true
  )

/** With SQL, this step also inserts a row. */
const book = Effect.fnUntraced(function* (order: number) {
  const sql = Option.getOrUndefined(yield* Effect.serviceOption(SqlClient.SqlClient))
  if (sql === undefined) return yield* transactional(order, "book")
  const execute = Effect.orDie(Effect.andThen(sql`insert into bookings values (${order})`, count(order, "book")))
  yield* Activity.make({ name: "book", execute }).annotate(WeftWorkflow.Transact, PostgresTx.transact)
})

const orders = Order.toLayer(
  Effect.fnUntraced(function* ({ order }) {
    yield* Workflow.withCompensation(book(order), () => transactional(order, "cancel"))
    const reserve = transactional(order, "reserve", Effect.flatMap(inStock.has(order), Tx.check))
    yield* Workflow.withCompensation(reserve, () => transactional(order, "release"))
    yield* Activity.make({ name: "charge", execute: Effect.sleep(200) })
    yield* DurableClock.sleep({ name: "cool off", duration: 1_100 })
    const limit = Effect.as(DurableClock.sleep({ name: "limit", duration: "1 day" }), false)
    const effects = [DurableDeferred.await(Approval), limit] as const
    if (!(yield* DurableDeferred.raceAll({ name: "decision", success: Boolean, error: Schema.Never, effects })))
      return yield* Effect.fail("refused")
    yield* transactional(order, "ship")
    return "shipped"
  })
)

const hang = Effect.gen(function* () {
  yield* Tx.transact(count(-1, "hang"))
  if (Option.getOrThrow(yield* commits.get([-1, "hang"])) > 1) return
  process.send!("hangs")
  return yield* Effect.never
})

export const workers = Layer.merge(
  orders,
  Victim.toLayer(() => Activity.make({ name: "hang", execute: Effect.orDie(hang) }))
)

export const servicesAt = (address: string) =>
  Layer.merge(
    Store.layer(Backends.layer(address)),
    address.startsWith("postgres") ? PgClient.layer({ url: Redacted.make(address) }) : Layer.empty
  )

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  const layer = workers.pipe(Layer.provide(WeftWorkflow.layer()), Layer.provide(servicesAt(process.argv[2]!)))
  await Effect.andThen(
    Effect.sync(() => process.send!("ready")),
    Effect.never
  ).pipe(
    Effect.provide(layer),
    Effect.provideService(Sessions.Lease, leaseMillis),
    Effect.provideService(Logger.LogToStderr, true),
    Effect.runPromise
  )
}
