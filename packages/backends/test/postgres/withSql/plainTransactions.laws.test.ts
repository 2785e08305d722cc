/** A plain transaction refuses the statements of Effect's SQL client that write, and lets all others pass. */
import { assert, it } from "@effect/vitest"
import { Cache, Cause, Deferred, Effect, Exit, Fiber, Layer, Logger, Option, Schema, Stream } from "effect"
import { ClusterSchema } from "effect/cluster"
import { SqlResolver, Statement } from "effect/sql"
import { Activity, Workflow } from "effect/workflow"
import { Pool } from "pg"
import { DJobs, Store, Tx } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { bothLayers, locationAt, makeTable, names } from "./support.ts"

type Table = Effect.Success<ReturnType<typeof makeTable>>
type Services = Layer.Success<ReturnType<typeof bothLayers>>

const mails = DJobs.make("mails", { value: Schema.String })

const assertRefused = <A, E, R>(self: Effect.Effect<A, E, R>, statement = "INSERT") =>
  Effect.map(Effect.exit(self), (exit) => {
    assert(Exit.isFailure(exit) && Cause.hasDies(exit.cause), `${statement} was not refused`)
    const { message, name } = Cause.squash(exit.cause) as Error
    assert.strictEqual(name, "SqlWriteInTransaction")
    for (const part of [`(${statement})`, "PostgresTx.transact", "Tx.outside"]) assert.include(message, part)
  })

onPostgres("SQL in a plain transaction", (on) => {
  const test = (name: string, body: (table: Table) => Effect.gen.Return<void, unknown, Services>) =>
    it.live(name, () => {
      const location = locationAt(on.url())
      return Effect.provide(Effect.flatMap(makeTable(location), Effect.fnUntraced(body)), bothLayers(location))
    })

  test("refuses each statement that writes, however it is sent", function* ({ insert, rows, sql, table }) {
    yield* insert("a")
    const call = yield* mails.toSql("hello")
    const writes: ReadonlyArray<readonly [string, Effect.Effect<unknown, unknown>]> = [
      ["INSERT", insert("b")],
      ["UPDATE", sql`Update ${table} set name = 'b'`],
      ["DELETE", sql`\n  -- why\n /* who,\n when */ DELETE from ${table}`],
      ["MERGE", sql`merge into ${table} using (select 1) as one on true when matched then delete`],
      ["toSql", sql.unsafe(call.text, call.values)],
      ["toSql", sql(call.strings, ...call.values)],
      ["INSERT", insert("b").raw],
      ["INSERT", insert("b").values],
      ["INSERT", insert("b").unprepared],
      ["INSERT", Stream.runDrain(insert("b").stream)],
      ["INSERT", sql.batch([sql`select 1`, insert("b")])],
      ["INSERT", sql.withTransaction(insert("b"))]
    ]
    for (const [statement, write] of writes) yield* assertRefused(Tx.transact(write), statement)
    assert.deepStrictEqual(yield* rows, ["a"])
    assert.strictEqual((yield* mails.counts).waiting, 0)
  })

  test("refuses in each kind of body, which then writes nothing", function* ({ sql, write, written }) {
    const body = Effect.andThen(names.set("first", 1), write("a"))
    yield* assertRefused(Tx.fn("sell")(() => body)())
    yield* assertRefused(Tx.transactWith(body, { timeout: "1 minute" }))
    yield* assertRefused(Tx.transact(Tx.transact(body)))
    yield* assertRefused(Tx.transact(Tx.orElse(Tx.retry, () => body)))
    yield* assertRefused(Tx.transact(Effect.flatMap(Effect.forkChild(body), Fiber.join)))
    yield* assertRefused(Tx.transact(Effect.exit(body)))
    yield* assertRefused(Tx.transact(Effect.withTracerEnabled(body, false)))
    yield* assertRefused(Tx.explain(body))
    yield* assertRefused(sql.withTransaction(Tx.transact(write("a"))))
    yield* assertRefused(PostgresTx.transact(Tx.outside(Tx.transact(body))))
    yield* assertRefused(Effect.provide(Tx.transact(body), Store.layerMemory))
    assert.deepStrictEqual(yield* written, [[], []])
  })

  test("stalls a workflow at a step with WithTransaction", function* ({ write, written }) {
    const Sale = Workflow.make("Sale", { payload: {}, idempotencyKey: () => "a" })
    const sell = Activity.make({ name: "sell", execute: Effect.orDie(write("a")) })
    const worker = Sale.toLayer(() => sell.annotate(ClusterSchema.WithTransaction, true))
    const failure = yield* Effect.gen(function* () {
      const execution = WeftWorkflow.get(Sale, yield* Sale.execute({}, { discard: true }))
      const found = Effect.map(execution, (it) => Option.getOrThrow(it).failure)
      return yield* Tx.transact(Effect.tap(found, (text) => Tx.check(text !== undefined)))
    }).pipe(Effect.provide(worker.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provide(Logger.layer([])))))
    assert.include(failure, "WeftWorkflow.Transact")
    assert.deepStrictEqual(yield* written, [[], []])
  })

  test("refuses a transaction whose resolver writes, but no other caller in its batch", function* ({
    rows,
    sql,
    table
  }) {
    const resolver = SqlResolver.void({
      Request: Schema.Struct({ name: Schema.String }),
      execute: (all) => sql`insert into ${table} ${sql.insert(all)}`
    })
    const refused = assertRefused(Tx.transact(SqlResolver.request({ name: "a" }, resolver)))
    const beside = SqlResolver.request({ name: "c" }, resolver)
    yield* Effect.all([refused, beside], { concurrency: 2 })
    yield* assertRefused(Tx.transact(SqlResolver.request({ name: "b" }, Tx.resolver(resolver))))
    assert.deepStrictEqual(yield* rows, ["a", "c"])
  })

  test("lets reads pass, also those that mention a write", function* ({ sql, table }) {
    const reads = [
      sql`select 'insert' from ${table} for update`,
      sql`-- insert\n select 1`,
      sql`/* a /* b */ delete */ select 1`,
      sql`explain delete from ${table}`,
      sql`select 'weft.add_job($1::text, '`
    ]
    yield* Tx.transact(Effect.andThen(Effect.all(reads), names.set("a", 1)))
    assert.deepStrictEqual(yield* names.keys(), ["a"])
  })

  test("lets the ways out pass, and what runs after the commit", function* ({ insert, rows, sql }) {
    yield* PostgresTx.transact(Effect.andThen(insert("joint"), Tx.transact(insert("nested"))))
    yield* Tx.transact(Tx.outside(insert("outside")))
    yield* Tx.transact(Tx.outside(PostgresTx.transact(insert("own"))))
    yield* Tx.transact(Tx.onCommit(Effect.orDie(insert("hook"))))
    yield* sql.withTransaction(Tx.transact(sql.afterCommit(Effect.orDie(insert("after")))))
    assert.deepStrictEqual(yield* rows, ["after", "hook", "joint", "nested", "outside", "own"])
  })

  test("leaves other clients and the lookup of a cache alone", function* ({ insert, rows, sql, table }) {
    const pool = new Pool({ connectionString: on.url() })
    const [text] = sql`insert into ${table} values ('pg')`.compile()
    yield* Effect.ensuring(
      Tx.transact(Effect.promise(() => pool.query(text))),
      Effect.promise(() => pool.end())
    )
    const cache = yield* Cache.make({ capacity: 1, lookup: insert })
    yield* Tx.transact(Cache.get(cache, "cached"))
    assert.deepStrictEqual(yield* rows, ["cached", "pg"])
  })

  test("leaves a bystander alone while a body is open, and the caller afterwards", function* ({ insert, written }) {
    const [begun, inserted] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
    const body = Effect.all([names.set("a", 1), Deferred.succeed(begun, undefined), Deferred.await(inserted)])
    const bystander = Effect.all([Deferred.await(begun), insert("beside"), Deferred.succeed(inserted, undefined)])
    yield* Effect.all([Tx.transact(body), bystander], { concurrency: 2 })
    yield* assertRefused(Tx.transact(insert("refused")))
    yield* insert("later")
    assert.deepStrictEqual(yield* written, [["beside", "later"], ["a"]])
  })

  test("keeps the application's transformer, around the body and inside it", function* ({ insert, rows, sql }) {
    let calls = 0
    const commented = Effect.provideService(Statement.CurrentTransformer, (statement, make) =>
      Effect.sync(() => make`/* ${make.literal(String(++calls))} */ ${statement}`)
    )
    const query = Effect.map(sql<{ text: string }>`select current_query() as text`, ([row]) => row!.text.slice(0, 7))
    assert.strictEqual(yield* commented(Tx.transact(query)), "/* 1 */")
    assert.strictEqual(yield* Tx.transact(commented(query)), "/* 2 */")
    assert.strictEqual(yield* commented(Tx.transact(Tx.outside(Tx.transact(query)))), "/* 3 */")
    assert.strictEqual(yield* commented(PostgresTx.transact(query)), "/* 4 */")
    assert.strictEqual(yield* commented(Effect.andThen(Tx.transact(Effect.void), query)), "/* 5 */")
    assert.strictEqual(yield* Tx.transact(query), "select ")
    yield* assertRefused(commented(Tx.transact(Effect.withTracerEnabled(insert("a"), false))))
    yield* assertRefused(Tx.transact(commented(insert("a"))))
    assert.deepStrictEqual(yield* rows, [])
  })
})
