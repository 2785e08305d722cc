/**
 * Jobs that any SQL transaction adds, with `add_job` or `toSql`, on a real server. Each is a row of the inbox until a
 * relay, which runs in each worker, turns it into a job, exactly once. A row that can't become a job is refused, and
 * stays in the inbox with its error. The tools in `t` come from `inboxTools.ts`.
 */
import { assert, expect } from "@effect/vitest"
import { Duration, Effect, Fiber, Latch, Layer, Option, Schema, SchemaGetter, Stream } from "effect"
import { TestClock } from "effect/testing"
import { Archive, Backup, DJobs, DMap, Migrations, Store, Tx } from "@weft/domain"
import { sqlFence } from "@weft/domain/core/MoveCells"
import { fromCounter } from "@weft/domain/core/values/Value"
import { InspectInbox, OnWait } from "@weft/domain/internal"
import { until } from "@weft/domain/test/until"
import { Operation } from "@weft/domain/unstable"
import { onPgBouncer, onPostgres } from "../services/onPostgres.ts"
import { query, runProgram } from "../services/postgres.ts"
import { observeRelay, session, testOn, withoutTimers, workerOf } from "./inboxTools.ts"
import { storeLayer } from "./withSql/support.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const filler = DMap.make("filler", { key: Schema.Int, value: Schema.Int })

const basics = (test: ReturnType<typeof testOn>): void => {
  test("a job exists if, and only if, its transaction and its savepoint commit", function* (t) {
    const add = (value: string) => Effect.flatMap(mails.toSql(value), t.run)
    yield* Effect.all([t.sql("begin"), add("rolled back"), t.sql("rollback")])
    yield* Effect.all([t.sql("begin isolation level serializable"), add("first"), t.sql("savepoint s")])
    yield* Effect.all([add("undone"), t.sql("rollback to s"), add("second"), t.sql("commit")])
    const worker = yield* workerOf(mails)
    yield* add("last")
    assert.deepStrictEqual(yield* worker.take(3), ["first", "second", "last"])
    assert.strictEqual(yield* t.cells, 0)
  })

  test("an idle worker wakes for each row, even if rows commit out of order", function* (t) {
    const slow = yield* session(t.location.url)
    const program = Effect.gen(function* () {
      // No relay sleeps yet, so this transaction won't notify. Rolling back the savepoint releases its first locks.
      yield* Effect.all([slow("begin; savepoint s"), t.add("mails", '"undone"', "{}", slow), slow("rollback to s")])
      yield* t.add("mails", '"slow"', "{}", slow)
      const worker = yield* workerOf(mails)
      for (const value of ["a", "b"]) {
        yield* t.add("mails", `"${value}"`)
        assert.deepStrictEqual(yield* worker.take(1), [value])
      }
      // These rows advance the relay's cached start of the inbox as far as possible.
      for (const _ of [1, 2]) {
        yield* t.sql(`select weft.add_job('mails', '"many"', '{}', $1) from generate_series(1, 70)`, [
          t.location.namespace
        ])
        yield* Effect.andThen(worker.take(70), mails.counts)
      }
      yield* slow("commit")
      assert.deepStrictEqual(yield* worker.take(1), ["slow"])
    })
    yield* program.pipe(Effect.scoped, withoutTimers(t.location))
  })
}

onPgBouncer("the inbox behind PgBouncer", (on) => {
  basics(testOn(on))

  testOn(on)("a parked worker finds a row although its `listenUrl` drops notifications", function* (t) {
    const location = { ...t.location, listenUrl: t.location.url }
    const relay = observeRelay("mails")
    const program = Effect.gen(function* () {
      // A read of the worker or of its relay would find the row without the poll, so both must wait first.
      const isIdle = Latch.makeUnsafe()
      const worker = yield* Effect.provideService(workerOf(mails), OnWait, () => void isIdle.openUnsafe())
      yield* Effect.andThen(isIdle.await, relay.untilAsleep)
      yield* t.add("mails", '"a"')
      assert.deepStrictEqual(yield* worker.take(1), ["a"])
    })
    yield* program.pipe(Effect.scoped, withoutTimers(location, relay.wrap))
  })
})

onPostgres("the inbox", (on) => {
  const test = testOn(on)
  basics(test)

  test("a trigger adds jobs from psql, for a role that may only call the function", function* (t) {
    const users = DJobs.make("users", { value: Schema.Struct({ id: Schema.Int, at: Schema.Date }) })
    yield* Effect.promise(() => on.server().ask("create role clerk login"))
    yield* t.sql(`
      set search_path = public;
      create table users (id int primary key, at timestamptz default '2030-01-02 03:04:05+01');
      create function welcome() returns trigger language plpgsql as $$ begin
        perform weft.add_job('users', to_jsonb(new), jsonb_build_object('id', new.id, 'group', null), '${t.location.namespace}');
        return null;
      end $$;
      create trigger welcome after insert on users for each row execute function welcome();
      grant insert on users to clerk;
      grant usage on schema weft to clerk`)
    const url = t.location.url.replace("weft@", "clerk@")
    const psql = (script: string) => runProgram("psql", ["-X", "-v", "ON_ERROR_STOP=1", url], script)
    const refusal = (script: string) => Effect.promise(() => psql(script).then(() => "", String))
    assert.include(yield* refusal("insert into users values (1)"), "permission denied for function add_job")
    yield* t.sql("grant execute on function weft.add_job to clerk")
    assert.include(yield* refusal("select from weft.cells"), "permission denied for table cells")

    const worker = yield* workerOf(users)
    yield* Effect.promise(() =>
      psql("begin; insert into users values (0); rollback; insert into users select generate_series(1, 450);")
    )
    const at = new Date("2030-01-02T02:04:05Z")
    assert.deepStrictEqual(
      yield* worker.take(450),
      Array.from({ length: 450 }, (_, i) => ({ id: i + 1, at }))
    )
  })

  test("add_job and toSql reject arguments that can never become a job", function* (t) {
    const refusal = (args: string) => Effect.map(Effect.flip(t.sql(`select weft.add_job(${args})`)), String)
    const own = `'${t.location.namespace}'`
    assert.include(yield* refusal("'mails', '1', namespace => 'typo'"), 'no store with the namespace "typo"')
    assert.include(yield* refusal(`null, '1', '{}', ${own}`), "needs the name of a queue")
    assert.include(yield* refusal(`'mails', '1', '[]', ${own}`), "an object as options")
    assert.include(yield* refusal(`'mails', to_jsonb(repeat('x', 1048576)), '{}', ${own}`), "maxInboxRowBytes")
    assert.include(yield* refusal(`'mails', '1', jsonb_build_object('id', repeat('x', 2000)), ${own}`), "too long")
    const calls = [
      mails.toSql(1 as never),
      mails.toSql("a", { priority: Number.NaN }),
      mails.toSql("a", { onDuplicate: "replace" }),
      mails.toSql("\0"),
      mails.toSql("a", { id: "\ud800" }),
      Effect.provide(mails.toSql("a"), Store.layerMemory)
    ]
    for (const call of calls) assert.strictEqual((yield* Effect.flip(call)).reason._tag, "InvalidInput")
  })

  test("serializable transactions that add to one queue don't conflict", function* (t) {
    const sessions = [t.sql, yield* session(t.location.url)]
    for (const sql of sessions) yield* sql("begin isolation level serializable")
    for (const sql of [...sessions, ...sessions]) yield* t.add("mails", '"a"', "{}", sql)
    for (const sql of sessions) yield* sql("commit")
    assert.lengthOf(yield* t.inbox, 4)
  })

  test("values and options arrive as add would store them, and times count from the call", function* (t) {
    const Rich = Schema.Struct({ big: Schema.BigInt, numbers: Schema.Array(Schema.Number), text: Schema.String })
    const rich = DJobs.make("ü\u0001'", { value: Rich })
    const value = { big: 2n ** 70n, numbers: [1e300, 2 ** 53 + 2, 0.1, Number.NaN], text: "\\u0000 😀" }
    const group = { key: "g", concurrency: 2, rateLimit: { max: 3, per: "1 second" } } as const
    const options = { group, priority: -2, maxAttempts: 4, timeout: Duration.infinity, delay: "1 hour" } as const
    const id = yield* Effect.flatMap(rich.toSql(value, options), t.run)
    const [row] = yield* t.sql("select queue, added_at from weft.inbox where id = $1", [id])
    assert.strictEqual(row.queue, rich.name)
    const direct = Option.getOrThrow(yield* Effect.flatMap(rich.add(value, options), rich.get))
    yield* workerOf(rich)
    const job = Option.getOrThrow(yield* until(rich.get(id), Option.isSome))
    const { addedMillis, readyMillis } = job
    assert.deepStrictEqual(job, { ...direct, id, addedMillis, readyMillis })
    assert.deepStrictEqual([addedMillis, Math.floor(readyMillis) - 3_600_000], [+row.added_at, +row.added_at])
  })

  test("a refused row keeps its error, blocks no other row, and becomes a job after a deploy", function* (t) {
    const before = DJobs.make("orders", { value: Schema.Struct({ n: Schema.Number }) })
    const rows = [
      ['{"n": 1}', "{}", undefined],
      ['{"n": "one"}', "{}", 'at ["n"]'],
      ['{"n": 2, "note": "new"}', "{}", 'at ["note"]'],
      ['{"n": 9007199254740993}', "{}", "would round the number 9007199254740993"],
      ['{"n": 3}', '{"prio": 1}', "prio"],
      ['{"n": 4}', '{"delay": "soon"}', "5 minutes"],
      ['{"n": 5}', '{"id": "nightly"}', "schedule"],
      ['{"n": 6}', "{}", undefined]
    ] as const
    yield* before.repeat("nightly", "1 day", { n: 0 })
    for (const [value, options] of rows) yield* t.add("orders", value, options)
    const old = yield* workerOf(before)
    assert.deepStrictEqual(yield* old.take(2), [{ n: 1 }, { n: 6 }])
    const refused = yield* t.inbox
    assert.lengthOf(refused, 6)
    refused.forEach(({ error }, i) => assert.include(error, rows[i + 1]![2]))
    yield* old.stop

    const after = DJobs.make("orders", {
      value: Schema.Struct({ n: Schema.Number, note: Schema.optionalKey(Schema.String) })
    })
    assert.deepStrictEqual(yield* (yield* workerOf(after)).take(1), [{ n: 2, note: "new" }])
    const rounded = yield* t.sql("select from weft.inbox where value::text like '%9007199254740993%'")
    assert.deepStrictEqual([(yield* t.inbox).length, rounded.length], [5, 1])
  })

  test("a row written with an earlier Schema is migrated when it is relayed", function* (t) {
    const Euros = Schema.Struct({ sum: Schema.Int })
    const Cents = Schema.Struct({ sum: Schema.Number, unit: Schema.optionalKey(Schema.Literal("cent")) })
    const migrations = [
      Migrations.migration(Euros, ({ sum }) => ({ sum: sum * 100, unit: "cent" as const })),
      Migrations.migration(Schema.Int, (sum) => ({ sum }))
    ]
    yield* Effect.flatMap(DJobs.make("bills", { value: Euros }).toSql({ sum: 1 }), t.run)
    yield* Effect.all([t.add("bills", "2"), t.add("bills", '{"sum": 3}')])
    const worker = yield* workerOf(DJobs.make("bills", { value: Cents, migrations }))
    assert.deepStrictEqual(yield* worker.take(3), [{ sum: 100, unit: "cent" }, { sum: 2 }, { sum: 3 }])
  })

  test("`process` relays without a worker, also while it waits", function* (t) {
    yield* t.add("mails", '"early"')
    assert.strictEqual(yield* mails.process(Effect.succeed), "early")
    const waiting = yield* Effect.forkScoped(mails.process(Effect.succeed))
    yield* t.add("mails", '"late"')
    assert.strictEqual(yield* Fiber.join(waiting), "late")
  })

  test("concurrent relays that are interrupted add each job once, in the order of its group", function* (t) {
    const steps = DJobs.make("steps", { value: Schema.Tuple([Schema.Int, Schema.Int]) })
    const [groups, length] = [4, 40]
    yield* steps.pause
    // `process` relays while it waits, and the queue is paused. So all three fibers relay, unlike workers.
    const relay = Effect.provide(
      Effect.forever(
        Effect.timeoutOption(
          steps.process(() => Effect.void),
          150
        )
      ),
      Layer.fresh(storeLayer(t.location))
    )
    const relays = yield* Effect.forEach([1, 2, 3], () => Effect.forkScoped(relay))
    const write = Effect.fnUntraced(function* (group: number) {
      const sql = yield* session(t.location.url)
      for (let n = 0; n < length; n++) {
        const { text, values } = yield* steps.toSql([group, n], { group: `g${group}` })
        // A job that was added directly is committed, too.
        if (n === 0) yield* steps.add([group, n], { group: `g${group}` })
        else yield* Effect.andThen(sql(text, values), Effect.sleep(5))
      }
    })
    yield* Effect.forEach(Array(groups).keys(), write, { concurrency: groups })
    yield* until(t.inbox, (rows) => rows.length === 0)
    yield* Fiber.interruptAll(relays)
    const { blocked, waiting } = yield* steps.counts
    assert.strictEqual(blocked + waiting, groups * length)
    yield* steps.resume
    const got = yield* (yield* workerOf(steps)).take(groups * length)
    for (const ofGroup of Map.groupBy(got, ([group]) => group).values())
      assert.deepStrictEqual(
        ofGroup.map(([, n]) => n),
        [...Array(length).keys()]
      )
  })

  test("a backup contains the inbox, and after a restore into any store a worker relays it", function* (t) {
    const backUp = Effect.map(Stream.runCollect(Backup.stream()), Stream.fromIterable)
    yield* mails.add("direct")
    // No cache may remember that this backup has found no row.
    yield* Effect.asVoid(backUp)
    yield* Effect.all([t.add("mails", '"waits"'), t.add("mails", `"${"long".repeat(99)}"`)])
    const backup = yield* backUp
    const restored = Effect.gen(function* () {
      yield* Backup.restore(backup, { replace: true })
      return yield* (yield* workerOf(mails)).take(3)
    }).pipe(Effect.scoped)
    const expected = ["direct", "waits", "long".repeat(99)]
    assert.deepStrictEqual(yield* Effect.provide(restored, Store.layerMemory), expected)
    yield* t.add("mails", '"after the backup"')
    yield* Backup.restore(backup, { replace: true })
    assert.lengthOf(yield* t.inbox, 2)
    // As after logical replication. The new epoch keeps the order.
    yield* Effect.promise(() => query(t.location.url, "alter sequence weft.inbox_order restart"))
    yield* t.add("mails", '"after the restore"')
    assert.deepStrictEqual(yield* (yield* workerOf(mails)).take(4), [...expected, "after the restore"])
  })

  test("a backup is one snapshot, though rows are added and relayed while it runs", function* (t) {
    const numbers = DJobs.make("numbers", { value: Schema.Int })
    yield* Tx.transact(Effect.forEach(Array(100).keys(), (n) => filler.set(n, n)))
    // Both the rows and their id cells fill more than a page.
    const backlog = 1100
    yield* Effect.all([numbers.pause, t.addMany("numbers", backlog)])
    const isRelayed = Effect.map(t.inbox, (rows) => rows.every(({ queue }) => queue !== "numbers"))
    let steps = 0
    const write = Effect.fnUntraced(function* (chunk: Uint8Array) {
      // Each commit follows its row. So a backup that has the commit must have the row.
      yield* Effect.all([t.add("mails", `"${++steps}"`), filler.set(-1, steps)])
      // Only a chunk with rows of the inbox is this large.
      if (chunk.length > 50_000) yield* Effect.scoped(Effect.andThen(workerOf(numbers), until(isRelayed)))
    })
    const backup = Stream.fromIterable(yield* Stream.runCollect(Stream.tap(Backup.stream(), write)))
    assert.isTrue(yield* isRelayed)
    const restored = Effect.gen(function* () {
      yield* Backup.restore(backup)
      const last = Option.getOrThrow(yield* filler.get(-1))
      const rows = yield* InspectInbox.list("mails", 100)
      assert.deepStrictEqual(
        rows.map(({ value }) => Number(value)),
        Array.from({ length: last }, (_, i) => i + 1)
      )
      assert.include(yield* numbers.counts, { waiting: 0, blocked: 0 })
      assert.lengthOf(yield* InspectInbox.list("numbers", 2 * backlog), backlog)
    })
    yield* Effect.provide(restored, Store.layerMemory)
  })

  test("awaitResult waits for a job in the inbox, and not for an older one with its id", function* (t) {
    const doubles = DJobs.make("doubles", { value: Schema.Int, result: Schema.Int })
    const double = (n: number) => Effect.succeed(2 * n)
    const own = "o\u0001wn ü"
    yield* Effect.andThen(doubles.add(1, { id: own }), doubles.process(double))
    const ids = [
      yield* Effect.flatMap(doubles.toSql(2), t.run),
      yield* Effect.flatMap(doubles.toSql(3, { id: own }), t.run),
      yield* t.add("doubles", "4", '{"id": 4}'),
      yield* t.add("doubles", '"five"', '{"id": "wrong"}')
    ]
    const outcome = (id: string) =>
      Effect.catchTag(doubles.awaitResult(id), "NoJobResult", ({ state }) => Effect.succeed(state))
    const waiters = yield* Effect.forkScoped(Effect.forEach(ids, outcome, { concurrency: "unbounded" }))
    // Rows with other ids don't block these calls. After them, the waiters have checked the inbox.
    assert.deepStrictEqual([yield* outcome("none"), yield* outcome("none")], ["gone", "gone"])
    yield* Effect.forkScoped(doubles.worker(double))
    assert.deepStrictEqual(yield* Fiber.join(waiters), [4, 6, 8, "refused"])
    expect((yield* Effect.flip(doubles.awaitResult("wrong"))).message).toMatchSnapshot()
    assert.strictEqual(yield* Effect.flatMap(doubles.add(5, { id: "wrong" }), outcome), 10)
  })

  test("cancel and remove reach a job in the inbox", function* (t) {
    const add = (id: string) => Effect.flatMap(mails.toSql(id, { id }), t.run)
    yield* Effect.all([mails.add("c", { id: "c" }), mails.add("d", { id: "d" })])
    yield* Effect.forEach(["a", "a", "b", "c", "d", "ab"], add)
    const all = Effect.all([mails.cancel("a"), mails.remove("b"), mails.cancel("c"), mails.remove("d")])
    assert.deepStrictEqual([yield* all, yield* all], [Array(4).fill(true), Array(4).fill(false)])
    assert.strictEqual(yield* mails.process(Effect.succeed), "ab")
    assert.deepStrictEqual([(yield* mails.counts).waiting, yield* t.cells], [0, 0])
  })

  test("remove reaches a refused row, although a speculative read has found no row with its id before", function* (t) {
    const remove = Tx.transact(Effect.andThen(filler.get(0), mails.remove("wrong")))
    const speculatively = Effect.map(Effect.all([filler.set(0, 0), remove], { concurrency: 2 }), ([, found]) => found)
    for (const _ of [1, 2]) assert.isFalse(yield* speculatively)
    yield* t.add("mails", "1", '{"id": "wrong"}')
    yield* Effect.andThen(mails.add("right"), mails.process(Effect.succeed))
    assert.deepStrictEqual([yield* speculatively, yield* t.cells], [true, 0])
  })

  test("drop removes a queue's rows from the inbox, even if the queue has no other data", function* (t) {
    yield* Effect.all([mails.add("a"), t.addMany("mails", 300), t.add("mials", "1"), t.add("mails2", "1")])
    for (const name of ["mails", "mials"]) assert.isTrue((yield* Migrations.drop(name)).existed)
    assert.deepStrictEqual([(yield* t.inbox).map(({ queue }) => queue), yield* t.cells], [["mails2"], 2])
  })

  test("an export contains the inbox, and imported rows come before those that SQL adds later", function* (t) {
    const exported = Stream.mkString(Archive.export([mails]))
    const imported = (text: string, replace = false) =>
      Stream.runDrain(Archive.import([mails], Stream.succeed(text), { replace }))
    yield* Effect.all([t.add("mails", "9007199254740993"), t.add("mails", '"relayed"')])
    yield* mails.process(Effect.succeed)
    yield* mails.add("direct")
    const ids = yield* Effect.forEach(["first", "cancelled", "second"], (value) => t.add("mails", `"${value}"`))
    const [text, rows] = [yield* exported, yield* t.inbox]
    assert.include(text, "9007199254740993")
    yield* Effect.all([Migrations.drop(mails), t.add("mails", '"replaced"')])
    assert.include((yield* Effect.flip(imported(text))).message, "not empty")
    yield* imported(text, true)
    assert.deepStrictEqual([yield* exported, yield* t.inbox], [text, rows])
    yield* Effect.all([mails.cancel(ids[1]!), t.add("mails", '"later"')])
    assert.deepStrictEqual(yield* (yield* workerOf(mails)).take(4), ["direct", "first", "second", "later"])
  })

  for (const how of ["import", "restore"])
    test(`a waiting \`process\` gets a row that comes by ${how}, without a notification`, function* (t) {
      yield* Effect.all([mails.add("first"), mails.process(Effect.succeed), t.add("mails", '"row"')])
      const lines = Stream.fromIterable(yield* Stream.runCollect(Archive.export([mails])))
      const chunks = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
      yield* mails.process(Effect.succeed)
      const relay = observeRelay("mails")
      const waiting = Effect.gen(function* () {
        const taken = yield* Effect.forkChild(mails.process(Effect.succeed))
        const tick = Effect.andThen(TestClock.adjust(10), TestClock.withLive(Effect.sleep(10)))
        return yield* Effect.raceFirst(Fiber.join(taken), Effect.forever(tick))
      })
      const taken = yield* Effect.forkChild(withoutTimers(t.location, relay.wrap)(waiting))
      yield* Effect.provide(relay.untilAsleep, TestClock.layer())
      if (how === "import") yield* Stream.runDrain(Archive.import([mails], lines))
      else yield* Backup.restore(chunks, { replace: true })
      assert.strictEqual(yield* Fiber.join(taken), "row")
    })

  test("no row crashes the worker, whatever its value or options", function* (t) {
    const any = DJobs.make("any", { value: Schema.Json })
    const throws = Schema.String.pipe(
      Schema.decodeTo(Schema.String, {
        decode: SchemaGetter.passthrough(),
        encode: SchemaGetter.transform((text) => (text === "bad" ? JSON.parse(text) : text))
      })
    )
    const picky = DJobs.make("picky", { value: throws })
    yield* filler.set(0, 0)
    const deep = (depth: number) => "[".repeat(depth) + "]".repeat(depth)
    for (const depth of [500, 1000, 2000, 4000, 8000]) yield* t.add("any", deep(depth))
    const options = [
      { id: "" },
      { at: 1e300 },
      { at: "-000001-01-01" },
      { delay: 1e308, startWithin: 1e308, uniqueFor: 1e308 },
      { delay: -1 },
      { timeout: "Infinity", priority: 1e308 },
      { group: { key: "", concurrency: 0 } },
      JSON.parse('{"__proto__": {"priority": "x"}}')
    ]
    for (const each of options) yield* t.add("any", '{"__proto__": 1}', JSON.stringify(each))
    yield* Effect.all([t.add("picky", '"bad"'), t.add("any", '"last"'), t.add("picky", '"last"')])
    for (const queue of [any, picky] as ReadonlyArray<DJobs.DJobs<any, unknown, Store>>) {
      const worker = yield* workerOf(queue)
      yield* until(worker.take(1), ([value]) => value === "last")
    }
    yield* until(t.inbox, (rows) => rows.every(({ error }) => error !== null))
  })

  test("`add_job` fails during a restore, which would delete its job", function* (t) {
    const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
    const errors: Array<unknown> = []
    const add = Effect.catch(t.add("mails", '"during"'), (error) => Effect.sync(() => errors.push(error)))
    yield* Backup.restore(backup, {
      onProgress: ({ phase }) => (phase === "clear" ? Effect.asVoid(add) : Effect.void)
    })
    assert.include(String(errors), "restored")
    yield* t.add("mails", '"after"')
    assert.lengthOf(yield* t.inbox, 1)
  })

  for (const how of ["commits", "outlasts it"])
    test(`a restore waits for an open transaction, and changes nothing if that ${how}`, function* (t) {
      const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
      const slow = yield* session(t.location.url)
      yield* Effect.andThen(slow("begin"), t.add("mails", '"slow"', "{}", slow))
      const restore = yield* Effect.forkChild(Effect.flip(Backup.restore(backup)))
      const isFenced = t.sql("select from weft.stores where name = $1 and has_fence", [t.location.namespace])
      yield* until(isFenced, ({ length }) => length > 0)
      if (how === "outlasts it") yield* Fiber.interrupt(restore)
      yield* slow("commit")
      if (how === "commits") assert.include((yield* Fiber.join(restore)).message, "not empty")
      assert.isEmpty(yield* isFenced)
      yield* t.add("mails", '"after"')
      assert.deepStrictEqual(yield* (yield* workerOf(mails)).take(2), ["slow", "after"])
    })

  test("a restore preserves the fence of a move", function* (t) {
    const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
    yield* Operation.make(Store, "fence", (tx) => tx.set(sqlFence, fromCounter(1)))
    yield* Backup.restore(backup)
    assert.include(yield* Effect.flip(t.add("mails", '"after"')), "being moved")
  })

  test("a restore is refused as not empty if the store has only a row in the inbox", function* (t) {
    const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
    yield* Backup.restore(backup)
    yield* Effect.ignore(Backup.restore(Stream.empty))
    yield* t.add("mails", '"waits"')
    assert.include((yield* Effect.flip(Backup.restore(backup))).message, "not empty")
  })
})
