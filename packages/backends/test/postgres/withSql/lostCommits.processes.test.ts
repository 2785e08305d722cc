/**
 * `PostgresTx.transact` when its commit or the response is lost, and when it is interrupted. A proxy injects the faults
 * (`Fault` in `support.ts`). "Both sides" are the SQL table and the store.
 */
import { assert, it } from "@effect/vitest"
import { Clock, Deferred, Effect, Exit, Fiber, Layer, Schedule, type Scope } from "effect"
import type { SqlClient } from "effect/sql/SqlClient"
import { TestClock } from "effect/testing"
import { Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { storeError } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { ask, untilRow } from "../operations/support.ts"
import { clientLayer, makeTable, names, locationAt, startProxy, untilAllEnded } from "./support.ts"

onPostgres("PostgresTx with faults", (on) => {
  const setUp = Effect.fnUntraced(function* (commitGracePeriod: number) {
    const location = locationAt(on.url())
    const proxy = yield* startProxy(location.url)
    const real = yield* PostgresBackend.make(location)
    const seen = { runs: 0, hooks: 0, tellsOutcomes: true }
    const down = storeError(new StoreError.Unavailable({ message: "down" }))
    const backend = Layer.succeed(Backend, {
      ...real,
      outcome: (id) => Effect.suspend(() => (seen.tellsOutcomes ? real.outcome(id) : Effect.fail(down)))
    })
    const context = yield* Layer.build(Layer.merge(Store.layer(backend, { commitGracePeriod }), clientLayer(proxy.url)))
    const table = yield* Effect.provide(makeTable(location), context)
    // The body reads the key that it writes, so its own commit makes its reads stale.
    const body = Effect.gen(function* () {
      seen.runs++
      yield* Effect.andThen(names.get("a"), table.write("a"))
      yield* Tx.onCommit(Effect.sync(() => seen.hooks++))
      return "result"
    })
    return { ...table, body, context, proxy, seen }
  })

  const test = (
    name: string,
    body: (
      t: Effect.Success<ReturnType<typeof setUp>>
    ) => Generator<Effect.Effect<unknown, unknown, Store | SqlClient | Scope.Scope>, void, never>,
    commitGracePeriod = 60_000
  ) =>
    it.live(name, () =>
      Effect.flatMap(setUp(commitGracePeriod), (t) =>
        Effect.provide(
          Effect.gen(() => body(t)),
          t.context
        )
      )
    )

  test("succeeds if only the response is lost", function* ({ body, proxy, seen, written }) {
    proxy.faults.push("unanswered")
    assert.strictEqual(yield* PostgresTx.transact(body), "result")
    assert.deepStrictEqual([yield* written, seen.runs, seen.hooks], [[["a"], ["a"]], 1, 1])
  })

  test("fails if the commit is lost, and writes nothing even if that commit arrives late", function* (t) {
    t.proxy.faults.push("unsent", "delayed")
    for (let i = 0; i < 2; i++) assert.strictEqual((yield* Effect.flip(PostgresTx.transact(t.body)))._tag, "SqlError")
    yield* t.proxy.deliver
    assert.deepStrictEqual([yield* t.written, t.seen.runs, t.seen.hooks], [[[], []], 2, 0])
  })

  test("fails with CommitUnknown and an id for Store.outcome, without a retry", function* ({
    body,
    proxy,
    seen,
    written
  }) {
    proxy.faults.push("unanswered")
    seen.tellsOutcomes = false
    // The body then reads from the cache. After any other failure, the engine would check that read and run it again.
    yield* names.get("a")
    const { reason } = yield* Effect.flip(PostgresTx.transact(body))
    if (reason._tag !== "CommitUnknown") return assert.fail(reason.message)
    seen.tellsOutcomes = true
    assert.strictEqual((yield* Store.outcome(reason))._tag, "Committed")
    assert.deepStrictEqual([yield* written, seen.runs], [[["a"], ["a"]], 1])
  }, 50)

  test("a timeout does not say that nothing was written if the outcome is unknown", function* (t) {
    t.proxy.faults.push("silent")
    t.seen.tellsOutcomes = false
    const clock = yield* TestClock.make()
    const timed = PostgresTx.transact(t.body, { timeout: "1 hour" })
    const fiber = yield* Effect.forkChild(Effect.provideService(Effect.flip(timed), Clock.Clock, clock))
    yield* Effect.repeat(t.rows, { until: (rows) => rows.length > 0, schedule: Schedule.spaced(10) })
    yield* Effect.forkChild(Effect.forever(Effect.delay(clock.adjust("1 hour"), 10)))
    assert.include(String(yield* Fiber.join(fiber)), "ask Store.outcome")
  }, 50)

  test("an interruption waits for a commit in flight, and onCommit runs", function* (t) {
    yield* t.sql`create function wait_for_test() returns trigger language plpgsql as $$
      begin perform pg_advisory_xact_lock(7); return null; end $$`
    yield* t.sql`create constraint trigger slow after insert on ${t.table} initially deferred
      for each row execute function wait_for_test()`
    const [isLocked, mayCommit] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
    const lock = t.sql`select 1 from pg_advisory_xact_lock(7)`
    const hold = Effect.all([lock, Deferred.succeed(isLocked, undefined), Deferred.await(mayCommit)])
    yield* Effect.forkChild(t.sql.withTransaction(hold))
    yield* Deferred.await(isLocked)
    const fiber = yield* Effect.forkChild(PostgresTx.transact(t.body))
    yield* Effect.promise(() => on.server().untilRow("select from pg_locks where not granted"))
    fiber.interruptUnsafe()
    yield* Deferred.succeed(mayCommit, undefined)
    assert.isTrue(Exit.hasInterrupts(yield* Fiber.await(fiber)))
    assert.deepStrictEqual([yield* t.written, t.seen.hooks], [[["a"], ["a"]], 1])
  })

  test("an interruption ends the wait for a response that never comes", function* (t) {
    t.proxy.faults.push("silent")
    const fiber = yield* Effect.forkChild(PostgresTx.transact(t.body))
    yield* Effect.repeat(t.rows, { until: (rows) => rows.length > 0, schedule: Schedule.spaced(10) })
    yield* Fiber.interrupt(fiber)
    // On a slow machine, the store may not have reported the outcome in time.
    assert.strictEqual(t.seen.hooks, Exit.hasFails(yield* Fiber.await(fiber)) ? 0 : 1)
    assert.deepStrictEqual(yield* t.written, [["a"], ["a"]])
  }, 200)

  test("if interrupted at any point, commits both sides and runs onCommit, or does neither", function* (t) {
    const hooks: Array<string> = []
    for (let iterations = 0, isDone = false; !isDone; iterations += 1 + (iterations >> 3)) {
      const name = String(iterations)
      const hook = Tx.onCommit(Effect.sync(() => hooks.push(name)))
      const body = Effect.all([names.get(name), t.sql.withTransaction(Tx.transact(t.write(name))), hook])
      const fiber = yield* Effect.forkChild(PostgresTx.transact(body))
      yield* Effect.replicateEffect(Effect.yieldNow, iterations, { discard: true })
      yield* Fiber.interrupt(fiber)
      isDone = Exit.isSuccess(yield* Fiber.await(fiber))
    }
    yield* untilAllEnded(on.server())
    for (const side of yield* t.written) assert.sameMembers([...side], hooks)
  })

  test("a SQL-only transaction succeeds if only the response is lost", function* (t) {
    t.proxy.faults.push("unanswered")
    yield* PostgresTx.transact(Effect.andThen(t.insert("a"), Tx.onCommit(Effect.sync(() => t.seen.hooks++))))
    assert.deepStrictEqual([yield* t.rows, t.seen.hooks, t.proxy.faults], [["a"], 1, []])
  })

  test("a SQL-only transaction fails if its commit is lost, and ends its server session", function* (t) {
    t.proxy.faults.push("unsent", "delayed")
    for (let i = 0; i < 2; i++)
      assert.strictEqual((yield* Effect.flip(PostgresTx.transact(t.insert("a"))))._tag, "SqlError")
    yield* untilAllEnded(on.server())
    assert.deepStrictEqual(yield* t.rows, [])
  })

  test("the outcome of a SQL-only commit is Forgotten after a crash, because ids are reused", function* (t) {
    t.proxy.faults.push("unanswered")
    t.seen.tellsOutcomes = false
    const { reason } = yield* Effect.flip(PostgresTx.transact(t.insert("a")))
    if (reason._tag !== "CommitUnknown") return assert.fail(reason.message)
    t.seen.tellsOutcomes = true
    assert.strictEqual((yield* Store.outcome(reason))._tag, "Committed")
    // The server recovers from the crash of a session without a new start.
    const walWriter = "select pid from pg_stat_activity where backend_type = 'walwriter'"
    const { pid } = (yield* ask<{ pid: number }>(on.server(), walWriter))[0]!
    process.kill(pid, "SIGKILL")
    yield* untilRow(on.server(), `${walWriter} and pid <> ${pid}`)
    assert.strictEqual((yield* Store.outcome(reason))._tag, "Forgotten")
    assert.strictEqual((yield* Store.outcome({ ...reason, sequence: reason.sequence + 1000 }))._tag, "Rejected")
  }, 50)

  test("continues after a crash of the server, which begins an epoch", function* (t) {
    yield* PostgresTx.transact(t.write("before"))
    yield* Effect.promise(() =>
      on
        .server()
        .crash()
        .then(() => on.server().start())
    )
    // The pool may still have connections from before.
    yield* Effect.retry(PostgresTx.transact(t.write("after")), { while: ({ _tag }) => _tag === "SqlError", times: 20 })
    assert.deepStrictEqual(yield* t.written, [
      ["after", "before"],
      ["after", "before"]
    ])
  })
})
