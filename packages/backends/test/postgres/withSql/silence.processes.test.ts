/** `PostgresTx.transact` does not hang if its connection stops responding at any statement that it sends. */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer, Option, Stream } from "effect"
import { TestClock } from "effect/testing"
import { Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { inTime } from "../../../src/internal/postgres/withSql/inTime.ts"
import type { JointConnection } from "../../../src/internal/postgres/withSql/JointConnection.ts"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { clientLayer, makeTable, locationAt, startProxy, storeLayer } from "./support.ts"

/** On a busy machine, even a healthy call may exceed these timeouts, so the tests retry their calls. */
const shortTimeouts = { responseTimeout: 1500, outageTimeout: 1500 }
const retryOptions = { times: 20 }

/** Starts a stream that keeps its connection until `end` runs. */
const forkStream = Effect.fnUntraced(function* <E>(rows: Stream.Stream<unknown, E>) {
  const [begun, mayEnd] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
  const wait = Effect.andThen(Deferred.succeed(begun, undefined), Deferred.await(mayEnd))
  const fiber = yield* Effect.forkDetach(Stream.runForEach(rows, () => wait))
  yield* Deferred.await(begun)
  return { end: Effect.andThen(Deferred.succeed(mayEnd, undefined), Fiber.join(fiber)) }
})

onPostgres("PostgresTx on a connection that stops responding", (on) => {
  const setUp = Effect.gen(function* () {
    const location = locationAt(on.url())
    const proxy = yield* startProxy(location.url)
    const store = yield* Effect.retry(
      Layer.build(storeLayer({ ...location, ...shortTimeouts }, { commitGracePeriod: 60_000 })),
      retryOptions
    )
    const context = yield* Layer.build(
      Layer.merge(Layer.succeedContext(store), clientLayer(proxy.url, { prepare: false }))
    )
    const table = yield* Effect.provide(makeTable(location), context)
    const run = <A, E>(body: Effect.Effect<A, E, Layer.Success<ReturnType<typeof storeLayer>>>) =>
      Effect.provide(PostgresTx.transact(body), context)
    return { ...table, proxy, run, written: Effect.retry(Effect.provide(table.written, context), retryOptions) }
  })

  /** Here the time limit has a clock of its own. `pastLimit` starts an effect, and then moves that clock past the limit. */
  const setUpWithClock = Effect.gen(function* () {
    const location = locationAt(on.url())
    const clock = yield* TestClock.make()
    const backend = Effect.map(PostgresBackend.make(location), (store) => ({
      ...store,
      external: { ...store.external!, inTime: inTime(1000, clock) }
    }))
    const context = yield* Layer.build(
      Layer.merge(Store.layer(Layer.effect(Backend, backend)), clientLayer(location.url))
    )
    const table = yield* Effect.provide(makeTable(location), context)
    const run = <A, E>(body: Effect.Effect<A, E, Store>) => Effect.provide(PostgresTx.transact(body), context)
    const pastLimit = <A, E, R>(self: Effect.Effect<A, E, R>) =>
      Effect.tap(Effect.forkChild(self, { startImmediately: true }), clock.adjust(1001))
    return { ...table, pastLimit, run, written: Effect.provide(table.written, context) }
  })

  for (const statement of ["BEGIN", "SAVEPOINT"])
    it.live(`fails if ${statement} hangs, writes nothing, and continues with another connection`, () =>
      Effect.gen(function* () {
        const { proxy, run, write, written } = yield* setUp
        proxy.silenceAt(statement)
        assert.include((yield* Effect.flip(run(Tx.transact(write("lost"))))).message, "got no response to")
        yield* Effect.retry(run(write("next")), retryOptions)
        assert.deepStrictEqual(yield* written, [["next"], ["next"]])
      })
    )

  for (const [statement, error] of [
    ["BEGIN", "TransactionTimeout"],
    ["SAVEPOINT", "TransactionTimeout"],
    ["commit_with_sql", "StoreError"]
  ] as const)
    it.live(`honors its timeout if ${statement} hangs, however long outageTimeout is`, () =>
      Effect.gen(function* () {
        const location = locationAt(on.url())
        const proxy = yield* startProxy(location.url)
        const store = storeLayer({ ...location, outageTimeout: 3_600_000 }, { commitGracePeriod: 20 })
        const context = yield* Layer.build(Layer.merge(store, clientLayer(proxy.url, { prepare: false })))
        const { write } = yield* Effect.provide(makeTable(location), context)
        proxy.silenceAt(statement)
        const limited = PostgresTx.transact(Tx.transact(write("late")), { timeout: 500 })
        // On a busy machine, the time may be over before the statement.
        assert.oneOf((yield* Effect.flip(Effect.provide(limited, context)))._tag, [error, "TransactionTimeout"])
      })
    )

  it.live("a savepoint waits for a stream of the body, however long that takes", () =>
    Effect.gen(function* () {
      const { pastLimit, run, sql, write, written } = yield* setUpWithClock
      const body = Effect.gen(function* () {
        const stream = yield* forkStream(sql`select 1`.stream)
        const nested = yield* pastLimit(Tx.transact(write("a")))
        yield* stream.end
        yield* Fiber.join(nested)
      })
      yield* run(body)
      assert.deepStrictEqual(yield* written, [["a"], ["a"]])
    })
  )

  it.live("commits nothing after a savepoint that was never sent, even if the body ignores the error", () =>
    Effect.gen(function* () {
      const { pastLimit, run, sql, write, written } = yield* setUpWithClock
      const body = Effect.gen(function* () {
        yield* Effect.ignore(Tx.transact(Effect.andThen(write("dropped"), Effect.fail("no"))))
        // Streams on the underlying connection, because a savepoint would wait for a stream of the body itself.
        const [{ inner }] = (yield* Effect.serviceOption(sql.transactionService)).pipe(Option.getOrThrow) as readonly [
          JointConnection,
          number
        ]
        const stream = yield* forkStream(inner.executeStream("select 1", [], undefined))
        yield* Fiber.await(yield* pastLimit(sql`select 1`))
        yield* stream.end
      })
      assert.include((yield* Effect.flip(run(body))).message, "got no response to a savepoint")
      assert.deepStrictEqual(yield* written, [[], []])
    })
  )

  it.live("fails with the body's error if ROLLBACK hangs", () =>
    Effect.gen(function* () {
      const { proxy, run } = yield* setUp
      const fail = Effect.suspend(() => {
        proxy.silenceAt("ROLLBACK")
        return Effect.fail("own")
      })
      assert.strictEqual(
        yield* Effect.flip(Effect.retry(run(fail), { ...retryOptions, while: (error) => error !== "own" })),
        "own"
      )
    })
  )

  it.live("asks the store for the outcome if COMMIT hangs, and commits once", () =>
    Effect.gen(function* () {
      const { proxy, run, write, written } = yield* setUp
      proxy.silenceAt("commit_with_sql")
      yield* Effect.retry(run(write("a")), retryOptions)
      assert.deepStrictEqual(yield* written, [["a"], ["a"]])
    })
  )
})
