/**
 * `PostgresTx.transactOn` with each real client: what commits, what runs again, and what is refused. "Both sides" are
 * the SQL table and the store. `t.insert` writes a name to the table, `t.write` to both sides, and `t.written` returns
 * the names on each.
 */
import { assert, beforeAll, describe, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Option, Schema, type Scope } from "effect"
import type { SqlClient } from "effect/sql/SqlClient"
import type { SqlError } from "effect/sql/SqlError"
import { DJobs, DMap, DQueue, Lock, Store, Tx } from "@weft/domain"
import { endSession } from "@weft/domain/internal"
import { sessionId } from "@weft/domain/test/locks/deadSessions"
import * as PostgresTx from "../../../../src/PostgresTx.ts"
import { onPostgres, type OnPostgres } from "../../../services/onPostgres.ts"
import { query as ask } from "../../../services/postgres.ts"
import { sessionOf } from "../../operations/support.ts"
import { bothLayers, elsewhere, makeTable, names, locationAt, refusal, startProxy } from "../support.ts"
import { type ClientName, clientNames, openClient, send } from "./clients.ts"

type Query = PostgresTx.Query<unknown>

/** The client has one connection, so a test hangs if a transaction keeps it. */
const setUp = Effect.fnUntraced(function* (on: OnPostgres, name: ClientName) {
  const proxy = yield* startProxy(on.url())
  const client = yield* openClient(name, proxy.url, 1)
  const admin = yield* sessionOf(on.url())
  yield* admin("delete from users")
  const rows = Effect.promise(async () =>
    (await ask(on.url(), "select name from users order by 1")).map((row) => row["name"])
  )
  const insert = (query: Query, text: string) => query((tx) => client.insert(tx, text))
  return {
    client,
    proxy,
    admin,
    insert,
    transact: <A, E, R>(body: (query: Query) => Effect.Effect<A, E, R> & Tx.NoPromise<A>) =>
      PostgresTx.transactOn(client.driver, body),
    send: (query: Query, sql: string) => query((tx) => send(client, tx, sql)),
    write: (query: Query, text: string) => Effect.andThen(insert(query, text), names.set(text, 1)),
    written: Effect.map(Effect.all([rows, names.keys()]), (sides): Array<ReadonlyArray<unknown>> => sides)
  }
})

type Kit = Effect.Success<ReturnType<typeof setUp>> & { readonly location: ReturnType<typeof locationAt> }
type Steps = Generator<Effect.Effect<unknown, unknown, Store | SqlClient | Scope.Scope>, void, never>
type Test = (name: string, body: (kit: Kit) => Steps) => void

const testWith =
  (on: OnPostgres, client: ClientName): Test =>
  (name, body) =>
    it.live(name, () => {
      const location = locationAt(on.url())
      return Effect.flatMap(setUp(on, client), (kit) => Effect.gen(() => body({ ...kit, location }))).pipe(
        Effect.scoped,
        Effect.provide(bothLayers(location))
      )
    })

const both = (...expected: Array<string>) => [expected, expected]

const raise = (code: string) => `do $$ begin raise 'lost' using errcode = '${code}'; end $$`

/** The ways in which an application begins a transaction with a callback. `pg` has none. */
const ownTransactionsOf = (client: any): ReadonlyArray<(body: (tx: unknown) => Promise<string>) => Promise<string>> => {
  if ("$transaction" in client) return [(body) => client.$transaction(body, { timeout: 60_000 })]
  if (!("isTransaction" in client)) return "transaction" in client ? [(body) => client.transaction(body)] : []
  return [
    (body) => client.transaction().execute(body),
    (body) => client.transaction().setIsolationLevel("serializable").execute(body)
  ]
}

/** Tests that depend on how a client sends statements, and reports results and errors. */
const ofEachClient = (test: Test): void => {
  test("commits both sides or neither, completes a job, and says which constraint has failed", function* (t) {
    const jobs = DJobs.make("jobs", { value: Schema.String })
    const signUp = t.transact((query) => Effect.andThen(jobs.add("done"), t.insert(query, "added")))
    yield* signUp
    const { reason } = yield* Effect.flip(signUp)
    assert.include(reason, { _tag: "UniqueViolation", constraint: "users_pkey" })
    assert.strictEqual(
      yield* Effect.flip(t.transact((query) => Effect.andThen(t.write(query, "a"), Effect.fail(1)))),
      1
    )
    yield* jobs.process((name, run) => t.transact((query) => Effect.andThen(t.insert(query, name), run.complete())))
    yield* t.transact((query) => t.insert(query, "only SQL"))
    assert.deepStrictEqual(yield* t.written, [["added", "done", "only SQL"], []])
    assert.include(yield* jobs.counts, { active: 0, waiting: 0 })
  })

  test("refuses a write to the store in a transaction of the client, and in the function of a query", function* (t) {
    const run = Effect.runPromiseWith(yield* Effect.context<Store>())
    const refused = () => run(refusal(names.set("lost", 1)))
    assert.include(yield* t.transact((query) => query(refused)), "would survive a rollback")
    for (const transaction of ownTransactionsOf(t.client.pool))
      assert.match(yield* Effect.promise(() => transaction(refused)), /survive a rollback.*transactOn.*toSql/)
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("lets a transaction of the client report a job's progress, but not complete the job", function* (t) {
    const runPromise = Effect.runPromiseWith(yield* Effect.context<Store>())
    const jobs = DJobs.make("jobs", { value: Schema.String })
    for (const transaction of ownTransactionsOf(t.client.pool)) {
      yield* jobs.add("rows.csv")
      const report = (run: DJobs.Run) =>
        Effect.gen(function* () {
          yield* run.progress(50)
          assert.strictEqual(Option.getOrThrow(yield* jobs.get(run.id)).progress, 50)
          return yield* refusal(run.complete())
        })
      yield* jobs.process((_, run) =>
        Effect.promise(async () => assert.match(await transaction(() => runPromise(report(run))), /survive a rollback/))
      )
    }
    assert.include(yield* jobs.counts, { active: 0, waiting: 0, delayed: 0 })
  })

  test("lets a transaction of the client read, lock, use toSql and Tx.outside, and others write", function* (t) {
    const run = Effect.runPromiseWith(yield* Effect.context<Store>())
    const jobs = DJobs.make("jobs", { value: Schema.String })
    const [transaction] = ownTransactionsOf(t.client.pool)
    if (transaction === undefined) return
    const [begun, written, ended] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>()
    ]
    let later: Promise<unknown> | undefined
    const result = transaction(async (tx) => {
      await run(Lock.write("/a").withLock(Effect.andThen(names.get("a"), Tx.outside(names.set("outside", 1)))))
      await t.client.call(tx, await run(jobs.toSql("job")))
      later = ended.promise.then(() => run(names.set("later", 1)))
      begun.resolve()
      await written.promise
      return "result"
    })
    yield* Effect.promise(() => Promise.race([begun.promise, result]))
    yield* names.set("beside", 1)
    written.resolve()
    assert.strictEqual(yield* Effect.promise(() => result), "result")
    ended.resolve()
    yield* Effect.promise(() => later!)
    assert.deepStrictEqual(yield* names.keys(), ["beside", "later", "outside"])
    assert.strictEqual(yield* jobs.process(Effect.succeed), "job")
  })

  test("commits no row in the scope of a lock that is lost", function* (t) {
    yield* Lock.write("/a").scoped
    yield* t.transact((query) => t.insert(query, "held"))
    yield* elsewhere(t.location, endSession(Store, yield* sessionId))
    assert.include(yield* refusal(t.transact((query) => t.insert(query, "lost"))), "was lost")
    assert.deepStrictEqual(yield* t.written, [["held"], []])
  })

  test("runs again after a conflict in the store, a deadlock or a serialization failure", function* (t) {
    const body = Effect.fnUntraced(function* (query: Query) {
      const { number } = yield* Tx.attempt
      yield* Effect.andThen(names.get("flag"), t.write(query, `attempt ${number}`))
      if (number === 1) yield* elsewhere(t.location, names.set("flag", 1))
      if (number === 2) yield* Effect.orDie(t.send(query, raise("40P01")))
      if (number === 3) yield* Effect.ignore(t.send(query, raise("40001")))
    })
    yield* t.transact(body)
    assert.deepStrictEqual(yield* t.written, [["attempt 4"], ["attempt 4", "flag"]])
  })

  test("commits nothing after a statement that has failed, even if the query swallows the error", function* (t) {
    const hidden = (query: Query) => query(async (tx) => send(t.client, tx, "select 1 / 0").then(undefined, () => {}))
    for (const first of [t.write, t.insert]) {
      const error = yield* Effect.flip(t.transact((query) => Effect.andThen(first(query, "a"), hidden(query))))
      assert.strictEqual(error._tag, "SqlError")
    }
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("a branch is a savepoint for both sides, and the client's own savepoint works within a query", function* (t) {
    const body = Effect.fnUntraced(function* (query: Query) {
      const dropped = (name: string) => Effect.andThen(t.write(query, name), t.send(query, "select 1 / 0"))
      yield* t.write(query, "a")
      yield* Effect.ignore(Tx.transact(dropped("x1")))
      yield* Tx.transact(Effect.andThen(Effect.ignore(t.transact(() => dropped("x2"))), t.write(query, "b")))
      yield* Tx.orElse(Effect.andThen(t.write(query, "x3"), Tx.retry), () => t.transact((inner) => t.write(inner, "c")))
      const failing = async (inner: unknown) => {
        await t.client.insert(inner, "x4")
        await t.client.insert(inner, "a")
      }
      yield* Effect.ignore(query((tx) => t.client.savepoint(tx, failing)))
      yield* Effect.ignore(Tx.transact(dropped("x5")))
    })
    yield* t.transact(body)
    assert.deepStrictEqual(yield* t.written, both("a", "b", "c"))
  })

  test("fails and writes nothing if a query rolls the SQL back by itself", function* (t) {
    for (const statement of ["rollback to own", "rollback", "rollback and chain"]) {
      const body = (query: Query) =>
        Effect.all([t.send(query, "savepoint own"), t.write(query, "a"), t.send(query, statement)])
      assert.include(yield* refusal(t.transact(body)), "The store can't follow that")
    }
    const first = (query: Query) => Effect.andThen(names.set("a", 1), t.send(query, "rollback"))
    assert.include(yield* refusal(t.transact(first)), "The store can't follow that")
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("reports the true outcome if the connection is lost around the commit", function* (t) {
    for (const [fault, write] of [
      ["unanswered", t.write],
      ["unanswered", t.insert],
      ["unsent", t.write]
    ] as const) {
      const name = `${fault} ${write === t.write ? "both" : "row"}`
      const body = (query: Query) => Effect.map(write(query, name), () => t.proxy.faults.push(fault))
      assert.strictEqual(yield* Effect.isSuccess(t.transact(body)), fault === "unanswered")
    }
    assert.deepStrictEqual(yield* t.written, [["unanswered both", "unanswered row"], ["unanswered both"]])
  })

  test("nothing is written after the connection is lost in the body", function* (t) {
    const body = Effect.fnUntraced(function* (query: Query) {
      yield* t.write(query, "before")
      yield* t.admin(
        "select pg_terminate_backend(pid, 60000) from pg_stat_activity where state = 'idle in transaction'"
      )
      yield* Effect.ignore(t.write(query, "after"))
      yield* Effect.ignore(t.write(query, "later"))
    })
    assert.strictEqual((yield* Effect.flip(t.transact(body)))._tag, "SqlError")
    yield* t.transact((query) => t.write(query, "next"))
    assert.deepStrictEqual(yield* t.written, both("next"))
  })

  test("creating a driver from a transaction instead of a client fails", function* (t) {
    const error = yield* Effect.flip(t.transact((query) => query(async (tx) => t.client.driverOf(tx))))
    assert.match(error.message, /PostgresTx\.\w+ .*\bconnection\b.*\bpool\b/)
  })
}

const ofAnyClient = (test: Test, on: OnPostgres): void => {
  test("an interruption does not wait for a query, whose later statements are rolled back, too", function* (t) {
    const [hasBegun, mayContinue] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
    const slow = async (tx: unknown) => {
      await Effect.runPromise(Effect.andThen(Deferred.succeed(hasBegun, undefined), Deferred.await(mayContinue)))
      await t.client.insert(tx, "late")
    }
    const first = yield* Effect.forkChild(t.transact((query) => Effect.andThen(t.write(query, "a"), query(slow))))
    yield* Deferred.await(hasBegun)
    yield* Fiber.interrupt(first)
    const next = yield* Effect.forkChild(t.transact((query) => t.write(query, "next")))
    yield* t.written
    yield* Deferred.succeed(mayContinue, undefined)
    yield* Fiber.join(next)
    assert.deepStrictEqual(yield* t.written, both("next"))
  })

  test("waits for a change without a connection, and runs its hooks outside the transaction", function* (t) {
    const queue = DQueue.make("queue", { value: Schema.String })
    const hasBegun = yield* Deferred.make<void>()
    let kept: Query
    const body = Effect.fnUntraced(function* (query: Query) {
      kept = query
      yield* Effect.andThen(t.insert(query, "before"), Deferred.succeed(hasBegun, undefined))
      yield* t.write(query, yield* queue.take)
      yield* Tx.onCommit(Effect.orDie(t.transact((later) => t.write(later, "hook"))))
    })
    const taker = yield* Effect.forkChild(t.transact(body))
    yield* Deferred.await(hasBegun)
    yield* t.transact(() => queue.offer("item"))
    yield* Fiber.join(taker)
    const late: SqlError = yield* Effect.flip(t.insert(kept!, "late"))
    assert.include(late.message, "already ended")
    assert.deepStrictEqual(yield* t.written, [
      ["before", "hook", "item"],
      ["hook", "item"]
    ])
  })

  test("concurrent branches that fail or run again leave no stray or duplicate row", function* (t) {
    const branch = Effect.fnUntraced(function* (query: Query, i: number) {
      const count = Option.getOrElse(yield* names.get("count"), () => 0)
      yield* Effect.all([t.insert(query, `${i} first`), names.set("count", count + 1), t.insert(query, `${i} second`)])
      if (i % 2 === 1) return yield* Effect.fail("no")
    })
    const all = (query: Query) => [0, 1, 2, 3].map((i) => Effect.ignore(Tx.transact(branch(query, i))))
    yield* t.transact((query) => Effect.all([...all(query), t.insert(query, "outer")], { concurrency: "unbounded" }))
    assert.deepStrictEqual((yield* t.written)[0], ["0 first", "0 second", "2 first", "2 second", "outer"])
    assert.deepStrictEqual(yield* names.get("count"), Option.some(2))
  })

  test("values round-trip under any bytea_output, and a conflict leaks none to the server's log", function* (t) {
    const files = DMap.make("files", { key: Schema.String, value: Schema.String })
    const value = `secret value '"\\ $1 \0 ${"é".repeat(100_000)}`
    const body = Effect.fnUntraced(function* (query: Query) {
      yield* t.send(query, "set local bytea_output = escape")
      yield* Effect.andThen(names.get("flag"), files.set("'\\ $2", value))
      if ((yield* Tx.attempt).number === 1) yield* elsewhere(t.location, names.set("flag", 1))
    })
    yield* t.transact(body)
    for (const get of [files.get("'\\ $2"), elsewhere(t.location, files.get("'\\ $2"))])
      assert.deepStrictEqual(yield* get, Option.some(value))
    assert.include(on.server().log(), "commit_with_sql")
    assert.notInclude(on.server().log(), Buffer.from("secret value").toString("hex"))
  })

  test("a body that returns a promise does not compile, and commits nothing", function* (t) {
    const { write, written } = yield* makeTable(t.location)
    // Like a lazy query of Drizzle or Prisma that the body forgets to await.
    const unsent: PromiseLike<void> = { then: (...next) => Promise.resolve().then(...next) }
    const bodies: ReadonlyArray<Effect.Effect<unknown, unknown, Store | SqlClient>> = [
      // @ts-expect-error the result is a promise
      PostgresTx.transact(Effect.as(write("a"), unsent)),
      // @ts-expect-error the result is a promise
      PostgresTx.transactOn(t.client.driver, (query) => Effect.as(t.write(query, "b"), unsent)),
      t.transact((async () => {}) as never)
    ]
    for (const body of bodies) assert.include(String(yield* Effect.exit(body)), "Effect.tryPromise")
    assert.deepStrictEqual([yield* t.written, yield* written], [both(), both()])
  })

  test("refuses another isolation level, and any other transaction around it", function* (t) {
    const isolation = (query: Query) => t.send(query, "set transaction isolation level serializable")
    assert.include(
      yield* refusal(t.transact((query) => Effect.andThen(isolation(query), t.write(query, "a")))),
      "READ COMMITTED"
    )
    yield* t.transact((query) => Effect.andThen(isolation(query), t.send(query, "set transaction read only")))
    const write = t.transact((query) => t.write(query, "a"))
    const { sql } = yield* makeTable(t.location)
    assert.include(yield* refusal(Tx.transact(write)), "inside Tx.transact")
    assert.include(yield* refusal(PostgresTx.transact(write)), "second connection")
    assert.include(yield* refusal(PostgresTx.transactOn({ ...t.client.driver }, () => write)), "second connection")
    assert.include(yield* refusal(sql.withTransaction(write)), "inside sql.withTransaction")
    assert.include(
      yield* refusal(t.transact(() => sql.withTransaction(names.set("a", 1)))),
      "inside sql.withTransaction"
    )
    assert.deepStrictEqual(yield* t.written, both())
  })
}

onPostgres("PostgresTx.transactOn", (on) => {
  beforeAll(() => ask(on.url(), "create table users (name text primary key)"))
  for (const name of clientNames) describe(name, () => ofEachClient(testWith(on, name)))
  ofAnyClient(testWith(on, "pg"), on)
})
