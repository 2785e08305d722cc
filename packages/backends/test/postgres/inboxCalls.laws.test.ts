/**
 * Every method of a job queue must see a job that SQL has committed to the inbox, even if no worker runs. To do so, it
 * relays the inbox's rows into the queue first. The tools in `t` come from `inboxTools.ts`. `jobsBySql.laws.test.ts`
 * has the other laws.
 */
import { assert } from "@effect/vitest"
import { Effect, Fiber, Latch, Layer, Option, Schema } from "effect"
import { DJobs, Migrations, RetryPolicy, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as InboxCells from "@weft/domain/core/InboxCells"
import * as Catalog from "@weft/domain/internal/Catalog"
import { until } from "@weft/domain/test/until"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import * as PostgresTx from "../../src/PostgresTx.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { session, testOn, workerOf } from "./inboxTools.ts"
import { clientLayer, elsewhere, names } from "./withSql/support.ts"

type Test = ReturnType<typeof testOn>

const numbers = DJobs.make("numbers", { value: Schema.Int })
const next = numbers.process(Effect.succeed)

const calls = (test: Test): void => {
  test("counts, get, list and bulk actions see the job", function* (t) {
    const add = t.add("numbers", "1", '{"group": "ada"}')
    assert.isTrue(Option.isSome(yield* Effect.flatMap(add, numbers.get)))
    assert.include(yield* Effect.andThen(add, numbers.counts), { waiting: 1, blocked: 1 })
    assert.include(yield* Effect.andThen(add, numbers.group("ada").counts), { blocked: 2 })
    assert.lengthOf(yield* Effect.andThen(add, numbers.list("blocked")), 3)
    assert.lengthOf(yield* Effect.andThen(add, numbers.list({ group: "ada" })), 5)
    assert.strictEqual(yield* Effect.andThen(t.addMany("numbers", 210), numbers.cancelAll({ group: "all" })), 210)
  })

  test("a job's name comes from its options, or else from the _tag of its value", function* (t) {
    const tasks = DJobs.make("tasks", { value: Schema.TaggedStruct("Mail", {}) })
    yield* t.add("tasks", '{"_tag": "Mail"}')
    yield* t.add("tasks", '{"_tag": "Mail"}', '{"name": "Digest"}')
    yield* Effect.flatMap(tasks.toSql({ _tag: "Mail" }), t.run)
    const found = (yield* tasks.list("waiting")).map(({ name }) => name)
    assert.sameMembers(found, ["Mail", "Digest", "Mail"])
  })

  test("read-only callers count the rows without relaying them, and relaying preserves a job's age", function* (t) {
    yield* Effect.flatMap(numbers.toSql(0, { delay: "1 hour" }), t.run)
    yield* t.addMany("numbers", 20)
    const [gauges] = yield* Catalog.jobQueues
    for (const counts of [gauges!.counts, Store.runLocked(numbers.counts)])
      assert.include(yield* counts, { waiting: 20, delayed: 1 })
    yield* until(gauges!.oldestAgeMillis, (millis) => millis > 300)
    assert.lengthOf(yield* t.inbox, 21)
    assert.isAbove(yield* numbers.oldestAgeMillis, 200)
    assert.isEmpty(yield* t.inbox)
  })

  test("a later add can replace the job, queue behind it in its group, or be its parent", function* (t) {
    const replace = { id: "tea", onDuplicate: "replace" } as const
    yield* Effect.andThen(Effect.flatMap(numbers.toSql(100, replace), t.run), numbers.add(200, replace))
    assert.strictEqual(yield* next, 200)
    yield* Effect.andThen(t.add("numbers", "1", '{"group": "g"}'), numbers.addMany([{ value: 2, group: "g" }]))
    assert.deepStrictEqual([yield* next, yield* next], [1, 2])
    const parents = DJobs.make("parents", { value: Schema.Int })
    const child = Effect.map(Effect.flatMap(numbers.toSql(3), t.run), numbers.ref)
    yield* parents.add(0, { children: [yield* child] })
    assert.include(yield* parents.counts, { blocked: 1 })
  })

  test("SQL replaces a job, `change` finds it in the inbox, and options that need an id are refused", function* (t) {
    const at = Date.UTC(2100, 0)
    yield* t.add("numbers", "1", '{"id": "a"}')
    yield* t.add("numbers", "2", `{"id": "a", "onDuplicate": "replace", "at": ${at}}`)
    assert.isTrue(yield* numbers.change("a", { priority: 3 }))
    for (const options of ['{"onDuplicate": "replace"}', '{"uniqueFor": 1000}']) yield* t.add("numbers", "3", options)
    assert.isEmpty(yield* numbers.list("waiting"))
    const moved = (yield* numbers.list("delayed")).map((job) => [Math.floor(job.readyMillis), job.priority])
    assert.deepStrictEqual(moved, [[at, 3]])
    const refused = yield* t.inbox
    assert.lengthOf(refused, 2)
    for (const { error } of refused) assert.match(error, /needs an `?id/)
  })

  test("toSql and add_job reject a job with children, and write no row", function* (t) {
    const flow: DJobs.AddOptions = { children: [numbers.ref(yield* numbers.add(1))] }
    assert.match((yield* Effect.flip(numbers.toSql(0, flow))).message, /InvalidInput.*takes no `children`/)
    assert.match(String(yield* Effect.exit(t.add("numbers", "0", JSON.stringify(flow)))), /has children/)
    assert.isEmpty(yield* t.inbox)
  })
}

const races = (test: Test): void => {
  test("new rows restart a transaction at most four times, which doesn't count as a conflict", function* (t) {
    const body = Effect.andThen(t.add("numbers", "1"), numbers.counts)
    assert.include(yield* Tx.transactWith(body, { retry: RetryPolicy.times(0) }), { waiting: 4 })
  })

  test("a transaction that sees a later commit also sees the jobs that SQL had added by then", function* (t) {
    for (const i of [0, 1]) {
      const flag = `flag ${i}`
      const writes = [Effect.andThen(t.add("numbers", "1"), elsewhere(t.location, names.set(flag, 1)))]
      const body = Effect.all([numbers.counts, Effect.suspend(() => writes.pop() ?? Effect.void), names.has(flag)])
      yield* names.set("opened", 1)
      const [{ waiting }, , hasFlag] =
        i === 0
          ? yield* Tx.transact(body)
          : yield* Effect.provide(PostgresTx.transact(body), clientLayer(t.location.url))
      assert.deepStrictEqual([waiting, hasFlag], [i + 1, true])
    }
  })

  test("a transaction that waits for a job finds it", function* (t) {
    const { engine } = yield* Store
    const waits = Tx.transact(Effect.flatMap(numbers.counts, ({ waiting }) => Tx.check(waiting > 0)))
    const fiber = yield* Effect.forkChild(waits)
    yield* until(() => engine.stats.waits > 0)
    yield* Effect.andThen(t.add("numbers", "1"), Fiber.join(fiber))
  })

  test("a transaction finds a job that another process relays after its first read", function* (t) {
    const backend = yield* PostgresBackend.make(t.location)
    const hasRead = Latch.makeUnsafe()
    const relay = Effect.provideContext(hasRead.whenOpen(numbers.counts), yield* Effect.context<Store>())
    const read: typeof backend.read = (request) =>
      request.ranges.some(InboxCells.overlaps)
        ? Effect.andThen(Effect.andThen(hasRead.close, relay), backend.read(request))
        : Effect.tap(backend.read(request), hasRead.open)
    yield* Effect.all([numbers.add(0), t.add("numbers", "1")])
    const late = Store.layer(Layer.succeed(Backend, { ...backend, read }))
    assert.include(yield* Effect.provide(numbers.counts, Layer.fresh(late)), { waiting: 2 })
  })

  test("a row that commits late is found, even if many later rows were relayed first", function* (t) {
    const slow = yield* session(t.location.url)
    yield* Effect.andThen(slow("begin"), t.add("numbers", "0", "{}", slow))
    yield* Effect.all([t.addMany("numbers", 70), Effect.replicateEffect(numbers.counts, 3), slow("commit")])
    assert.include(yield* numbers.counts, { waiting: 2, blocked: 69 })
  })
}

const deploys = (test: Test): void => {
  const Event = Schema.Struct({ event: Schema.String })
  const older = DJobs.make("events", { value: Event, keepCompleted: "1 hour" })
  const newer = DJobs.make("events", {
    value: Schema.Struct({ ...Event.fields, coupon: Schema.optionalKey(Schema.String) })
  })
  const events = [{ event: "opened" }, { event: "paid", coupon: "TEA" }, { event: "closed" }]

  test("an old worker runs the jobs of a newer toSql in their order, and preserves their new field", function* (t) {
    const worker = yield* workerOf(older)
    for (const value of events) yield* t.run(yield* newer.toSql(value, { id: value.event, group: "ada" }))
    const caller = yield* Effect.forkScoped(newer.awaitResult("paid"))
    assert.deepStrictEqual(
      yield* worker.take(3),
      events.map(({ event }) => ({ event }))
    )
    yield* Fiber.join(caller)
    assert.deepStrictEqual(Option.getOrThrow(yield* newer.get("paid")).value, Option.some(events[1]!))
  })

  test("an old caller leaves a row that it can't read to the workers, with the rest of its group", function* (t) {
    for (const value of events) yield* t.add("events", JSON.stringify(value), '{"group": "ada"}')
    yield* t.add("events", '{"event": "other"}', '{"delay": "1 hour"}')
    assert.include(yield* older.counts, { waiting: 1, blocked: 0, delayed: 1 })
    assert.deepStrictEqual(
      (yield* t.inbox).map(({ error }) => error),
      [null, null]
    )
    assert.deepStrictEqual(yield* (yield* workerOf(newer)).take(3), events)
  })

  test("migrate converts the rows, and Migrations.check reports an old row that arrives later", function* (t) {
    const value = Schema.Struct({ cents: Schema.Int })
    const during = DJobs.make("numbers", {
      value,
      migrations: [Migrations.migration(Schema.Int, (cents) => ({ cents }))]
    })
    const after = DJobs.make("numbers", { value })
    const severities = Effect.map(Migrations.check([after]), (all) => all.map(({ severity }) => severity))
    const call = yield* numbers.toSql(1)
    yield* Effect.all([t.run(call), during.toSql({ cents: 0 })])
    assert.deepStrictEqual(yield* severities, ["error"])
    // The queue is not empty, so it does not just take the new Schema.
    assert.strictEqual((yield* Effect.flip(Migrations.migrate(after))).reason._tag, "SchemaMismatch")
    yield* Migrations.migrate(during)
    assert.isEmpty(yield* severities)
    yield* Effect.all([t.run(call), t.add("numbers", "2")])
    assert.deepStrictEqual(yield* severities, ["error", "warning"])
    yield* Migrations.migrate(during)
    assert.isEmpty(yield* severities)
    assert.deepStrictEqual(yield* (yield* workerOf(after)).take(3), [{ cents: 1 }, { cents: 1 }, { cents: 2 }])
  })
}

onPostgres("a job in the inbox", (on) => {
  calls(testOn(on))
  races(testOn(on))
  deploys(testOn(on))
})
