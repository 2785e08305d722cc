/**
 * `PostgresTx.transact` on a real server: what commits, what runs again, and what is refused. "Both sides" are a SQL
 * table and the store. `t.insert` writes a name to the table, `t.write` to both sides, and `t.written` returns the
 * names on each (`support.ts`).
 */
import * as PgClient from "@effect/sql-pg/PgClient"
import { assert, expect, it } from "@effect/vitest"
import {
  Cause,
  Deferred,
  Effect,
  Fiber,
  Layer,
  Option,
  Schedule,
  Scheduler,
  Schema,
  type Scope,
  Stream,
  TxRef
} from "effect"
import * as Persistence from "effect/persistence/Persistence"
import { BeginTransaction, type SqlClient } from "effect/sql/SqlClient"
import { TestClock } from "effect/testing"
import { DCounter, DJobs, DMap, DQueue, Store, Tx } from "@weft/domain"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import { CurrentSqlTransaction } from "@weft/domain/internal/CurrentSqlTransaction"
import * as Lock from "@weft/domain/Lock"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPgBouncer, onPostgres, type OnPostgres } from "../../services/onPostgres.ts"
import { sessionOf, untilRow } from "../operations/support.ts"
import {
  bothLayers,
  clientLayer,
  elsewhere,
  makeTable,
  names,
  type StoreLocation,
  locationAt,
  refusal,
  storeLayer
} from "./support.ts"

type Table = Effect.Success<ReturnType<typeof makeTable>> & { readonly location: StoreLocation }
type Services = Store | SqlClient | PgClient.PgClient | Scope.Scope

const testOn =
  ({ url }: OnPostgres, shared: PgClient.PgPoolConfig = {}) =>
  (
    name: string,
    body: (table: Table) => Generator<Effect.Effect<unknown, unknown, Services>, void, never>,
    config: PgClient.PgPoolConfig = {}
  ) =>
    it.live(name, () => {
      const location = locationAt(url())
      return Effect.flatMap(makeTable(location), (table) => Effect.gen(() => body({ ...table, location }))).pipe(
        Effect.scoped,
        Effect.provide(bothLayers(location, { ...shared, ...config }))
      )
    })

const both = (...expected: Array<string>) => [expected, expected]

const basics = (test: ReturnType<typeof testOn>): void => {
  const sell = names.update("hot", (n) => n + 1)
  /**
   * Starts two other processes that keep incrementing one hot key (`sell`). Returns an effect that waits for 20 more
   * increments.
   */
  const startSellers = Effect.fnUntraced(function* ({ location }: Table) {
    yield* names.set("hot", 0)
    const seller = Effect.provide(Effect.forever(sell), storeLayer(location), { local: true })
    yield* Effect.replicateEffect(Effect.forkScoped(seller), 2)
    const sold = Effect.map(names.get("hot"), Option.getOrThrow)
    return Effect.flatMap(sold, (before) => Effect.repeat(Effect.delay(sold, 10), { until: (n) => n > before + 20 }))
  })

  test("a short transaction gets turns on a hot key despite busy writers, and does not starve", function* (t) {
    yield* yield* startSellers(t)
    const order = PostgresTx.transact(Effect.andThen(sell, t.insert("order")), { retry: Schedule.recurs(15) })
    yield* Effect.replicateEffect(order, 8, { concurrency: 4 })
    assert.lengthOf(yield* t.rows, 8)
    assert.isAbove((yield* Store).engine.stats.turns, 0)
  })

  test("a transaction that waits for a row lock loses its turn, and commits when the row is free", function* (t) {
    const moreSales = yield* startSellers(t)
    const { engine } = yield* Store
    const [isLocked, isMember, mayEnd] = [
      yield* Deferred.make<void>(),
      yield* Deferred.make<void>(),
      yield* Deferred.make<void>()
    ]
    const update = t.sql`update ${t.table} set name = name || '+'`
    yield* t.insert("row")
    const locking = Effect.all([update, Deferred.succeed(isLocked, undefined), Deferred.await(mayEnd)])
    yield* Effect.andThen(Effect.forkChild(t.sql.withTransaction(locking)), Deferred.await(isLocked))
    const body = Effect.gen(function* () {
      yield* sell
      // Until its first turn, each attempt conflicts.
      if (engine.stats.turns === 0) return yield* Effect.asVoid(elsewhere(t.location, sell))
      return yield* Effect.asVoid(Effect.andThen(Deferred.succeed(isMember, undefined), update))
    })
    const order = yield* Effect.forkChild(PostgresTx.transact(body))
    yield* Effect.all([Deferred.await(isMember), moreSales, Deferred.succeed(mayEnd, undefined)])
    yield* Effect.andThen(Fiber.join(order), moreSales)
    assert.deepStrictEqual(yield* t.rows, ["row++"])
  })

  test("commits both sides or neither, and runs its hooks only after a commit", function* (t) {
    const after: Array<unknown> = []
    const body = (name: string) =>
      Effect.gen(function* () {
        yield* t.write(name)
        yield* Tx.onCommit(Effect.map(Effect.orDie(t.written), (written) => after.push(written)))
        yield* t.sql.afterCommit(Effect.sync(() => void after.push(name)))
        return name
      })
    assert.strictEqual(yield* Effect.flip(PostgresTx.transact(Effect.andThen(body("a"), Effect.fail("no")))), "no")
    assert.strictEqual(yield* PostgresTx.transact(body("b")), "b")
    assert.deepStrictEqual(after, ["b", both("b")])
  })

  test("evicts an expired entry that the body has read, even if the body writes only SQL", function* (t) {
    // The removal in the background follows the clock of this write, which is frozen.
    yield* Effect.provide(names.set("hold", 1, { timeToLive: 1 }), yield* Layer.build(TestClock.layer()))
    yield* PostgresTx.transact(Effect.andThen(names.has("hold"), t.insert("sold")))
    assert.strictEqual(yield* names.evictExpired(), 0)
  })

  test("concurrent transactions on one key each leave one row", function* (t) {
    const increment = Effect.gen(function* () {
      const count = Option.getOrElse(yield* names.get("count"), () => 0) + 1
      yield* t.insert(String(count).padStart(2, "0"))
      yield* names.set("count", count)
    })
    yield* Effect.replicateEffect(PostgresTx.transact(increment), 12, { concurrency: 4 })
    assert.deepStrictEqual(
      (yield* t.rows).map(Number),
      Array.from({ length: 12 }, (_, i) => i + 1)
    )
  })

  test("a worker of another process is woken, and completes its job together with a row", function* (t) {
    const jobs = DJobs.make("jobs", { value: Schema.String })
    const handle = (name: string, run: DJobs.Run) => PostgresTx.transact(Effect.andThen(t.insert(name), run.complete()))
    const worker = yield* Effect.forkChild(
      Effect.provide(jobs.process(handle), storeLayer(t.location), { local: true })
    )
    yield* PostgresTx.transact(Effect.andThen(t.insert("added"), jobs.add("done")))
    yield* Fiber.join(worker)
    assert.deepStrictEqual(yield* t.rows, ["added", "done"])
    assert.include(yield* jobs.counts, { active: 0, waiting: 0 })
  })
}

onPgBouncer("PostgresTx behind PgBouncer", (on) => basics(testOn(on, { prepare: false })))

onPostgres("PostgresTx", (on) => {
  const test = testOn(on)
  basics(test)

  test("a conflict rolls the SQL back, even if the body only reads from the store", function* (t) {
    const body = Effect.gen(function* () {
      const found = yield* names.has("flag")
      yield* t.insert(String(found))
      if (!found) yield* elsewhere(t.location, names.set("flag", 1))
    })
    yield* PostgresTx.transact(body)
    assert.deepStrictEqual(yield* t.rows, ["true"])
  })

  test("readOnly refuses writes to the store, and still reads one validated snapshot", function* (t) {
    const body = Effect.gen(function* () {
      const first = yield* names.has("first")
      if (!first) yield* elsewhere(t.location, Tx.transact(Effect.all([names.set("first", 1), names.set("second", 1)])))
      yield* t.insert(`${first} ${yield* names.has("second")}`)
    })
    yield* names.set("opened", 1)
    yield* PostgresTx.transact(body, { readOnly: true })
    assert.deepStrictEqual(yield* t.rows, ["true true"])
    assert.match((yield* Effect.flip(PostgresTx.transact(names.set("a", 1), { readOnly: true }))).message, /readOnly/)
  })

  test("the retry policy gets the conflict, and can give up", function* (t) {
    const body = Effect.all([names.get("a"), t.write("b"), elsewhere(t.location, names.set("a", 1))])
    const error = yield* Effect.flip(PostgresTx.transact(body, { retry: Schedule.recurs(1) }))
    assert.strictEqual(error._tag, "RetriesExhausted")
    assert.match(error.message, /after 2 conflicts .*"names".*"a"/)
    assert.deepStrictEqual(yield* t.written, [[], ["a"]])
  })

  test("a deadlock or a serialization failure runs the body again, even if it catches the error", function* (t) {
    const raise = (code: string) => t.sql.unsafe(`do $$ begin raise 'lost' using errcode = '${code}'; end $$`)
    const body = Effect.gen(function* () {
      const { number } = yield* Tx.attempt
      yield* t.write(`attempt ${number}`)
      if (number === 1) yield* raise("40001")
      if (number === 2) yield* Effect.orDie(raise("40P01"))
      if (number === 3) yield* Effect.ignore(raise("40001"))
    })
    const error = yield* Effect.flip(PostgresTx.transact(body, { retry: Schedule.recurs(0) }))
    assert.match(error.message, /The last was in SQL/)
    yield* PostgresTx.transact(body)
    assert.deepStrictEqual(yield* t.written, both("attempt 4"))
  })

  test(
    "waits for a change without a connection, and reads the store while it holds the pool's only connection",
    function* (t) {
      const queue = DQueue.make("queue", { value: Schema.String })
      const hasBegun = yield* Deferred.make<void>()
      const body = Effect.gen(function* () {
        yield* t.insert("before")
        yield* Deferred.succeed(hasBegun, undefined)
        yield* t.write(yield* queue.take)
      })
      const taker = yield* Effect.forkChild(PostgresTx.transact(body))
      yield* Deferred.await(hasBegun)
      yield* PostgresTx.transact(Effect.andThen(t.insert("offer"), queue.offer("item")))
      yield* Fiber.join(taker)
      assert.deepStrictEqual(yield* t.written, [["before", "item", "offer"], ["item"]])
    },
    { maxConnections: 1 }
  )

  test("a slow body that has conflicted blocks others only for a turn, and leaves nothing if interrupted", function* (t) {
    const isSlow = yield* Deferred.make<void>()
    const body = Effect.gen(function* () {
      yield* Effect.andThen(names.get("hot"), t.write("slow"))
      if ((yield* Tx.attempt).number < 3) return yield* elsewhere(t.location, names.set("hot", 0))
      return yield* Effect.andThen(Deferred.succeed(isSlow, undefined), Effect.never)
    })
    const longHolds = storeLayer(t.location, { keyHoldTime: 3_600_000, maxPriorityTime: 3_600_000 })
    yield* Effect.gen(function* () {
      const slow = yield* Effect.forkChild(PostgresTx.transact(body))
      yield* Deferred.await(isSlow)
      yield* Tx.transact(Effect.andThen(names.get("hot"), names.set("hot", 1)))
      yield* PostgresTx.transact(t.write("hot"))
      yield* Fiber.interrupt(slow)
    }).pipe(Effect.provide(longHolds, { local: true }))
    assert.deepStrictEqual(yield* t.written, both("hot"))
  })

  test(
    "escalate gives priority, and a transaction that waits for that priority holds no connection",
    function* (t) {
      const [hasPriority, hasRun] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
      const mayEnd = yield* Deferred.make<void>()
      const starving = Effect.gen(function* () {
        yield* Effect.andThen(names.get("hot"), t.write("first"))
        if (!(yield* Store).engine.localPriority.isInUse) return yield* elsewhere(t.location, names.set("hot", 0))
        yield* Effect.andThen(Deferred.succeed(hasPriority, undefined), Deferred.await(mayEnd))
      })
      const longHolds = storeLayer(t.location, { maxPriorityTime: 3_600_000, priorityLease: 3_600_000 })
      yield* Effect.gen(function* () {
        const first = yield* Effect.forkChild(PostgresTx.transact(starving, { escalate: true }))
        yield* Deferred.await(hasPriority)
        const second = yield* Effect.forkChild(
          PostgresTx.transact(Effect.andThen(t.write("hot"), Deferred.succeed(hasRun, undefined)))
        )
        yield* Deferred.await(hasRun)
        assert.deepStrictEqual(yield* t.rows, [])
        yield* Deferred.succeed(mayEnd, undefined)
        yield* Fiber.joinAll([first, second])
      }).pipe(Effect.provide(longHolds, { local: true }))
      assert.deepStrictEqual(yield* t.written, both("first", "hot"))
    },
    { maxConnections: 2 }
  )

  test(
    "fails with RetriesExhausted if transactions with priority block it repeatedly",
    function* (t) {
      const fork = Effect.runForkWith(yield* Effect.context<Store>())
      const run = Effect.runPromiseWith(yield* Effect.context<never>())
      // This needs the only connection, so the priority lasts until the attempt has ended.
      const untilRollback = Effect.promise(() => run(t.rows))
      const body = Effect.gen(function* () {
        yield* t.write("hot")
        if ((yield* Tx.attempt).number > 3) return
        const hasPriority = yield* Deferred.make<void>()
        fork(Store.runLocked(Effect.andThen(Deferred.succeed(hasPriority, undefined), untilRollback)))
        yield* Deferred.await(hasPriority)
      })
      const error = yield* Effect.flip(PostgresTx.transact(body, { retry: Schedule.recurs(0) }))
      assert.strictEqual(error._tag, "RetriesExhausted")
      assert.deepStrictEqual(yield* t.written, both())
    },
    { maxConnections: 1 }
  )

  test("is serializable with plain transactions of its process whose commits are still in flight", function* (t) {
    const counter = DCounter.make("counter")
    const next = Effect.tap(counter.get, () => counter.add(1))
    const withRow = PostgresTx.transact(Effect.tap(next, (count) => t.insert(String(count))))
    const [plain, joint] = yield* Effect.all(
      [Effect.replicateEffect(Tx.transact(next), 40, { concurrency: 4 }), Effect.replicateEffect(withRow, 10)],
      { concurrency: 2 }
    )
    assert.strictEqual(new Set([...plain, ...joint]).size, 50)
    assert.strictEqual(yield* counter.get, 50)
    assert.sameMembers((yield* t.rows).map(Number), joint)
  })

  test("a savepoint of either side keeps or drops the writes of both", function* (t) {
    const hooks: Array<string> = []
    const write = (name: string) => Effect.andThen(t.write(name), Tx.onCommit(Effect.sync(() => hooks.push(name))))
    const dropped = (name: string) => Effect.andThen(write(name), t.sql`select 1 / 0`)
    const { withTransaction } = t.sql
    const body = Effect.gen(function* () {
      yield* Effect.ignore(withTransaction(dropped("x1")))
      yield* Effect.ignore(Tx.transact(dropped("x2")))
      yield* Effect.ignore(PostgresTx.transact(dropped("x3")))
      yield* withTransaction(Effect.andThen(write("a"), Effect.ignore(Tx.transact(dropped("x4")))))
      yield* Tx.transact(Effect.andThen(Effect.ignore(withTransaction(dropped("x5"))), write("b")))
      yield* Effect.ignore(withTransaction(Effect.andThen(withTransaction(write("x6")), Effect.fail("no"))))
      yield* Tx.orElse(withTransaction(Effect.andThen(write("x7"), Tx.retry)), () => write("c"))
      const { queryTextValues } = yield* PgClient.PgClient
      const direct = queryTextValues(`insert into rows_of_${t.location.namespace} values ('x8')`)
      yield* Effect.ignore(Tx.transact(Effect.andThen(direct, Effect.fail("no"))))
      assert.deepStrictEqual(yield* t.written, both("a", "b", "c"))
      yield* Effect.ignore(Tx.transact(dropped("x9")))
    })
    yield* PostgresTx.transact(body)
    assert.deepStrictEqual([yield* t.written, hooks], [both("a", "b", "c"), ["a", "b", "c"]])
  })

  test("sql.afterCommit may use the store, and runs once for each branch that is kept", function* (t) {
    const later = (name: string) => t.sql.afterCommit(Effect.orDie(PostgresTx.transact(t.write(name))))
    const counter = DCounter.make("counter")
    const rival = (name: string) => Tx.transact(Effect.all([counter.get, later(name), t.sql`select`, counter.add(1)]))
    const body = Effect.gen(function* () {
      yield* later("a")
      yield* t.sql.afterCommit(Effect.orDie(Lock.write("/a").withLock(t.write("b"))))
      yield* Effect.ignore(Tx.transact(Effect.andThen(later("x1"), Effect.fail("no"))))
      yield* Effect.ignore(t.sql.withTransaction(Effect.andThen(Tx.transact(later("x2")), Effect.fail("no"))))
      yield* Tx.orElse(Effect.andThen(t.sql.withTransaction(later("x3")), Tx.retry), () => later("c"))
      yield* Effect.all([rival("d"), rival("e")], { concurrency: 2 })
    })
    yield* PostgresTx.transact(body)
    assert.deepStrictEqual(yield* t.written, both("a", "b", "c", "d", "e"))
  })

  test("sql.afterCommit may use a TxRef, and the body may not", function* (t) {
    const count = yield* TxRef.make(0)
    const add = TxRef.update(count, (n) => n + 1)
    yield* PostgresTx.transact(Effect.andThen(t.sql.afterCommit(add), Tx.transact(t.sql.afterCommit(add))))
    assert.include(Cause.pretty(yield* Effect.flip(Effect.sandbox(PostgresTx.transact(add)))), "TxRefInTransaction")
    assert.strictEqual(yield* TxRef.get(count), 2)
  })

  test("concurrent branches that fail or run again leave no stray or duplicate row", function* (t) {
    const branch = (i: number) =>
      Effect.gen(function* () {
        const count = Option.getOrElse(yield* names.get("count"), () => 0)
        yield* t.insert(`${i} first`)
        yield* t.sql.withTransaction(t.insert(`${i} second`))
        yield* names.set("count", count + 1)
        if (i % 2 === 1) return yield* Effect.fail("no")
      })
    const branches = [0, 1, 2, 3].map((i) => Effect.ignore(Tx.transact(branch(i))))
    const others = [t.insert("outer"), t.sql.withTransaction(t.insert("nested"))]
    yield* PostgresTx.transact(Effect.all([...branches, ...others], { concurrency: "unbounded" }))
    assert.deepStrictEqual(yield* t.rows, ["0 first", "0 second", "2 first", "2 second", "nested", "outer"])
    assert.deepStrictEqual(yield* names.get("count"), Option.some(2))
  })

  test("fails as a whole if a nested sql.withTransaction would have to run again", function* (t) {
    const [hasRead, isChanged] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
    const reader = Effect.all([names.get("a"), Deferred.succeed(hasRead, undefined), Deferred.await(isChanged)])
    const writer = Effect.all([Deferred.await(hasRead), names.set("a", 1), Deferred.succeed(isChanged, undefined)])
    const body = Effect.all([t.insert("a"), t.sql.withTransaction(reader), writer], { concurrency: 3 })
    assert.include(yield* refusal(PostgresTx.transact(body)), "Use Tx.transact")
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("refuses COMMIT, ROLLBACK and SAVEPOINT statements in the body", function* (t) {
    for (const statement of ["commit", "; commit", " /* a /* b */ */ ROLLBACK", "-- a\rend", "savepoint/**/a"]) {
      const error = yield* Effect.flip(PostgresTx.transact(Effect.andThen(t.write("a"), t.sql.unsafe(statement))))
      assert.include(error.message, "can't run inside PostgresTx.transact")
    }
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("waits for the store's advisory lock only if it uses the store or runs under a Lock", function* (t) {
    const admin = yield* sessionOf(on.url())
    const lock = `('weft.stores'::regclass::int, hashtext('${t.location.namespace}'))`
    const waitsForLock = Effect.fnUntraced(function* (body: Effect.Effect<unknown, unknown, Store>) {
      yield* admin(`select pg_advisory_lock${lock}`)
      const fiber = yield* Effect.forkChild(PostgresTx.transact(body))
      const waiting = "select from pg_stat_activity where wait_event = 'advisory' and query like '%commit_with_sql%'"
      yield* untilRow(on.server(), waiting)
      yield* admin(`select pg_advisory_unlock${lock}`)
      yield* Fiber.join(fiber)
    })
    yield* waitsForLock(Effect.andThen(names.get("a"), t.insert("read")))
    yield* Lock.write("/a").withLock(waitsForLock(t.insert("fenced")))

    yield* admin(`select pg_advisory_lock${lock}`)
    yield* PostgresTx.transact(Tx.transact(t.insert("alone")))
    const readOnly = "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY"
    const rows = yield* Effect.provideService(PostgresTx.transact(t.rows), BeginTransaction, readOnly)
    assert.deepStrictEqual(rows, ["alone", "fenced", "read"])
    yield* admin(`select pg_advisory_unlock${lock}`)
  })

  test("gives up in the queue for the store's lock, and writes nothing", function* (t) {
    const admin = yield* sessionOf(on.url())
    yield* admin(`select pg_advisory_lock('weft.log'::regclass::int, hashtext('${t.location.namespace}'))`)
    assert.strictEqual((yield* Effect.flip(PostgresTx.transact(t.write("a")))).reason._tag, "LockTimeoutError")
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("a deferred constraint waits without the store's lock, and its violation drops both sides", function* (t) {
    yield* t.sql`alter table ${t.table} add unique (name) deferrable initially deferred`
    const [hasInserted, mayCommit] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
    const first = Effect.all([t.insert("a"), Deferred.succeed(hasInserted, undefined), Deferred.await(mayCommit)])
    yield* Effect.forkChild(t.sql.withTransaction(first))
    yield* Deferred.await(hasInserted)
    const second = yield* Effect.forkChild(Effect.flip(PostgresTx.transact(t.write("a"))))
    yield* Effect.promise(() => on.server().untilRow("select from pg_locks where not granted"))
    yield* PostgresTx.transact(names.set("other", 1))
    yield* Deferred.succeed(mayCommit, undefined)
    assert.strictEqual((yield* Fiber.join(second)).reason._tag, "UniqueViolation")
    assert.deepStrictEqual(yield* t.written, [["a"], ["other"]])
  })

  test("refuses another isolation level, store or database, and a transaction around it", function* (t) {
    const write = PostgresTx.transact(t.write("a"))
    const serializable = Effect.provideService(write, BeginTransaction, "BEGIN ISOLATION LEVEL SERIALIZABLE")
    assert.include(yield* refusal(serializable), "READ COMMITTED")
    assert.include(yield* refusal(Effect.provide(write, Store.layerMemory)), "needs a store of PostgresBackend")
    assert.include(yield* refusal(Tx.transact(write)), "inside Tx.transact")
    assert.include(yield* refusal(t.sql.withTransaction(write)), "inside sql.withTransaction")

    yield* Effect.promise(() => on.server().ask("create database other owner weft"))
    const other = { ...t.location, url: t.location.url.replace(/\/weft$/, "/other") }
    const inOther = Effect.gen(function* () {
      const { insert, rows, write: writeThere } = yield* makeTable(other)
      assert.include(yield* refusal(PostgresTx.transact(writeThere("a"))), "another database")
      assert.include(yield* refusal(PostgresTx.transact(insert("a"))), "another database")
      assert.deepStrictEqual(yield* rows, [])
    }).pipe(Effect.provide(clientLayer(other.url)))
    yield* inOther
    // Now that database has a store of the same name.
    yield* elsewhere(other, names.set("b", 1))
    yield* inOther
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("says what to grant to a client whose role lacks the store's permissions", function* (t) {
    yield* Effect.promise(() => on.server().ask("create role guest login"))
    const guest = clientLayer(t.location.url.replace("//weft@", "//guest@"))
    const error = yield* Effect.flip(Effect.provide(PostgresTx.transact(names.set("a", 1)), guest))
    assert.strictEqual(error.reason._tag, "Denied")
    assert.include(error.message, "weft postgres-sql --role")
  })

  test("a body that switches to a role without permissions is told to switch back", function* (t) {
    yield* Effect.promise(() => on.server().ask("create role tenant role weft"))
    const asTenant = Effect.andThen(t.sql`set local role tenant`, names.set("a", 1))
    assert.include((yield* Effect.flip(PostgresTx.transact(asTenant))).message, "SET LOCAL ROLE NONE")
    yield* PostgresTx.transact(Effect.andThen(asTenant, t.sql`SET LOCAL ROLE NONE`))
    assert.deepStrictEqual(yield* names.keys(), ["a"])
  })

  test("a concurrent branch's rollback never undoes a streamed statement, in any interleaving", function* (t) {
    const failing = Effect.ignore(Tx.transact(Effect.andThen(t.insert("dropped"), Effect.fail("no"))))
    const streamed = Stream.runDrain(t.sql`insert into ${t.table} values ('kept') returning name`.stream)
    const budgets = Array.from({ length: 120 }, (_, i) => 5 + i)
    for (const budget of budgets) {
      const paused = Effect.forkChild(streamed, { startImmediately: true })
      const fiber = Effect.provideService(paused, Scheduler.MaxOpsBeforeYield, budget)
      yield* PostgresTx.transact(Effect.flatMap(fiber, (first) => Effect.andThen(failing, Fiber.join(first))))
    }
    assert.deepStrictEqual(yield* t.rows, Array(budgets.length).fill("kept"))
  })

  test("commits to the store of its namespace", function* (t) {
    const tenant = storeLayer({ ...t.location, namespace: "tenant" })
    const keys = yield* Effect.provide(Effect.andThen(PostgresTx.transact(t.write("a")), names.keys()), tenant)
    assert.deepStrictEqual([keys, yield* t.written], [["a"], [["a"], []]])
  })

  test("a write inside a bare sql.withTransaction is refused", function* (t) {
    const { withTransaction } = t.sql
    const queue = DQueue.make("queue", { value: Schema.String })
    // Concurrent takes are grouped, so this fiber would also take for the fiber inside the transaction.
    yield* Effect.forkChild(queue.take, { startImmediately: true })
    const take = Effect.forkChild(refusal(withTransaction(queue.take)), { startImmediately: true })
    const taker = yield* take
    yield* queue.offerAll(["x", "y", "z"])
    assert.include(yield* Fiber.join(taker), "PostgresTx.transact")
    assert.include(yield* refusal(withTransaction(t.write("a"))), "PostgresTx.transact")
    yield* refusal(withTransaction(Tx.transact(names.set("a", 1))))
    yield* refusal(Tx.transact(withTransaction(names.set("a", 1))))
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("a job reports progress inside a bare sql.withTransaction, which refuses its other writes", function* (t) {
    const jobs = DJobs.make("imports", { value: Schema.String, checkpoint: Schema.Int })
    const { withTransaction } = t.sql
    const seen: Array<unknown> = []
    const handle = Effect.fnUntraced(function* (_: string, run: DJobs.Run<unknown, Store, number>) {
      const look = Effect.map(Tx.outside(jobs.get(run.id)), (job) => seen.push(Option.getOrThrow(job).progress))
      yield* withTransaction(Effect.all([t.insert("a"), run.progress(1), look]))
      yield* Effect.andThen(Tx.transact(withTransaction(run.progress(2))), look)
      for (const write of [run.complete(), run.saveCheckpoint(1), run.postpone(1), names.set("lost", 1)])
        seen.push(
          /survive a rollback/.test(yield* refusal(withTransaction(Tx.transact(Effect.all([run.progress(0), write])))))
        )
      // In a joint transaction, it is a write as any other, which the rollback to a savepoint discards.
      const undone = Effect.flip(withTransaction(Effect.andThen(run.progress(4), Effect.fail("undone"))))
      yield* Effect.andThen(PostgresTx.transact(Effect.all([run.progress(3), undone, look])), look)
    })
    yield* Effect.andThen(jobs.add("rows.csv"), jobs.process(handle))
    assert.deepStrictEqual(seen, [1, 2, true, true, true, true, 2, 3])
    assert.deepStrictEqual(yield* t.written, [["a"], []])
  })

  test("refuses a write in a second client's bare transaction, inside or around PostgresTx.transact", function* (t) {
    const second = yield* Effect.provide(
      makeTable(t.location),
      yield* Layer.build(Layer.fresh(clientLayer(t.location.url)))
    )
    const { withTransaction } = second.sql
    expect(yield* refusal(PostgresTx.transact(withTransaction(second.write("a"))))).toMatchSnapshot()
    assert.include(yield* refusal(withTransaction(PostgresTx.transact(t.write("a")))), "inside sql.withTransaction")
    assert.deepStrictEqual(yield* t.written, both())
  })

  test("opening fails with UnsupportedEffect if the store can't detect sql.withTransaction", function* (t) {
    // A later version of Effect could rename the key in this way.
    const { key } = CurrentSqlTransaction
    const rename = (to: string) => Effect.sync(() => Object.assign(CurrentSqlTransaction, { key: to }))
    const open = Effect.andThen(rename("renamed"), Layer.build(Layer.fresh(storeLayer(t.location))))
    assert.include((yield* Effect.flip(Effect.ensuring(open, rename(key)))).message, "UnsupportedEffect")
  })

  test("Tx.outside commits independently on both sides, and a refused Effect.cached rolls both back", function* (t) {
    const write = (name: string) => Effect.andThen(t.insert(name), names.set(name, 1))
    const cached = yield* Effect.cached(names.size)
    const body = Effect.all([write("inside"), Tx.outside(write("outside")), Effect.exit(cached)])
    assert.include(String(yield* Effect.exit(PostgresTx.transact(body))), "SharedWorkInTransaction")
    assert.deepStrictEqual(yield* t.written, both("outside"))
  })

  test("reads, locks, caches and later writes work inside a bare sql.withTransaction", function* (t) {
    const users = DMap.indexed("users", {
      key: Schema.Int,
      value: Schema.String,
      indexes: { name: { key: Schema.String, of: (name) => [name] } }
    })
    yield* DMap.make("users", { key: Schema.Int, value: Schema.String }).set(1, "ada")
    const hasEnded = yield* Deferred.make<void>()
    const body = Effect.gen(function* () {
      assert.lengthOf(yield* users.by.name.entries(), 1)
      yield* Lock.write("/a").withLock(t.insert("a"))
      const cache = yield* (yield* Persistence.BackingPersistence).make("cache")
      yield* cache.set("key", {}, undefined)
      yield* t.sql.afterCommit(Effect.orDie(names.set("after", 1)))
      return yield* Effect.forkDetach(Effect.andThen(Deferred.await(hasEnded), names.set("forked", 1)))
    })
    const forked = yield* Effect.provide(t.sql.withTransaction(body), Layer.fresh(WeftPersistence.layerBacking()))
    yield* Deferred.succeed(hasEnded, undefined)
    yield* Fiber.join(forked)
    assert.deepStrictEqual(yield* t.written, [["a"], ["after", "forked"]])
  })
})
