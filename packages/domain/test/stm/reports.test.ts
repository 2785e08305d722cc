/**
 * Each process periodically writes metrics of its transactions to the store (a report), and rollups merge the reports
 * into a history. Tests their contents, their cost and the history's size. In simulated time.
 */
import { assert, describe, it } from "@effect/vitest"
import {
  Array,
  Clock,
  ConfigProvider,
  Duration,
  Effect,
  Exit,
  Fiber,
  Logger,
  Random,
  Schema,
  Scope,
  Stream
} from "effect"
import { TestClock } from "effect/testing"
import * as Backup from "../../src/admin/backup/Backup.ts"
import { hasData } from "../../src/admin/backup/Restorer.ts"
import * as InspectHistory from "../../src/admin/inspect/history.ts"
import { clearReports } from "../../src/admin/migrate/drop.ts"
import * as Migrations from "../../src/admin/migrate/Migrations.ts"
import type { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { CommitRequest, Reply } from "../../src/core/commits/Commit.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import * as Histogram from "../../src/core/reports/Histogram.ts"
import * as Cells from "../../src/core/reports/ReportCells.ts"
import * as Stats from "../../src/core/reports/Stats.ts"
import { shared } from "../../src/core/SystemKeys.ts"
import { DJobs, DMap, Store, Tx } from "../../src/index.ts"
import * as Lock from "../../src/data/locks/Lock.ts"
import { rollUp } from "../../src/stm/reports/rollUp.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { openProcess, remote } from "../support/FarStore.ts"

type Service = Backend["Service"]

const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
const reportInterval = 10_000
const open = (backend: Service) => openProcess(backend, { reportInterval })

const buy = Tx.fn("buy")(function* (item: string, between: Effect.Effect<unknown> = Effect.void) {
  const isThere = yield* stock.has(item)
  yield* between
  if (item === "") return yield* Effect.fail({ _tag: "NoItem" })
  return yield* stock.set(item, Number(isThere))
})

/** Advances the `TestClock` until an effect has ended. */
const advancingClock = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.flatMap(Effect.forkChild(self), (fiber) =>
    Effect.andThen(
      Effect.repeat(TestClock.adjust(1), { until: () => fiber.pollUnsafe() !== undefined }),
      Fiber.join(fiber)
    )
  )

const reported = (server: Service, span: Cells.Span = "hour") =>
  Effect.flatMap(openProcess(server), ({ run }) => run(InspectHistory.reader()(span))).pipe(
    Effect.map(({ steps }) => new Map(Stats.sumByName(steps.flat()).map((each) => [each.name, each])))
  )

const isReport = ({ writes: [first] }: CommitRequest) =>
  first?._tag === "Append" && first.prefix.startsWith(shared.reports)

/** A store 1 ms away. `batches` lists the commits of each batch as "report" or "other". */
const watched = (server: Service) => {
  const batches: Array<string> = []
  const commit: Service["commit"] = (requests) => {
    batches.push(requests.map((request) => (isReport(request) ? "report" : "other")).join())
    return server.commit(requests)
  }
  return { batches, backend: remote({ ...server, commit }) }
}

describe("a report", () => {
  it.effect("has the calls, errors, times, round trips and conflicting keys of all processes", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const [far, near] = [yield* open(remote(server)), yield* open(server)]
      yield* near.run(buy("pears"))
      yield* Effect.flip(near.run(buy("")))
      const interfere = yield* Effect.cached(Effect.promise(() => Effect.runPromise(near.run(stock.set("apples", 5)))))
      yield* advancingClock(far.run(buy("apples", Effect.andThen(interfere, Effect.sleep(50)))))
      yield* TestClock.adjust(2 * reportInterval)
      const { times, ...stats } = (yield* reported(server)).get("buy")!
      assert.deepInclude(stats, { calls: 3, errors: 1, detail: "NoItem", conflicts: 1, roundTrips: 4 })
      assert.deepStrictEqual(stats.lost, [[encode(["stock", true, "apples"]), 1]])
      assert.isBelow(Histogram.percentile(times, 0.5)!, 0.01)
      assert.closeTo(Histogram.percentile(times, 0.99)!, 110, 30)
    })
  )

  it.effect("excludes the time in Tx.retry, and includes the runs of jobs", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const { run } = yield* open(server)
      const mails = DJobs.make("mails", { value: Schema.Int })
      const wait = Tx.transactWith(Effect.flatMap(stock.has("plums"), Tx.check), { label: "wait" })
      const waiting = yield* Effect.forkChild(run(wait))
      yield* TestClock.adjust("1 minute")
      yield* Effect.andThen(run(stock.set("plums", 1)), Fiber.join(waiting))
      yield* run(mails.addMany([1, 2, 3].map((value) => ({ value }))))
      const handle = Effect.exit(mails.process((n) => (n === 2 ? Effect.die(new RangeError("secret")) : Effect.void)))
      yield* run(Effect.replicateEffect(handle, 3)).pipe(Effect.provide(Logger.layer([])))
      yield* TestClock.adjust(reportInterval)
      const stats = yield* reported(server)
      assert.isBelow(Histogram.percentile(stats.get("wait")!.times, 1)!, 1)
      assert.deepInclude(stats.get("mails"), { kind: "queue", calls: 3, errors: 1, detail: "RangeError" })
    })
  )

  it.effect("counts a timeout as an error, and does not count an interrupted call", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const { run } = yield* open(server)
      const hang = (timeout: number) => run(Tx.transactWith(Effect.never, { label: "hang", timeout }))
      yield* advancingClock(Effect.all([Effect.flip(hang(5)), Effect.timeoutOption(hang(50), 5)]))
      yield* TestClock.adjust(reportInterval)
      assert.deepInclude((yield* reported(server)).get("hang"), { calls: 1, errors: 1, detail: "TransactionTimeout" })
    })
  )

  it.effect("shares the batch of the next commit, wakes no waiter, and is not sent by an idle process", () =>
    Effect.gen(function* () {
      const { backend, batches } = watched(MemoryBackend.make())
      const { run, stats } = yield* open(backend)
      yield* advancingClock(run(buy("apples")))
      yield* Effect.forkChild(run(Tx.transact(Effect.flatMap(stock.has("plums"), Tx.check))))
      yield* TestClock.adjust(reportInterval)
      const attempts = stats.attempts
      batches.length = 0
      yield* advancingClock(run(stock.set("pears", 1)))
      assert.deepStrictEqual(batches, ["other,report"])
      yield* TestClock.adjust("1 hour")
      assert.strictEqual(batches.filter((batch) => batch.includes("report")).length, 1)
      batches.length = 0
      yield* TestClock.adjust("1 hour")
      assert.deepStrictEqual([batches, stats.attempts - attempts], [[], 1])
    })
  )

  it.effect("is not sent by a process that only keeps a session and holds a lock", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      yield* (yield* open(server)).run(Lock.write("/archive").scoped)
      yield* TestClock.adjust("1 minute")
      assert.isEmpty(server.sync!.range({ start: shared.reports, end: prefixEnd(shared.reports) }))
    })
  )

  it.effect("costs busy transactions no attempt and no round trip, and its refusal fails none of them", () =>
    Effect.gen(function* () {
      const workWith = Effect.fnUntraced(function* (millis: number, refuses: boolean) {
        const server = MemoryBackend.make()
        const refusal: Reply = { _tag: "Refused", reason: "Denied", message: "Only reads" }
        let reports = 0
        const commit: Service["commit"] = (requests) => {
          reports += requests.filter(isReport).length
          if (!refuses) return server.commit(requests)
          return Effect.forEach(requests, (each) =>
            isReport(each) ? Effect.succeed<Reply>(refusal) : Effect.map(server.commit([each]), ([reply]) => reply!)
          )
        }
        // A rollup has a round trip of its own, so this process never does one.
        const { run, stats } = yield* openProcess(remote({ ...server, commit }), { reportInterval: millis }).pipe(
          Effect.provideService(Random.Random, { nextDoubleUnsafe: () => 0.5, nextIntUnsafe: () => 0 })
        )
        yield* advancingClock(run(Effect.replicateEffect(buy("apples"), 60)))
        return { reports, costs: [stats.attempts, stats.batches] }
      })
      const [off, on, refused] = [yield* workWith(0, false), yield* workWith(20, false), yield* workWith(20, true)]
      assert.deepStrictEqual([on.costs, refused.costs], [off.costs, off.costs])
      assert.deepStrictEqual([off.reports, on.reports > 3, refused.reports], [0, true, 1])
    })
  )

  it.effect("is sent when the store closes, which waits half a second at most", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      let isSilent = false
      const backend = remote(server, { there: Effect.suspend(() => (isSilent ? Effect.never : Effect.void)) })
      const visit = (thenSilent: boolean) =>
        Effect.flatMap(open(backend), ({ run }) => run(buy("apples"))).pipe(
          Effect.map(() => void (isSilent = thenSilent)),
          Effect.scoped
        )
      yield* advancingClock(visit(false))
      assert.strictEqual((yield* reported(server)).get("buy")?.calls, 1)
      const closing = yield* Effect.forkChild(visit(true))
      yield* TestClock.adjust(520)
      yield* Fiber.join(closing)
    })
  )

  it.live("is on by default, unless the option or the variable disables it, and does not count as user data", () =>
    Effect.gen(function* () {
      const namesWith = Effect.fnUntraced(function* (env: Record<string, string>, reportInterval?: number) {
        const server = MemoryBackend.make()
        const visit = Effect.flatMap(openProcess(server, { reportInterval }), ({ run }) =>
          run(Tx.transactWith(Effect.void, { label: "visit" }))
        )
        yield* Effect.provide(Effect.scoped(visit), ConfigProvider.layer(ConfigProvider.fromEnv({ env })))
        assert.isFalse(yield* (yield* openProcess(server)).run(Operation.make(Store, "isUsed", hasData)))
        return [...(yield* reported(server)).keys()]
      })
      const off = { WEFT_REPORT_INTERVAL: "0" }
      const all = yield* Effect.all([namesWith({}), namesWith(off), namesWith({}, 0), namesWith(off, 5_000)])
      assert.deepStrictEqual(all, [["visit"], [], [], ["visit"]])
    })
  )
})

describe("the history", () => {
  it.effect("counts each report once although processes roll up concurrently, and few reports stay unmerged", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const processes = yield* Effect.replicateEffect(open(remote(server)), 4)
      const visit = Tx.transactWith(Effect.void, { label: "visit" })
      for (let round = 1; round <= 30; round++) {
        for (const { run } of processes) yield* run(visit)
        yield* TestClock.adjust(2 * reportInterval)
        if (round === 5)
          yield* advancingClock(
            Effect.forEach(processes, ({ engine }, i) => Effect.delay(rollUp(engine), i), { concurrency: 4 })
          )
      }
      for (const span of ["hour", "day", "week"] as const)
        assert.strictEqual((yield* reported(server, span)).get("visit")?.calls, 120)
      assert.isBelow(server.sync!.range(Cells.newReports).length, 60)
    }).pipe(Random.withSeed(1))
  )

  it.effect("has each report of 64 processes, and neither reports nor rollups cause conflicts", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const processes = yield* Effect.replicateEffect(open(remote(server)), 64)
      const round = Effect.forEach(processes, ({ run }, i) => run(buy(`item ${i}`)), { concurrency: 64 })
      yield* advancingClock(Effect.forEach(processes, ({ run }, i) => run(stock.set(`item ${i}`, 0))))
      for (let i = 0; i < 3; i++) yield* Effect.andThen(advancingClock(round), TestClock.adjust(reportInterval))
      yield* TestClock.adjust(reportInterval)
      assert.deepInclude((yield* reported(server)).get("buy"), { calls: 3 * 64, conflicts: 0 })
      assert.isBelow(server.sync!.range(Cells.newReports).length, 64)
    }).pipe(Random.withSeed(1))
  )

  it.effect("is restored from a backup, and deleted by clearReports or a reset, even for a reader that cached it", () =>
    Effect.gen(function* () {
      const { engine, run } = yield* open(MemoryBackend.make())
      const read = InspectHistory.reader()
      const calls = Effect.map(run(read("week")), ({ steps }) => Stats.sumByName(steps.flat())[0]?.calls)
      const work = Effect.andThen(run(buy("apples")), TestClock.adjust(reportInterval))
      yield* Effect.all([work, rollUp(engine), work])
      const backup = Stream.fromIterable(yield* run(Stream.runCollect(Backup.stream())))
      yield* Effect.all([work, rollUp(engine)])
      assert.strictEqual(yield* calls, 3)
      for (const erase of [clearReports(Store), Migrations.reset()]) {
        yield* run(Backup.restore(backup, { replace: true }))
        assert.strictEqual(yield* calls, 2)
        yield* run<unknown, unknown>(erase)
        assert.isUndefined(yield* calls)
      }
    })
  )

  it.effect("drops expired reports even if its only process is never randomly chosen for a rollup", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const { run } = yield* open(server)
      const work = (name: string) =>
        Effect.andThen(
          run(
            Tx.fn(name)(function* () {
              yield* stock.set("apples", 1)
            })()
          ),
          TestClock.adjust(2 * reportInterval)
        )
      const storedNames = () =>
        server
          .sync!.range({ start: shared.reports, end: prefixEnd(shared.reports) })
          .filter(({ key }) => key !== Cells.rollupsKey)
          .flatMap(({ cell }) => Stats.fromValue(cell.value)!.stats.map(({ name }) => name))
      yield* work("old")
      assert.deepStrictEqual(storedNames(), ["old"])
      yield* TestClock.adjust("15 days")
      yield* work("new")
      assert.deepStrictEqual(new Set(storedNames()), new Set(["new"]))
      // The next rollup is left to chance again.
      yield* work("new")
      assert.lengthOf(server.sync!.range(Cells.newReports), 1)
    }).pipe(Effect.provideService(Random.Random, { nextDoubleUnsafe: () => 0.5, nextIntUnsafe: () => 0 }))
  )

  it.effect("of a week takes at most 20 MB for 100 names, and has each name in each time bucket", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const { engine, run } = yield* open(server)
      const names = Array.makeBy(100, (i) => `orders.placeOrder${i}`)
      // Each name has errors, a hot key, and times from 0.5 ms to 2 s.
      const work = Effect.sync(() => {
        for (const name of names) {
          const tally = engine.reporter!.transaction(name)
          tally.call()
          tally.detail = "PaymentDeclined"
          for (let millis = 0.5; millis < 2_000; millis *= 1.25) tally.time(millis, Math.ceil(5_000 / millis))
          tally.conflict([encode(["stock", true, "apples"])])
        }
      })
      // Fifteen days, and reports only as often as it takes to fill each step that is left at the end.
      const rounds = { days: 7, week: 168, day: 138, hour: 50, minutes: 60 }
      for (const span of Cells.allSpans.toReversed())
        for (let i = 0; i < rounds[span]; i++)
          yield* Effect.andThen(work, TestClock.adjust(Cells.spans[span].stepMillis))
      yield* rollUp(engine)
      const cells = server.sync!.range({ start: shared.reports, end: prefixEnd(shared.reports) })
      assert.isAtMost(cells.length, 452)
      assert.isAtMost(
        cells.reduce((sum, { cell, key }) => sum + key.length + cell.value.size, 0),
        20e6
      )
      for (const span of Cells.allSpans) {
        const { steps } = yield* run(InspectHistory.reader()(span))
        const counts = steps.slice(0, -1).map((step) => step.filter(({ name }) => names.includes(name)).length)
        assert.deepStrictEqual(new Set(counts), new Set([100]), span)
      }
    })
  )

  it("keeps the totals and the names with errors if a time bucket has too many names", () => {
    const plain = {
      kind: "transaction",
      calls: 2,
      conflicts: 0,
      job: "",
      roundTrips: 0,
      times: [],
      lost: [],
      detail: ""
    } as const
    const stats = Array.makeBy(5_000, (i) => ({ ...plain, name: `tenant ${i}`, errors: Number(i === 4_999) }))
    const value = Stats.toValue({ atMillis: 0, stats }, Stats.maxBytes)
    const kept = Stats.fromValue(value)!.stats
    assert.isAtMost(value.size, Stats.maxBytes)
    assert.deepStrictEqual([kept[0]!.name, kept.reduce((sum, { calls }) => sum + calls, 0)], ["tenant 4999", 10_000])
  })
})

describe("a store that closes", () => {
  const visit = Tx.transactWith(Effect.void, { label: "visit" })

  it.effect("loses no report if the report timer fires during the close", () =>
    Effect.gen(function* () {
      const [server, clock] = [MemoryBackend.make(), yield* Clock.Clock]
      let fire: (() => void) | undefined
      // An overdue timer of the host fires between any two steps of the scheduler.
      const sleep: Clock.Clock["sleep"] = (duration) =>
        Duration.toMillis(duration) === reportInterval
          ? Effect.callback((resume) => void (fire = () => resume(Effect.void)))
          : clock.sleep(duration)
      for (let steps = 0; steps < 5; steps++) {
        const scope = yield* Scope.make()
        const { run } = yield* Effect.provideService(Scope.provide(open(server), scope), Clock.Clock, {
          ...clock,
          sleep
        })
        fire = undefined
        yield* Effect.andThen(run(visit), Effect.repeat(Effect.yieldNow, { until: () => fire !== undefined }))
        const closing = yield* Effect.forkChild(Scope.close(scope, Exit.void), { startImmediately: true })
        for (let i = 0; i < steps; i++) yield* Effect.yieldNow
        fire!()
        yield* Fiber.join(closing)
      }
      assert.strictEqual((yield* reported(server)).get("visit")?.calls, 5)
    })
  )

  it.effect("loses no report that waits for a commit or is in flight", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      // The report is due after 20 ms. Without a commit to join, it is sent by itself 5 ms later.
      for (let millis = 18; millis < 32; millis++) {
        yield* TestClock.setTime(1_000 * millis)
        const opened = openProcess(remote(server), { reportInterval: 20 })
        yield* advancingClock(
          Effect.scoped(Effect.flatMap(opened, ({ run }) => Effect.andThen(run(visit), Effect.sleep(millis))))
        )
      }
      assert.strictEqual((yield* reported(server)).get("visit")?.calls, 14)
    })
  )
})
