/** The SQL of a server function commits once with its call, or is refused. */
import { it } from "@effect/vitest"
import { Effect, Fiber, Layer, Logger, Schema } from "effect"
import { RpcTest } from "effect/rpc"
import { SocketServer } from "effect/socket/SocketServer"
import { SqlClient } from "effect/sql/SqlClient"
import { SqlError } from "effect/sql/SqlError"
import { Pool } from "pg"
import { expect } from "vitest"
import { PostgresTx } from "@weft/backends"
import { DRef, Tx } from "@weft/domain"
import { Api, Client, Collections, Live, ServerFunction } from "@weft/server"
import * as BrowserClient from "@weft/server/BrowserClient"
import * as StoreServer from "@weft/server/StoreServer"
import {
  clientLayer,
  locationAt,
  names,
  startProxy,
  storeLayer
} from "../../packages/backends/test/postgres/withSql/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"

const stock = DRef.make("stock", { value: Schema.Int, initial: 100 })
const payload = { n: Schema.Int }

/** The update locks a row that all calls need. */
const sell = Effect.fnUntraced(function* ({ n }: { readonly n: number }) {
  const sql = yield* SqlClient
  yield* Effect.orDie(sql`update totals set sold = sold + 1`)
  yield* Effect.orDie(sql`insert into sales (n) values (${n})`)
  yield* stock.update((left) => left - 1)
  if (n < 0) return yield* Effect.fail("declined")
  return yield* stock.get
})

const selling = { payload, success: Schema.Int, error: Schema.String, run: sell }
const transact = PostgresTx.transact
const api = {
  buy: ServerFunction.make("buy", { ...selling, transact }),
  buyPlainly: ServerFunction.make("buyPlainly", selling),
  noteOrBuy: ServerFunction.make("noteOrBuy", {
    ...selling,
    run: ({ n }) => (n === 35 ? sell({ n }) : Effect.as(names.set(`${n}`, n), n))
  }),
  buyWhenOpen: ServerFunction.make("buyWhenOpen", {
    ...selling,
    transact,
    run: (order) => Effect.tap(sell(order), Effect.flatMap(names.has("open"), Tx.check))
  }),
  giveUp: ServerFunction.make("giveUp", {
    ...selling,
    transact,
    timeout: "20 millis",
    run: (order) => Effect.andThen(sell(order), Tx.retry)
  }),
  // No guard sees this write.
  decline: ServerFunction.make("decline", {
    payload,
    error: Schema.String,
    transact,
    run: ({ n }) =>
      SqlClient.use((sql) => Effect.orDie(sql`with sold as (insert into sales (n) values (${n})) select`)).pipe(
        Effect.andThen(Effect.fail("declined"))
      )
  }),
  insert: ServerFunction.make("insert", {
    payload,
    transact,
    run: ({ n }) => SqlClient.use((sql) => Effect.asVoid(Effect.orDie(sql`insert into sales (n) values (${n})`)))
  })
}
const declared = { buy: Api.fn("buy", { payload, success: Schema.Int, error: Schema.String }) }
const remote = Collections.remote(api)

const sales = SqlClient.use((sql) => Effect.map(sql`select n from sales order by id`.values, (rows) => rows.flat()))
const upTo = (length: number) => Array.from({ length }, (_, n) => n)
const together = { concurrency: "unbounded" } as const
const address = Effect.map(SocketServer, (server) => server.address)

onPostgres("a server function with SQL", (on) => {
  const tables = Layer.effectDiscard(
    SqlClient.use((sql) =>
      sql.batch([
        sql`drop table if exists sales, totals`,
        sql`create table sales (id serial, n int, check (n <> 99))`,
        sql`create table totals as select 0 as sold`
      ])
    )
  )
  const services = (sqlUrl: string) =>
    Layer.provideMerge(tables, [storeLayer(locationAt(on.url())), clientLayer(sqlUrl), Logger.layer([])])
  const served = (sqlUrl = on.url()) =>
    Layer.unwrap(Effect.map(address, (at) => Client.layer(api, `weft://${at}`))).pipe(
      Layer.provideMerge(StoreServer.layerWith(api, { port: 0, ...longQueueTime })),
      Layer.provideMerge(services(sqlUrl))
    )
  const test = (name: string, body: () => Effect.gen.Return<void, unknown, Layer.Success<ReturnType<typeof served>>>) =>
    it.live(name, () => Effect.provide(Effect.gen(body), served()))

  test("commits the rows of concurrent calls once, and in their order", function* () {
    const left = yield* Effect.forEach(upTo(30), (n) => remote.buy({ n }), together)
    expect(left).toEqual(upTo(30).map((n) => 99 - n))
    // A call that had begun before its turn would have been rolled back, and would have left a gap among the ids.
    const rows = yield* SqlClient.use((sql) => sql`select id - 1, n from sales order by id`.values)
    expect(rows).toEqual(upTo(30).map((n) => [n, n]))
  })

  test("commits once for each direct call, despite conflicts", function* () {
    yield* Effect.forEach(upTo(10), (n) => api.buy({ n }), together)
    yield* PostgresTx.transact(api.buy({ n: 10 }))
    expect([(yield* sales).length, yield* stock.get]).toEqual([11, 89])
    expect((yield* Effect.flip(Tx.transact(api.buy({ n: 11 })))).toString()).toContain("can't run inside Tx.transact")
  })

  test("keeps no row of a call that fails, dies or times out", function* () {
    expect(yield* Effect.flip(remote.buy({ n: -1 }))).toBe("declined")
    expect(yield* Effect.catchDefect(remote.buy({ n: 99 }), Effect.succeed)).toMatchObject({ _tag: "ServerDefect" })
    expect(yield* Effect.flip(remote.giveUp({ n: 1 }))).toMatchObject({ _tag: "TransactionTimeout" })
    expect(yield* Effect.flip(api.giveUp({ n: 1 }))).toMatchObject({ _tag: "TransactionTimeout" })
    expect([yield* sales, yield* stock.get]).toEqual([[], 100])
  })

  test("runs no call in a batch", function* () {
    yield* Effect.flip(remote.decline({ n: 0 }))
    yield* Effect.forEach(upTo(40), (n) => Effect.flip(remote.decline({ n })), together)
    expect(yield* sales).toEqual([])
  })

  test("commits the call of a plain RPC client, which has no id", function* () {
    const buy = Effect.flatMap(RpcTest.makeClient(Collections.rpcs(api)), (client) => client["buy.call"]({ n: 1 }))
    expect([yield* Effect.provide(Effect.scoped(buy), Collections.layerHandlers(api)), yield* sales]).toEqual([99, [1]])
  })

  test("writes once for an idempotency key, even if it has only SQL", function* () {
    yield* Effect.all(Effect.replicate(remote.insert({ n: 1 }, { idempotencyKey: "a" }), 3), together)
    expect(yield* sales).toEqual([1])
  })

  test("lets later calls pass one that waits for data", function* () {
    const waiting = yield* Effect.forkChild(remote.buyWhenOpen({ n: 1 }), { startImmediately: true })
    yield* remote.buy({ n: 2 })
    yield* names.set("open", 1)
    expect([yield* Fiber.join(waiting), yield* sales]).toEqual([98, [2, 1]])
  })

  test("refuses the SQL of a plain function, and not the other calls of its batch", function* () {
    expect(yield* Effect.catchDefect(remote.buyPlainly({ n: 1 }), Effect.succeed)).toMatchObject({
      _tag: "ServerDefect"
    })
    const refusal = yield* Effect.catchDefect(api.buyPlainly({ n: 1 }), Effect.succeed)
    expect(String(refusal)).toContain("option `transact`")
    yield* remote.noteOrBuy({ n: 0 })
    const ends = yield* Effect.forEach(upTo(40), (n) => Effect.exit(remote.noteOrBuy({ n })), together)
    expect(ends.map(({ _tag }) => _tag === "Success")).toEqual(upTo(40).map((n) => n !== 35))
    expect([yield* sales, yield* stock.get, yield* names.size]).toEqual([[], 100, 39])
  })

  it.live("commits the mutations of a browser once, and in their order", () =>
    Effect.gen(function* () {
      const { mutate } = yield* Live.client
      yield* Effect.forEach(
        [0, 1, -2, 3, 4],
        (n) => Effect.ignore(mutate(Collections.remote(declared).buy({ n }))),
        together
      )
      expect([yield* sales, yield* stock.get]).toEqual([[0, 1, 3, 4], 96])
    }).pipe(
      Effect.provide(
        Layer.unwrap(Effect.map(address, (at) => BrowserClient.layer(declared, `ws://${at}`))).pipe(
          Layer.provideMerge(StoreServer.layerWith(api, { port: 0, ...longQueueTime })),
          Layer.provideMerge(services(on.url()))
        )
      )
    )
  )

  it.live("commits once if the connection is lost at the commit", () =>
    Effect.gen(function* () {
      const proxy = yield* startProxy(on.url())
      yield* Effect.gen(function* () {
        proxy.faults.push("unanswered", "unsent")
        expect([yield* remote.buy({ n: 1 }), yield* remote.buy({ n: 2 }), proxy.faults]).toEqual([99, 98, []])
        proxy.faults.push("unsent")
        expect(yield* Effect.flip(api.buy({ n: 3 }))).toMatchObject({ reason: { _tag: "Unavailable" } })
        expect(yield* sales).toEqual([1, 2])
      }).pipe(Effect.provide(served(proxy.url)))
    })
  )

  test("dies if the commit fails for good, and keeps a SqlError of the body", function* () {
    yield* SqlClient.use((sql) => sql`alter table sales add unique (n) deferrable initially deferred`)
    yield* remote.buy({ n: 1 })
    expect(yield* Effect.catchDefect(remote.buy({ n: 1 }), Effect.succeed)).toMatchObject({ _tag: "ServerDefect" })
    const run = () => SqlClient.use((sql) => Effect.asVoid(sql`select 1 / 0`))
    const failing = ServerFunction.make("failing", { error: SqlError, transact, run })
    expect(yield* Effect.flip(failing())).toMatchObject({ _tag: "SqlError" })
    expect([yield* sales, yield* stock.get]).toEqual([[1], 99])
  })

  test("runs on the transaction of another client", function* () {
    const pool = new Pool({ connectionString: on.url() })
    const driver = PostgresTx.pg(pool)
    const buy = ServerFunction.make("buy", {
      ...selling,
      transact: (body, options) => PostgresTx.transactOn(driver, () => body, options),
      run: ({ n }) =>
        PostgresTx.transactOn(driver, (query) =>
          query((tx) => tx.query("insert into sales (n) values ($1)", [n]))
        ).pipe(Effect.orDie, Effect.andThen(n < 0 ? Effect.fail("declined") : Effect.succeed(n)))
    })
    const calls = Effect.forEach([1, -2, 3], (n) => Effect.ignore(remote.buy({ n })), together)
    const client = Layer.unwrap(Effect.map(address, (at) => Client.layer(api, `weft://${at}`)))
    yield* calls.pipe(
      Effect.provide(Layer.provide(client, StoreServer.layerWith({ ...api, buy }, { port: 0, ...longQueueTime }))),
      Effect.ensuring(Effect.promise(() => pool.end()))
    )
    expect(yield* sales).toEqual([1, 3])
  })
})
