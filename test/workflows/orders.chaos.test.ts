/**
 * Workflows survive kills, pauses beyond the lease and an outage of the store. Each transactional step and each SQL row
 * counts once, each order ends, and the expiry removes each execution. The short form runs 20 orders on a file with a kill
 * and a pause, `WEFT_SCALE=full` 1,000 orders on each store with 30 kills, 5 pauses and an outage.
 */
import { type ChildProcess, fork } from "node:child_process"
import { rmSync } from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schedule } from "effect"
import { SqlClient } from "effect/sql"
import { DurableDeferred } from "effect/workflow"
import { Sessions, Store, Tx } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { temporaryDirectory, untilTrue } from "../../packages/backends/test/services/kit.ts"
import { startPostgres, withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { repairLog, startRedis, withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { Approval, commits, inStock, leaseMillis, Order, servicesAt, Victim, workers } from "./orderWorker.ts"

const seed = chooseSeed()
const [orders, kills, pauses, outages] = isFullScale ? [1_000, 30, 5, 1] : [20, 1, 1, 0]

const upTo = (length: number) => Array.from({ length }, (_, i) => i)
const isApproved = (order: number) => order % 5 !== 0
const beyondLease = Effect.sleep(1.5 * leaseMillis)
const eventually = <A, E, R>(self: Effect.Effect<A, E, R>, until: (value: A) => boolean) =>
  Effect.repeat(self, { schedule: Schedule.spaced(50), until })

class Workers {
  private readonly address: string
  readonly all: Array<{ readonly child: ChildProcess; readonly said: Array<unknown> }> = []

  constructor(address: string) {
    this.address = address
  }

  start(): void {
    const child = fork(path.join(import.meta.dirname, "orderWorker.ts"), [this.address], {
      stdio: ["ignore", "ignore", process.env["WEFT_SEED"] ? "inherit" : "ignore", "ipc"]
    })
    const said: Array<unknown> = []
    this.all.push({ child: child.on("message", (message) => said.push(message)), said })
  }

  kill(index: number): void {
    this.all.splice(index, 1)[0]!.child.kill("SIGKILL")
  }

  readonly ready = untilTrue("all workers are ready", () => this.all.every(({ said }) => said.includes("ready")))
}

/** The goods and the approval of an order may arrive before or after its workflow waits for them. */
const placeOrder = (order: number, random: Prng) => {
  const decide = Effect.flatMap(
    DurableDeferred.tokenFromPayload(Approval, { workflow: Order, payload: { order } }),
    (token) => DurableDeferred.succeed(Approval, { token, value: isApproved(order) })
  )
  // These calls are idempotent, so they may be repeated after any error of an outage.
  const after = <A, E, R>(maxMillis: number, call: Effect.Effect<A, E, R>) =>
    Effect.delay(Effect.retry(Effect.sandbox(Tx.transact(call)), Schedule.spaced(500)), random.below(maxMillis))
  const start = Effect.andThen(
    order % 4 === 1 ? after(1, decide) : Effect.void,
    after(1, Order.execute({ order }, { discard: true }))
  )
  return Effect.all([start, after(2_000, inStock.add(order)), after(4_000, decide)], { concurrency: 3, discard: true })
}

/** Each fault comes while new orders are running. */
const underFaults = Effect.fnUntraced(function* (running: Workers, outage: Effect.Effect<unknown>) {
  const random = new Prng(seed)
  const kill = Effect.sync(() => {
    running.kill(random.below(running.all.length))
    return running.start()
  })
  const pause = Effect.suspend(() => {
    const { child } = random.pick(running.all)
    child.kill("SIGSTOP")
    return Effect.ensuring(
      beyondLease,
      Effect.sync(() => child.kill("SIGCONT"))
    )
  })
  const faults: Array<Effect.Effect<unknown>> = upTo(kills).map(() => kill)
  for (const fault of [...upTo(pauses).map(() => pause), ...upTo(outages).map(() => outage)])
    faults.splice(random.below(faults.length + 1), 0, fault)
  const customers = []
  for (const [i, fault] of faults.entries()) {
    yield* running.ready
    const placed = upTo(orders).filter((order) => order % faults.length === i)
    for (const order of placed) customers.push(yield* Effect.forkScoped(placeOrder(order, random)))
    const first = [random.pick(placed), "book"] as const
    yield* Tx.transact(Effect.flatMap(commits.has(first), Tx.check)).pipe(Effect.retry(Schedule.spaced(500)))
    yield* Effect.andThen(Effect.sleep(random.below(200)), fault)
  }
  // A second approval that came after the expiry of its order would wait for a new execution.
  yield* Fiber.joinAll(customers)
})

const checkOrders = Effect.gen(function* () {
  const result = (order: number) => Effect.catch(Order.execute({ order }), Effect.succeed)
  const results = yield* Effect.forEach(upTo(orders), result, { concurrency: 100 })
  assert.deepStrictEqual(
    results,
    upTo(orders).map((order) => (isApproved(order) ? "shipped" : "refused"))
  )
  const stepsOf = (order: number) =>
    isApproved(order) ? ["book", "reserve", "ship"] : ["book", "cancel", "release", "reserve"]
  const expected = upTo(orders).flatMap((order) => stepsOf(order).map((name) => [[order, name], 1]))
  assert.deepStrictEqual<unknown>(yield* commits.entries(), expected)
  const sql = Option.getOrUndefined(yield* Effect.serviceOption(SqlClient.SqlClient))
  if (sql !== undefined)
    assert.deepStrictEqual(
      yield* sql`select id from bookings order by id`,
      upTo(orders).map((id) => ({ id }))
    )
})

/** Kills a process within a step. Returns the milliseconds until another one has ended that step. */
const takeoverMillis = Effect.fnUntraced(function* (running: Workers) {
  const find = () => running.all.findIndex(({ said }) => said.includes("hangs"))
  yield* Effect.all([
    running.ready,
    Victim.execute({}, { discard: true }),
    untilTrue("the step hangs", () => find() >= 0)
  ])
  running.kill(find())
  const killed = performance.now()
  yield* Victim.execute({})
  return Math.round(performance.now() - killed)
})

/**
 * All keys of the store, with two exceptions. The number of reports depends on the time. And a deleted execution leaves
 * a record of its payload for three days (`lastPayload.ts`), which has two keys.
 */
const allKeys = Effect.flatMap(Store, ({ engine }) =>
  Effect.map(
    engine.backend.read({ keys: [], ranges: [{ start: "", end: "\xff", limit: 1_000 + 2 * orders }] }),
    ({ ranges }) =>
      ranges[0]!.map(({ key }) => key.replaceAll(/[^ -~]+/g, " ")).filter((key) => !/^ +report |\/deleted /.test(key))
  )
)

/** A store that has had workflows keeps their Schemas, counters and reminders, and this process has a session and two idle workers. */
const maxKeysLeft = 37

const scenario = (address: string, outage: Effect.Effect<unknown>) =>
  Effect.gen(function* () {
    const running = new Workers(address)
    const killAll = Effect.sync(() => upTo(running.all.length).forEach(() => running.kill(0)))
    yield* Effect.addFinalizer(() => killAll)
    const sql = Option.getOrUndefined(yield* Effect.serviceOption(SqlClient.SqlClient))
    if (sql !== undefined) yield* sql`create table bookings (id int)`
    upTo(isFullScale ? 3 : 2).forEach(() => running.start())
    yield* underFaults(running, outage)
    yield* checkOrders
    if (isFullScale)
      console.log(`A survivor went on after ${yield* takeoverMillis(running)} ms. A lease is ${leaseMillis} ms.`)
    yield* Effect.all([killAll, commits.clear, inStock.clear])
    yield* Layer.build(Layer.fresh(Layer.provide(workers, WeftWorkflow.layer({ keep: 100 }))))
    // The key of each cell of an execution has its id.
    const isOfExecution = (key: string) => /[\da-f]{32}/.test(key)
    const isSmall = (keys: ReadonlyArray<string>) => keys.length <= maxKeysLeft && !keys.some(isOfExecution)
    yield* Effect.timeoutOption(eventually(allKeys, isSmall), hangMillis)
    const left = yield* allKeys
    assert.isTrue(isSmall(left), left.join("\n"))
  }).pipe(
    Effect.scoped,
    Effect.provide(Layer.provideMerge(WeftWorkflow.layer(), servicesAt(address))),
    Effect.provideService(Sessions.Lease, leaseMillis)
  )

const title = `${orders} orders survive ${kills} kills, ${pauses} pauses and ${outages} outages (WEFT_SEED=${seed})`
const timeout = isFullScale ? 1_200_000 : 2 * hangMillis

/** Ends a server as a power cut would, and starts it again when all leases have ended. */
const outageOf = (stop: () => Promise<unknown>, start: () => Promise<unknown>) =>
  Effect.all([Effect.promise(stop), beyondLease, Effect.promise(start)])

it.live(
  `on a file: ${title}`,
  () =>
    Effect.gen(function* () {
      const directory = temporaryDirectory("workflows")
      yield* Effect.addFinalizer(() => Effect.sync(() => rmSync(directory, { recursive: true, force: true })))
      const file = path.join(directory, "orders.weft")
      // A file has no server. But another program can keep its write lock.
      const lock = Effect.sync(() => new DatabaseSync(file))
      const hold = (db: DatabaseSync) =>
        Effect.andThen(
          Effect.retry(
            Effect.try(() => db.exec("begin immediate")),
            Schedule.spaced(1)
          ),
          beyondLease
        )
      yield* scenario(
        `file:${file}`,
        Effect.orDie(Effect.acquireUseRelease(lock, hold, (db) => Effect.sync(() => db.close())))
      )
    }),
  timeout
)

if (isFullScale) {
  describeUnless(withoutRedis(), "on Redis", () =>
    it.live(
      title,
      () =>
        Effect.acquireUseRelease(
          Effect.promise(() => startRedis({ appendonly: "yes", appendfsync: "always" })),
          (server) =>
            scenario(
              server.url,
              outageOf(
                () => server.stop(),
                () => {
                  repairLog(server)
                  return server.start()
                }
              )
            ),
          (server) => Effect.promise(() => server.stop().then(() => server.remove()))
        ),
      timeout
    )
  )
  describeUnless(withoutPostgres(), "on PostgreSQL", () =>
    it.live(
      title,
      () =>
        Effect.acquireUseRelease(
          Effect.promise(() => startPostgres()),
          (server) =>
            scenario(
              server.url,
              outageOf(
                () => server.crash(),
                () => server.start()
              )
            ),
          (server) => Effect.promise(() => server.remove())
        ),
      timeout
    )
  )
}
