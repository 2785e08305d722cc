/** `PostgresTx.transact` ends by itself if its connection falls silent at any statement that it sends. */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer, Option, Stream } from "effect"
import { Tx } from "@weft/domain"
import type { JointConnection } from "../../../src/internal/postgres/withSql/JointConnection.ts"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { clientLayer, makeTable, placeAt, startProxy, storeLayer } from "./support.ts"

/** On a busy machine, a call that does get its response may take longer, so those of the test are retried. */
const impatient = { replyMillis: 1500, patienceMillis: 1500 }
const again = { times: 20 }

/** Starts a stream that keeps its connection for longer than the time limit. */
const forkSlow = Effect.fnUntraced(function* <E>(rows: Stream.Stream<unknown, E>) {
  const begun = yield* Deferred.make<void>()
  const wait = Effect.andThen(Deferred.succeed(begun, undefined), Effect.sleep(impatient.patienceMillis + 500))
  const fiber = yield* Effect.forkDetach(Stream.runForEach(rows, () => wait))
  return yield* Effect.as(Deferred.await(begun), fiber)
})

onPostgres("PostgresTx on a connection that falls silent", (on) => {
  const setUp = Effect.gen(function* () {
    const place = placeAt(on.url())
    const proxy = yield* startProxy(place.url)
    const store = yield* Effect.retry(
      Layer.build(storeLayer({ ...place, ...impatient }, { commitGraceMillis: 60_000 })),
      again
    )
    const context = yield* Layer.build(
      Layer.merge(Layer.succeedContext(store), clientLayer(proxy.url, { prepare: false }))
    )
    const table = yield* Effect.provide(makeTable(place), context)
    const run = <A, E>(body: Effect.Effect<A, E, Layer.Success<ReturnType<typeof storeLayer>>>) =>
      Effect.provide(PostgresTx.transact(body), context)
    return { ...table, proxy, run, written: Effect.retry(Effect.provide(table.written, context), again) }
  })

  for (const statement of ["BEGIN", "SAVEPOINT"])
    it.live(`fails at ${statement}, writes nothing, and goes on with another connection`, () =>
      Effect.gen(function* () {
        const { proxy, run, write, written } = yield* setUp
        proxy.silenceAt(statement)
        assert.include((yield* Effect.flip(run(Tx.transact(write("lost"))))).message, "got no response to")
        yield* Effect.retry(run(write("next")), again)
        assert.deepStrictEqual(yield* written, [["next"], ["next"]])
      })
    )

  it.live("a savepoint waits for a stream of the body, however long that takes", () =>
    Effect.gen(function* () {
      const { run, sql, write, written } = yield* setUp
      const body = Effect.andThen(forkSlow(sql`select 1`.stream), Tx.transact(write("a")))
      yield* Effect.retry(run(body), { times: 3 })
      assert.deepStrictEqual(yield* written, [["a"], ["a"]])
    })
  )

  it.live("commits nothing after a savepoint that was never sent, even if the body ignores the error", () =>
    Effect.gen(function* () {
      const { run, sql, write, written } = yield* setUp
      const body = Effect.gen(function* () {
        yield* Effect.ignore(Tx.transact(Effect.andThen(write("dropped"), Effect.fail("no"))))
        // That is the connection of each body. Its own streams would be waited for.
        const [{ inner }] = (yield* Effect.serviceOption(sql.transactionService)).pipe(Option.getOrThrow) as readonly [
          JointConnection,
          number
        ]
        const stream = yield* forkSlow(inner.executeStream("select 1", [], undefined))
        yield* Effect.ignore(sql`select 1`)
        yield* Fiber.join(stream)
      })
      yield* Effect.exit(run(body))
      assert.deepStrictEqual(yield* written, [[], []])
    })
  )

  it.live("keeps the error of its body at ROLLBACK", () =>
    Effect.gen(function* () {
      const { proxy, run } = yield* setUp
      const fail = Effect.suspend(() => (proxy.silenceAt("ROLLBACK"), Effect.fail("own")))
      assert.strictEqual(
        yield* Effect.flip(Effect.retry(run(fail), { ...again, while: (error) => error !== "own" })),
        "own"
      )
    })
  )

  it.live("asks the store for the outcome at COMMIT", () =>
    Effect.gen(function* () {
      const { proxy, run, write, written } = yield* setUp
      proxy.silenceAt("commit_with_sql")
      yield* Effect.retry(run(write("a")), again)
      assert.deepStrictEqual(yield* written, [["a"], ["a"]])
    })
  )
})
