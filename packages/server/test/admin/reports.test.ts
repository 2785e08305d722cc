/**
 * Each process periodically writes a report with its metrics to the store. Tests the statistics and problems (alerts)
 * that the dashboard derives from these reports, and what a user's process may report.
 */
import { assert, expect, it } from "@effect/vitest"
import {
  Array,
  Clock,
  ConfigProvider,
  Effect,
  Fiber,
  Layer,
  Logger,
  Number,
  Redacted,
  Schedule,
  Schema,
  Stream
} from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { TestClock } from "effect/testing"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { DJobs, DMap, Sessions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { StoreClock } from "@weft/domain/unstable"
import * as Catalog from "@weft/domain/Catalog"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Stats from "@weft/domain/core/reports/Stats"
import { newReportsOf } from "@weft/domain/core/reports/ReportCells"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { InspectCollections, InspectHistory } from "@weft/domain/internal"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { openProcess, remote } from "@weft/domain/test/FarStore"
import { isFullScale } from "@weft/domain/testing/scale"
import { Sim } from "@weft/domain/testing/Sim"
import { until } from "@weft/domain/test/until"
import { statsOf, statsOfQueue, hotKeysOf, readHotKeys } from "../../src/admin/reports.ts"
import { statusOf } from "../../src/admin/status.ts"
import { administrator, type Viewer } from "../../src/admin/Viewer.ts"
import { Access } from "../../src/auth/Access.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { serve } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

const mails = DJobs.make("mails", { value: Schema.Int, retry: Schedule.forever })
const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })

const reporting = (backend: Backend["Service"], reportInterval = 10_000) =>
  Store.layer(Layer.succeed(Backend, backend), { reportInterval })

const onMemory = () => {
  const backend = MemoryBackend.make()
  return Layer.mergeAll(reporting(backend), Layer.succeed(Backend, backend), Logger.layer([]))
}

const noneLost = Effect.succeed({ queues: new Set<string>(), isDecided: true })

const problemsFor = (viewer: Viewer) =>
  Effect.flatMap(Catalog.list, (entries) => statusOf(viewer, entries, [], noneLost)).pipe(
    Effect.map(({ problems }) => problems.map((each) => problemLine(each).replace(/ · Last in .*/, "")))
  )

const problems = problemsFor(administrator)
const stranger: Viewer = { user: { name: "eve", permissions: {} }, isReadOnly: false }
const afterReport = Effect.andThen(TestClock.adjust("10 seconds"), problems)

it.effect("the statistics list read snapshots that were held for a second or were lost, by transaction label", () =>
  Effect.gen(function* () {
    const report = (label: string, pause: Effect.Effect<unknown, unknown>) =>
      Tx.transactWith(Effect.all([stock.size, Tx.outside(pause), stock.entries()]), { label, readOnly: true })
    const { raiseEpoch, sync } = yield* Backend
    yield* report("short", TestClock.adjust(900))
    yield* report("inventory", TestClock.adjust(3000))
    yield* Effect.flip(report("lost", raiseEpoch!(sync!.version)))
    yield* TestClock.adjust("10 seconds")
    const { rows } = statsOf(yield* InspectHistory.reader()("hour"), "snapshot", () => true)
    assert.deepStrictEqual(
      rows.map(({ calls, errors, name, p50 }) => [name, calls, errors, Math.round(p50! / 1000)]),
      [
        ["lost", 1, 1, 0],
        ["inventory", 1, 0, 3]
      ]
    )
  }).pipe(Effect.provide(onMemory()))
)

it.live("the statistics list waits for a turn on a hot key, by transaction label", () =>
  Effect.gen(function* () {
    const url = `weft://127.0.0.1:${yield* serve({})}`
    const open = () => Layer.build(Store.layer(RemoteStore.layer({ url }), { reportInterval: 20 }))
    const processes = [yield* open(), yield* open(), yield* open()] as const
    yield* Effect.provide(stock.set("apples", 0), processes[0])
    const sell = Tx.transactWith(stock.update("apples", Number.decrement), { label: "sell" })
    yield* Effect.forEach(processes, (each) => Effect.forkChild(Effect.provide(Effect.forever(sell), each)))
    const rows = Effect.map(InspectHistory.reader()("hour"), (history) => statsOf(history, "turn", () => true).rows)
    const [row] = yield* until(Effect.provide(rows, processes[0]), (all) => all.length > 0)
    assert.strictEqual(row!.name, "sell")
    assert.isAbove(row!.p99!, 0)
  })
)

it.effect("a key on which most attempts conflict is a problem, with its transactions, for five minutes", () =>
  Effect.gen(function* () {
    const other = yield* Layer.build(Layer.fresh(reporting(yield* Backend, 0)))
    const interfere = Effect.promise(() => Effect.runPromise(Effect.provide(stock.set("apples", 0), other)))
    const conflicting = (conflicts: number, label?: string) =>
      Effect.suspend(() => {
        let left = conflicts
        const body = Effect.andThen(
          stock.get("apples"),
          Effect.suspend(() => Effect.andThen(left-- > 0 ? interfere : Effect.void, stock.set("pears", 1)))
        )
        return Tx.transactWith(body, { ...(label && { label }), escalate: false, retry: Schedule.forever })
      })
    yield* stock.set("apples", 1)
    yield* Effect.replicateEffect(
      Effect.all([conflicting(1, "restock"), conflicting(0, "restock"), conflicting(1)]),
      60
    )
    assert.deepStrictEqual(yield* afterReport, [])
    yield* Effect.replicateEffect(conflicting(2, "buy"), 40)
    assert.deepStrictEqual(yield* afterReport, ['key "stock: apples": most attempts lose a conflict · buy loses 67 %'])
    assert.deepStrictEqual(yield* problemsFor(stranger), [])
    yield* TestClock.adjust("5 minutes")
    assert.deepStrictEqual(yield* problems, [])
    const [hot] = hotKeysOf(yield* InspectHistory.reader()("day"), yield* InspectCollections.kinds)
    assert.deepInclude(hot, { key: "stock: apples", collection: "stock", lost: 200 })
    assert.sameMembers(
      hot!.losers.map(({ lost, name }) => `${name} ${lost}`),
      ["buy 80", "restock 60", "(no name) 60"]
    )
  }).pipe(Effect.provide(onMemory()))
)

it.effect("a hot key that is a date is named as one, in its problem and in the list", () =>
  Effect.gen(function* () {
    const sales = DMap.make("sales", { key: Schema.Tuple([Schema.Int, Schema.DateFromMillis]), value: Schema.Int })
    const key = [7, new Date("2026-03-14")] as const
    const other = yield* Layer.build(Layer.fresh(reporting(yield* Backend, 0)))
    const interfere = Effect.promise(() => Effect.runPromise(Effect.provide(sales.set(key, 0), other)))
    let left = 60
    const body = Effect.andThen(
      sales.get(key),
      Effect.suspend(() => Effect.andThen(left-- > 0 ? interfere : Effect.void, stock.set("pears", 1)))
    )
    yield* Effect.andThen(sales.set(key, 1), stock.set("pears", 0))
    yield* Tx.transactWith(body, { label: "buy", escalate: false, retry: Schedule.forever })
    const name = "sales: 7, 2026-03-14T00:00:00.000Z"
    expect(yield* afterReport).toContainEqual(expect.stringContaining(`key "${name}": most attempts lose`))
    expect(yield* readHotKeys(yield* InspectHistory.reader()("hour"))).toMatchObject([{ key: name }])
  }).pipe(Effect.provide(onMemory()))
)

/** The check looks only at the next waiting job. So only the reports can show the failures of those behind it. */
const behindUrgentJob = (jobs: Pick<typeof mails, "add" | "remove">) =>
  Effect.acquireUseRelease(
    jobs.add(0, { priority: -1 }),
    () => afterReport,
    (id) => jobs.remove(id)
  )

it.effect("jobs that fail without a backoff are a problem, and the history knows when that began", () =>
  Effect.gen(function* () {
    const run = (handler: Effect.Effect<void, object>) =>
      Effect.replicateEffect(Effect.ignore(mails.process(() => handler)), 10)
    const add = mails.addMany(Array.makeBy(11, (value) => ({ value })))
    yield* Effect.all([add, run(Effect.void), TestClock.adjust("3 minutes")])
    for (let minute = 0; minute < 3; minute++)
      yield* Effect.andThen(run(Effect.fail({ _tag: "Declined" })), TestClock.adjust("1 minute"))
    yield* run(Effect.fail({ _tag: "Declined" }))
    expect(yield* behindUrgentJob(mails)).toMatchSnapshot()
    yield* Effect.andThen(add, run(Effect.void))
    assert.deepStrictEqual(yield* afterReport, [])
    const [row] = statsOf(yield* InspectHistory.reader()("hour"), "queue", () => true).rows
    assert.deepInclude(row, { name: "mails", calls: 60, errors: 40, errorsSinceMillis: 3 * 60_000 })
  }).pipe(Effect.provide(onMemory()))
)

it.effect("a series of failures goes on over a step that has none by chance", () =>
  Effect.gen(function* () {
    const call = (end: Effect.Effect<void>) =>
      Effect.exit(Tx.transactWith(Effect.andThen(stock.size, end), { label: "find" }))
    for (const failures of [5, 0, 0, 0, 0, 5, 0, 5]) {
      yield* Effect.replicateEffect(call(Effect.die(new Error("bug"))), failures)
      yield* Effect.replicateEffect(call(Effect.void), 10 - failures)
      yield* TestClock.adjust("1 minute")
    }
    const [row] = statsOf(yield* InspectHistory.reader()("hour"), "transaction", () => true).rows
    assert.deepInclude(row, { errors: 15, errorsSinceMillis: 5 * 60_000 })
  }).pipe(Effect.provide(onMemory()))
)

it.effect("the errors that an application expects of a transaction do not count as failures", () =>
  Effect.gen(function* () {
    const call = (end: Effect.Effect<void, object>) =>
      Effect.exit(Tx.transactWith(Effect.andThen(stock.size, end), { label: "find" }))
    const stats = Effect.map(InspectHistory.reader()("hour"), (history) => statsOf(history, "transaction", () => true))
    const notFound = call(Effect.fail({ _tag: "NotFound" }))
    yield* Effect.replicateEffect(notFound, 20)
    assert.deepStrictEqual(yield* afterReport, [])
    const calm = { errors: 0, expectedErrors: 20, error: "NotFound", errorsSinceMillis: undefined }
    assert.deepInclude((yield* stats).rows[0], calm)
    yield* Effect.all([call(Effect.die(new Error("bug"))), notFound, afterReport])
    const { errors, rows } = yield* stats
    assert.deepInclude(rows[0], { errors: 1, expectedErrors: 21, error: "Error: bug", errorsSinceMillis: 0 })
    assert.strictEqual(Number.sumAll(errors), 1)
  }).pipe(Effect.provide(onMemory()))
)

it.effect("jobs that fail slowly are a problem, although no report has ten runs", () =>
  Effect.gen(function* () {
    const run = (handler: Effect.Effect<void, object>) => Effect.ignore(mails.process(() => handler))
    const timeOut = Effect.andThen(run(Effect.fail({ _tag: "Timeout" })), behindUrgentJob(mails))
    yield* mails.addMany([{ value: 1 }, { value: 2 }])
    assert.deepStrictEqual((yield* Effect.replicateEffect(timeOut, 9)).flat(), [])
    expect(yield* timeOut).toMatchSnapshot()
    assert.deepStrictEqual(yield* Effect.andThen(run(Effect.void), behindUrgentJob(mails)), [])
  }).pipe(Effect.provide(onMemory()))
)

it.effect("runs that fail are a problem even if only the application knows the Schema of the queue", () =>
  Effect.gen(function* () {
    const own = Schema.declare(Schema.is(Schema.Int), { identifier: "Own", toCodecJson: () => undefined })
    const sums = DJobs.make("sums", { value: own, retry: Schedule.forever })
    yield* sums.add(1)
    yield* Effect.replicateEffect(Effect.ignore(sums.process(() => Effect.fail({ _tag: "Declined" }))), 10)
    expect(yield* behindUrgentJob(sums)).toMatchSnapshot()
    const { collections, queues } = yield* statusOf(administrator, yield* Catalog.list, [], noneLost)
    assert.deepStrictEqual([collections.length, queues.length], [1, 0])
  }).pipe(Effect.provide(onMemory()))
)

it.effect("the status of many queues needs few sequential round trips to a remote store", () =>
  Effect.gen(function* () {
    const count = isFullScale ? 1_000 : 100
    const names = Array.makeBy(count, (i) => `queue ${i}`)
    yield* Effect.forEach(names, (name) => DJobs.make(name, { value: Schema.Int }).add(1))
    const { run } = yield* openProcess(remote(yield* Backend, { back: Effect.void }))
    const status = statusOf(
      administrator,
      names.map((name) => ({ name })),
      [],
      noneLost
    )
    const fiber = yield* Effect.forkChild(run(status))
    // Each round trip takes a millisecond. Time passes only when all fibers wait for it.
    const step = Effect.andThen(Effect.replicateEffect(Effect.yieldNow, 20), TestClock.adjust(1))
    yield* Effect.repeat(step, { until: () => fiber.pollUnsafe() !== undefined })
    assert.lengthOf((yield* Fiber.join(fiber)).queues, count)
    assert.isAtMost(yield* Clock.currentTimeMillis, 5 + 3 * Math.ceil(count / 128))
  }).pipe(Effect.scoped, Effect.provide(onMemory()))
)

it.effect("a running job is a problem only once it has taken far longer than the queue's other jobs", () =>
  Effect.gen(function* () {
    yield* mails.addMany(Array.makeBy(21, (value) => ({ value, id: `m${value}` })))
    for (let i = 0; i < 20; i++)
      yield* Effect.all([mails.process(() => Effect.sleep("20 seconds")), TestClock.adjust("20 seconds")], {
        concurrency: 2
      })
    yield* Effect.forkScoped(mails.process(() => Effect.never))
    yield* TestClock.adjust("2 minutes")
    assert.deepStrictEqual(yield* problems, [])
    yield* TestClock.adjust("3 minutes")
    assert.match((yield* problems).join(), /^mails: job "m\d+" has run for 5m · In .* Others took at most 2\ds/)
  }).pipe(Effect.scoped, Effect.provide(onMemory()))
)

it("a workflow that polls with in-memory sleeps is not a problem, but a step that then hangs is", () => {
  const Poll = Workflow.make("Poll", { payload: {}, idempotencyKey: () => "a" })
  const sleeps = (count: number, duration: number, concurrency: number) =>
    Effect.all(
      Array.makeBy(count, (i) => DurableClock.sleep({ name: `${duration} ${i}`, duration })),
      { concurrency }
    )
  const hangs = Activity.make({ name: "hangs", execute: Effect.never })
  const worker = Poll.toLayer(() => Effect.all([sleeps(61, 1, 61), sleeps(65, 60_000, 1), hangs], { discard: true }))
  const program = Effect.gen(function* () {
    yield* Poll.execute({}, { discard: true })
    assert.deepStrictEqual(yield* Effect.delay(problems, "63 minutes"), [])
    assert.match((yield* Effect.delay(problems, "65 minutes")).join(), /execution "\w+" has run for 1h/)
  })
  const backend = MemoryBackend.make()
  const store = Layer.provideMerge(reporting(backend, 3_600_000), Layer.succeed(Backend, backend))
  return new Sim().run(
    program.pipe(
      Effect.provide(worker.pipe(Layer.provideMerge(WeftWorkflow.layer({ grace: 0 })), Layer.provideMerge(store))),
      Effect.provideService(Sessions.Lease, "1 day")
    )
  )
})

it("a long wait for a signal is a problem if the others were so prompt that their runs stayed in memory", () => {
  const Pay = Workflow.make("Pay", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })
  const Paid = DurableDeferred.make("paid")
  const program = Effect.gen(function* () {
    for (const id of "abcdefg") {
      const executionId = yield* Pay.execute({ id }, { discard: true })
      const token = DurableDeferred.tokenFromExecutionId(Paid, { workflow: Pay, executionId })
      if (id !== "g") yield* Effect.delay(DurableDeferred.succeed(Paid, { token, value: undefined }), 200)
    }
    assert.match((yield* Effect.delay(problems, "5 minutes")).join(), /an execution has waited \dm for signal "paid"/)
  })
  const worker = Layer.provideMerge(
    Pay.toLayer(() => DurableDeferred.await(Paid)),
    WeftWorkflow.layer()
  )
  return new Sim().run(Effect.provide(program, Layer.provideMerge(worker, onMemory())))
})

it.effect("a lock is a problem if others have waited for a minute, shown only to users who may take it", () =>
  Effect.gen(function* () {
    yield* Effect.provideService(Lock.write("/reports").scoped, Sessions.Owner, "archiver")
    yield* TestClock.adjust("2 minutes")
    yield* Effect.forkScoped(Lock.read("/reports/2026").withLock(Effect.void))
    assert.deepStrictEqual(yield* afterReport, [])
    yield* TestClock.adjust("1 minute")
    assert.match((yield* problems).join(), /^lock "reports\/2026": has kept 1 request waiting for up to 1m · archiver/)
    assert.deepStrictEqual(yield* problemsFor(stranger), [])
  }).pipe(Effect.scoped, Effect.provide(onMemory()))
)

it.effect("the problem of a contended lock names a holder that really blocks the request", () =>
  Effect.gen(function* () {
    yield* Effect.provideService(Lock.read("/reports/2025").scoped, Sessions.Owner, "reader")
    yield* Effect.provideService(Lock.write("/reports/2026").scoped, Sessions.Owner, "writer")
    yield* Effect.forkScoped(Lock.read("/reports").withLock(Effect.void))
    yield* Effect.andThen(afterReport, TestClock.adjust("1 minute"))
    assert.match((yield* problems).join(), /^lock "reports": has kept 1 request waiting for up to 1m · writer/)
  }).pipe(Effect.scoped, Effect.provide(onMemory()))
)

it.effect("the problem of a request that only a waiter blocks names its tree", () =>
  Effect.gen(function* () {
    const files = Lock.make("files")
    yield* files.read("/a").scoped
    for (const lock of [files.write("/"), files.read("/b")])
      yield* Effect.andThen(Effect.forkScoped(lock.withLock(Effect.void)), afterReport)
    yield* TestClock.adjust("1 minute")
    assert.match((yield* problems).join(), /lock "b": [^,]* in the tree "files"/)
  }).pipe(Effect.scoped, Effect.provide(onMemory()))
)

it.live("a process whose clock is off is a problem", () =>
  Effect.gen(function* () {
    const [backend, clock] = [yield* Backend, yield* StoreClock.make("the store")]
    clock.observe((yield* Clock.currentTimeMillis) - 120_000, clock.monotonicMillis())
    yield* Tx.transactWith(Effect.void, { label: "visit" }).pipe(
      Effect.provide(reporting({ ...backend, capabilities: { ...backend.capabilities, clock } })),
      Effect.provideService(Sessions.Owner, "billing 3")
    )
    assert.match((yield* problems).join(), /^process "billing 3": its clock is [\dms ]+ ahead of the store's/)
  }).pipe(Effect.provide(onMemory()))
)

it.live("a server reports the calls that it refuses, and stores the reports of users under their names", () =>
  Effect.gen(function* () {
    const [admin, backend] = [yield* client, Layer.succeed(Backend, yield* Backend)]
    yield* Effect.all([
      permissions.set("ada", { write: ["mails"] }),
      permissions.set("bob", { read: ["mails"] }),
      mails.add(1)
    ])
    const users = { ada: Redacted.make("ada"), bob: Redacted.make("bob") }
    yield* Effect.gen(function* () {
      const url = `weft://127.0.0.1:${yield* serve({ token: Redacted.make("root"), users }, backend)}`
      const as = (token: Redacted.Redacted) => Effect.provide(Store.layer(RemoteStore.layer({ url, token })))
      const look = Tx.transactWith(mails.counts, { label: "look" })
      yield* as(users.ada)(
        Effect.andThen(
          look,
          mails.process(() => Effect.void)
        )
      )
      yield* as(users.bob)(Effect.andThen(look, Effect.replicateEffect(Effect.flip(stock.get("apples")), 10)))
    }).pipe(
      Effect.scoped,
      Effect.provide([ConfigProvider.layer(ConfigProvider.fromEnv({ env: {} })), Logger.layer([])])
    )
    const names = (kind: "queue" | "transaction") =>
      Effect.map(admin["Admin.stats"]({ span: "hour", kind }), ({ rows }) =>
        rows.map(({ calls, name }) => [name, calls])
      )
    assert.deepStrictEqual([yield* names("queue"), yield* names("transaction")], [[["mails", 1]], [["ada: look", 1]]])
    const found = (yield* admin["Admin.status"]()).problems.map(({ message }) => message)
    assert.deepStrictEqual(found, ["Servers have refused 10 calls in 5m (Denied)"])
  }).pipe(Effect.scoped, Effect.provide(served()))
)

it.live(
  "a server function or query is a problem after a defect or an invalid result, but not after a typed error",
  () =>
    Effect.gen(function* () {
      const by = (result: Effect.Effect<number, string>) => ({
        payload: {},
        success: Schema.Int,
        error: Schema.String,
        run: () => result
      })
      const app = {
        buy: ServerFunction.make("buy", by(Effect.fail("sold out"))),
        pay: ServerFunction.make("pay", by(Effect.die("a bug"))),
        poll: ServerFunction.make("poll", {
          payload: {},
          success: Schema.Void,
          timeout: 1,
          run: () => Effect.flatMap(stock.has("tea"), Tx.check)
        }),
        find: ServerQuery.make("find", by(Effect.fail("not found"))),
        board: ServerQuery.make("board", by(Effect.die("a bug"))),
        mean: ServerQuery.make("mean", by(Effect.succeed(0.5)))
      }
      const { board, buy, find, mean, pay, poll } = Collections.remote(app)
      const calls = [buy({}), pay({}), mean({}), ...[find, board, mean].map(({ live }) => Stream.runHead(live({})))]
      yield* Effect.gen(function* () {
        const { address } = yield* SocketServer
        const connection = Client.layer(app, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)
        yield* Effect.provide(
          Effect.forEach(calls, (call) => Effect.exit<unknown, unknown, Collections.Remote>(call)),
          connection
        )
        // A wait that reaches its limit is no problem.
        assert.deepInclude(yield* Effect.provide(Effect.flip(poll({})), connection), { wasWaiting: true })
      }).pipe(Effect.provide(Layer.fresh(Layer.provide(StoreServer.layerWith(app, { port: 0 }), Store.layer()))))
      expect((yield* problems).map((line) => line.split(" · ")[1]).toSorted()).toMatchSnapshot()
    }).pipe(Effect.provide(onMemory()))
)

it("a user may write reports only under its own name, and only about permitted queues and keys", () => {
  const access = new Access("ada", { write: ["mails"], read: ["stock"] })
  const plain = { kind: "transaction", name: "buy", job: "", calls: 1, errors: 0, conflicts: 1, roundTrips: 0 } as const
  const mayReport = (more: Partial<Stats.Stats>, user: string | undefined) => {
    const stats = [{ ...plain, times: [], lost: [], detail: "", ...more }]
    const value = Stats.toValue({ atMillis: 0, stats }, Stats.maxBytes)
    const writes = [{ _tag: "Append", prefix: newReportsOf(user), index: 0, suffix: "", value }] as const
    return access.forbiddenKey({ reads: [], ranges: [], writes }) === undefined
  }
  const allowed: ReadonlyArray<Partial<Stats.Stats>> = [
    { kind: "queue", name: "mails" },
    { lost: [[encode(["stock", true]), 1]] }
  ]
  const forbidden: typeof allowed = [
    { kind: "queue", name: "stock" },
    { lost: [[encode(["pay", true]), 1]] },
    { kind: "handler", name: "stock" },
    { kind: "refusal" }
  ]
  for (const stats of allowed)
    assert.deepStrictEqual(
      ["ada", "bob", undefined].map((user) => mayReport(stats, user)),
      [true, false, false]
    )
  for (const stats of forbidden) assert.isFalse(mayReport(stats, "ada"))
  assert.isFalse(access.mayRead(newReportsOf("ada")))
})

it.effect("the runs of a queue are counted per job name, and names beyond 50 count as (others)", () =>
  Effect.gen(function* () {
    const names = [...Array.makeBy(60, (i) => `user ${i}`), undefined, "Welcome", "Welcome", "Invoice"]
    yield* mails.addMany(names.map((name) => ({ value: 0, name })))
    const runOne = mails.process((_, { name }) => (name === "Invoice" ? Effect.fail("no") : Effect.void))
    yield* Effect.andThen(Effect.replicateEffect(Effect.ignore(runOne), names.length), TestClock.adjust("10 seconds"))
    const history = yield* InspectHistory.reader()("hour")
    const { jobs = [], rows } = statsOfQueue(history, "mails", undefined)
    const shown = [...rows, ...jobs.slice(0, 3)].map(({ calls, errors, name }) => `${name} ${calls} ${errors}`)
    assert.deepStrictEqual([shown, jobs.length], [["mails 64 1", "Invoice 1 1", "(others) 12 0", "Welcome 2 0"], 51])
    assert.strictEqual(Math.max(...statsOfQueue(history, "mails", "Welcome").calls), 2)
  }).pipe(Effect.provide(onMemory()))
)
