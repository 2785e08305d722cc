/**
 * A workflow step with `PostgresTx`, nested in another transactional step, keeps its SQL transactional or is refused.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Logger, Option, Schema } from "effect"
import { SqlClient } from "effect/sql/SqlClient"
import { Activity, Workflow } from "effect/workflow"
import { Tx } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { clientLayer, locationAt, storeLayer } from "./support.ts"

const Order = Workflow.make("Order", { payload: {}, idempotencyKey: () => "a", error: Schema.String })

const step = <R>(name: string, transactor: WeftWorkflow.Transactor, execute: Effect.Effect<void, string, R>) =>
  Activity.make({ name, error: Schema.String, execute }).annotate(WeftWorkflow.Transact, transactor)

const book = (what: string) =>
  SqlClient.use((sql) => Effect.asVoid(Effect.orDie(sql`insert into bookings values (${what})`)))

onPostgres("a step with PostgresTx inside a transactional step", (on) => {
  it.live("is refused inside Tx.transact, and is a savepoint once the outer step has PostgresTx", () => {
    let outer: WeftWorkflow.Transactor = Tx.transact
    const debit = step("debit", PostgresTx.transact, Effect.andThen(book("debit"), Effect.fail("overdrawn")))
    const pay = Effect.catch(debit, () => step("invoice", PostgresTx.transact, book("invoice")))
    const layer = Order.toLayer(() => step("pay", outer, pay)).pipe(
      Layer.provideMerge(WeftWorkflow.layer()),
      Layer.provideMerge([storeLayer(locationAt(on.url())), clientLayer(on.url())]),
      Layer.provide(Logger.layer([]))
    )
    return Effect.gen(function* () {
      const sql = yield* SqlClient
      yield* sql`create table bookings (what text)`
      const id = yield* Order.execute({}, { discard: true })
      const execution = Effect.map(WeftWorkflow.get(Order, id), Option.getOrThrow)
      const { failure } = yield* Tx.transact(
        Effect.tap(execution, ({ state }) => Tx.check(state === "failed" || state === "ended"))
      )
      assert.include(failure, "Give both the same WeftWorkflow.Transact")
      outer = PostgresTx.transact
      yield* Effect.andThen(Order.resume(id), Order.execute({}))
      assert.deepStrictEqual(yield* sql`select what from bookings`.values, [["invoice"]])
    }).pipe(Effect.provide(layer))
  })
})
