/**
 * If a workflow step's SQL fails because of an outage, the workflow stalls: it records no failure, and retries the step
 * later. Any other error fails the step, and the workflow compensates (here: refunds). Covers each real SQL client,
 * each way to use it, and each kind of outage.
 */
import * as http from "node:http"
import { afterAll, assert, beforeAll, describe, it } from "@effect/vitest"
import { Context, Data, Effect, Exit, Layer, Logger, Schema, Scope } from "effect"
import { SqlClient } from "effect/sql/SqlClient"
import { Activity, Workflow } from "effect/workflow"
import type { Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { onPostgres, type OnPostgres } from "../../services/onPostgres.ts"
import { type PgBouncer, startPgBouncer, withoutPgBouncer } from "../../services/pgbouncer.ts"
import { connect, query as ask } from "../../services/postgres.ts"
import { type ClientName, clientNames, openClient, send } from "./drivers/clients.ts"
import { clientLayer, locationAt, startProxy, storeLayer } from "./support.ts"

type Work<A = unknown> = Effect.Effect<A, unknown, Store | Scope.Scope>

const ways = ["with the store", "in its own transaction", "alone"] as const
type Way = (typeof ways)[number]

/** The fault that is injected into the first try of a step. */
interface Fault {
  readonly url?: string
  /** Sent instead of the insert. */
  readonly sql?: string
  readonly pool?: "full"
}

interface Sender extends Record<Way, (sql: string) => Work> {
  readonly transact: WeftWorkflow.Transactor
}

const openEffectClient = Effect.fnUntraced(function* (url: string) {
  const sql = Context.get(yield* Layer.build(clientLayer(url)), SqlClient)
  return {
    transact: (body) => Effect.provideService(PostgresTx.transact(body), SqlClient, sql),
    "with the store": (text) => sql.unsafe(text),
    "in its own transaction": (text) => sql.withTransaction(sql.unsafe(text)),
    alone: (text) => sql.unsafe(text)
  } satisfies Sender
})

const openOther = Effect.fnUntraced(function* (name: ClientName, url: string, pool: Fault["pool"]) {
  // Drizzle never releases a connection whose BEGIN has failed, so the test can't wait for its pool to end.
  const scope = yield* Effect.acquireRelease(Scope.make(), (own) => Effect.forkDetach(Scope.close(own, Exit.void)))
  const client = yield* Scope.provide(openClient(name, url, 1, pool === "full" ? 100 : undefined), scope)
  const { driver } = client
  if (pool === "full") {
    const hold = Effect.tryPromise(
      () =>
        new Promise<() => void>((held, failed) => driver.transaction(() => new Promise(held)).then(undefined, failed))
    )
    // On a busy machine, even the first connection may time out.
    yield* Effect.acquireRelease(Effect.eventually(hold), (release) => Effect.sync(release))
  }
  return {
    transact: (body) => PostgresTx.transactOn(driver, () => body),
    "with the store": (sql) => PostgresTx.transactOn(driver, (query) => query((tx) => send(client, tx, sql))),
    "in its own transaction": (sql) =>
      Effect.tryPromise(() => driver.transaction(async (tx) => void (await send(client, tx, sql)))),
    alone: (sql) => Effect.promise(() => send(client, client.pool, sql))
  } satisfies Sender
})

class NotShipped extends Data.TaggedError("NotShipped")<{ readonly cause: unknown }> {}

/** A defect compensates it, so a refund shows that a fault has become the outcome of its step. */
const Order = Workflow.make("Order", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id }).annotate(
  Workflow.CaptureDefects,
  true
)

interface Try {
  readonly execute: Work
  readonly transact?: WeftWorkflow.Transactor | undefined
}

/**
 * Runs one `Order` workflow for each step. Only the first try executes that step, and a retry always succeeds. Returns
 * how each workflow has ended.
 */
const runOrders = (on: OnPostgres, steps: ReadonlyMap<string, Try>) => {
  const [left, stalled, refunded] = [new Map(steps), new Set<string>(), new Set<string>()]
  const worker = Order.toLayer(
    Effect.fnUntraced(function* ({ id }) {
      const { execute, transact }: Try = left.get(id) ?? { execute: Effect.sync(() => stalled.add(id)) }
      left.delete(id)
      const refund = Activity.make({ name: "refund", execute: Effect.sync(() => refunded.add(id)) })
      yield* Workflow.withCompensation(Activity.make({ name: "charge", execute: Effect.void }), () => refund)
      const wrapped = Effect.mapError(execute, (cause) => new NotShipped({ cause }))
      const ship = Activity.make({ name: "ship", error: Schema.Defect(), execute: wrapped })
      yield* Effect.orDie(ship.annotate(WeftWorkflow.Transact, transact))
    })
  )
  const run = Effect.fnUntraced(function* (id: string) {
    const exit = yield* Effect.exit(Order.execute({ id }))
    const end = refunded.has(id) ? "refunded" : Exit.isSuccess(exit) && stalled.has(id) ? "stalled" : "neither"
    return { end, text: `${id}: ${end}, ${String(exit)}` }
  })
  const layer = worker.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provide(storeLayer(locationAt(on.url()))))
  return Effect.forEach(steps.keys(), run, { concurrency: "unbounded" }).pipe(
    Effect.provide(Layer.provide(layer, Logger.layer([])))
  )
}

type End = "stalled" | "refunded"

const expectAll = (on: OnPostgres, steps: ReadonlyMap<string, Try>, expected: End) =>
  Effect.map(runOrders(on, steps), (orders) =>
    assert.deepStrictEqual(
      orders.filter(({ end }) => end !== expected).map(({ text }) => text),
      []
    )
  )

type Name = ClientName | "Effect"

/**
 * Returns a function that registers the test of one fault, with all clients and ways. `makeFault` returns `undefined`
 * where the fault can't happen.
 */
const faultTestsOf =
  (on: OnPostgres, expected: End) =>
  (title: string, makeFault: (name: Name, way: Way) => Fault | Effect.Effect<Fault, never, Scope.Scope> | undefined) =>
    it.live(title, () =>
      Effect.gen(function* () {
        const steps = new Map<string, Try>()
        for (const name of ["Effect", ...clientNames] as const)
          for (const way of ways) {
            const fault = makeFault(name, way)
            if (fault === undefined) continue
            const {
              pool,
              sql = "insert into parcels values (1)",
              url = on.url()
            } = Effect.isEffect(fault) ? yield* fault : fault
            const sender: Sender = name === "Effect" ? yield* openEffectClient(url) : yield* openOther(name, url, pool)
            const transact = way === "with the store" ? sender.transact : undefined
            steps.set(`${name} ${way}`, { execute: sender[way](sql), transact })
          }
        yield* expectAll(on, steps, expected)
      })
    )

/** No test can get this port, so nothing listens there. */
const closedAddress = "127.0.0.1:2"

const outages = (on: OnPostgres) => {
  const testFault = faultTestsOf(on, "stalled")
  for (const how of ["destroy", "resetAndDestroy"] as const)
    for (const statement of ["BEGIN", "INSERT", "COMMIT"])
      testFault(`a connection that is ${how === "destroy" ? "closed" : "reset"} at ${statement}`, (_, way) => {
        if (way === "alone" && statement !== "INSERT") return undefined
        return Effect.map(startProxy(on.url()), ({ cutAt, url }) => {
          cutAt(new RegExp(`${statement}\\b`, "i"), how)
          return { url }
        })
      })
  const as = (role: string) => ({ url: on.url().replace("weft@", `${role}@`) })
  testFault("a refused connection", () => ({ url: `postgres://weft@${closedAddress}/weft` }))
  testFault("a refused login", () => as("nobody"))
  // Postgres.js tries again until its connect_timeout.
  testFault("too many connections", (name) => ({
    url: as("crowded").url + (name.endsWith("Postgres.js") ? "?connect_timeout=0.2" : "")
  }))
  testFault("a database that accepts no connections", () => ({ url: on.url().replace(/weft$/, "template0") }))
  testFault("a read-only server", () => as("reader"))
  testFault("an ended session", () => ({ sql: "select pg_terminate_backend(pg_backend_pid())" }))
  testFault("a cancelled statement", () => ({ sql: "select pg_cancel_backend(pg_backend_pid()), pg_sleep(600)" }))
  testFault("a full disk", () => ({ sql: "do $$ begin raise disk_full; end $$" }))
  // Effect's pool waits without a limit.
  testFault("a timeout of the pool", (name) => (name === "Effect" ? undefined : { pool: "full" }))

  describeUnless(withoutPgBouncer(), "behind PgBouncer", () => {
    let pooler: PgBouncer
    let holder: Awaited<ReturnType<typeof connect>>
    beforeAll(async () => {
      pooler = await startPgBouncer(on.server(), { default_pool_size: 1, query_wait_timeout: 0.3 })
      holder = await connect(pooler.url)
      await holder.query("begin")
    })
    afterAll(async () => {
      await holder.end()
      await pooler.remove()
    })
    testFault("a timeout of its pool", () => ({ url: pooler.url }))
    testFault("a refused login", () => ({ url: pooler.url.replace("weft@", "nobody@") }))
  })
}

const outcomes = (on: OnPostgres) => {
  const testFault = faultTestsOf(on, "refunded")
  testFault("a violated constraint", () => ({ sql: "insert into parcels values (null)" }))
  testFault("a constraint that is violated at COMMIT", () => ({
    sql: "insert into labels values (pg_backend_pid()), (pg_backend_pid())"
  }))
  testFault("a wrong statement", () => ({ sql: "select from nowhere" }))

  it.live("a failed HTTP request, also within a query", () =>
    Effect.gen(function* () {
      const { driver } = yield* openClient("pg", on.url())
      const url = `http://${closedAddress}`
      const steps = new Map<string, Try>([
        ["fetch", { execute: Effect.tryPromise(() => fetch(url)) }],
        ["node:http", { execute: Effect.promise(() => new Promise((_, failed) => http.get(url).on("error", failed))) }],
        ["a response with a code", { execute: Effect.fail({ status: 400, code: "53100" }) }],
        ["in a query", { execute: PostgresTx.transactOn(driver, (query) => query(() => fetch(url))) }]
      ])
      yield* expectAll(on, steps, "refunded")
    })
  )
}

onPostgres("a step that uses SQL", (on) => {
  beforeAll(async () => {
    await ask(
      on.url(),
      "create table parcels (id int not null); create table labels (id int unique initially deferred)"
    )
    await ask(
      on.server().superuserUrl,
      `create role crowded login connection limit 0;
       create role reader login in role weft;
       alter role reader set default_transaction_read_only = on`
    )
  })
  describe("stalls and continues after", () => outages(on))
  describe("fails after", () => outcomes(on))
})
