/**
 * Snapshot reads: when a long reader holds its version, what that costs, and when the snapshot is lost. To keep old
 * values, the reader's process opens a stream of changes. A report is a slow transaction that sums all accounts. The
 * process `office` reads, and `bank` writes. The exported suite tests that the results are consistent.
 */
import { assert, describe, it } from "@effect/vitest"
import { Array, Clock, Effect, Exit, Fiber, Number, Option, Schedule, Schema, type Scope, Stream } from "effect"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { KeyChange } from "../../../src/core/commits/Commit.ts"
import { DMap, DQueue, Migrations, type Store, Tx } from "../../../src/index.ts"
import { noteLiveRead } from "../../../src/stm/store/liveReads.ts"
import type { StoreOptions } from "../../../src/stm/store/Store.ts"
import { attemptOf } from "../../../src/stm/context/currentAttempt.ts"
import { openProcess, remote, uncached } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { raw } from "../support.ts"

type Service = Backend["Service"]

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>) =>
  it(name, () => new Sim().run(Effect.scoped(Effect.gen(body))))

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const logins = DMap.make("logins", { key: Schema.Int, value: Schema.Int })
const files = DMap.make("files", { key: Schema.Int, value: Schema.String })
const ids = Array.range(0, 99)
const total = 100 * ids.length

/** A remote store that serves each read at its newest version, as PostgreSQL and Redis do. */
const far = (server: Service): Service =>
  uncached({
    ...server,
    read: ({ at, ...reads }) =>
      Effect.map(server.read(reads), (reply) =>
        at === undefined || at === reply.version ? reply : { ...reply, changed: "unknown" }
      )
  })

const stores = { "in memory": (server: Service) => server, "far away": far }

/** An office that reads, and a bank that writes. By default, the store remembers at most 256 commits. */
const setUp = Effect.fnUntraced(function* (connect: typeof far, options?: StoreOptions, recentCommits = 64) {
  const server = MemoryBackend.make({ limits: { recentCommits, batchRequests: 128 } })
  const streams = { begun: 0, open: 0, areBroken: false, received: Array.empty<KeyChange>() }
  const changes: Service["changes"] = (request) =>
    Stream.suspend(() => {
      streams.begun++
      streams.open++
      const stalled = Stream.tap(server.changes(request), (change) => {
        if (change._tag === "Commit") streams.received.push(...change.changes)
        return Effect.sleep(streams.areBroken ? 1000 : 0)
      })
      return Stream.ensuring(
        stalled,
        Effect.sync(() => streams.open--)
      )
    })
  const office = yield* openProcess(connect({ ...server, changes }), { reportInterval: 0, ...options })
  const bank = yield* openProcess(connect(server), { reportInterval: 0 })
  yield* bank.run(accounts.setMany(ids.map((id) => [id, 100])))
  yield* office.run(accounts.get(-1))
  let next = 0
  const move = (by: number) => Effect.suspend(() => accounts.update((next += 37) % ids.length, (cents) => cents + by))
  const transfer = Tx.transact(Effect.andThen(move(-1), move(1)))
  const keepWriting = (process = bank) => Effect.forkScoped(process.run(Effect.forever(Effect.delay(transfer, 2))))
  return { bank, keepWriting, office, server, streams, transfer }
})

/** Adds up the accounts, with a pause before each one. Returns the sum, and how often the body has run. */
const report = (options: Tx.Options = {}, pauseMillis = 5) =>
  Effect.suspend(() => {
    let attempts = 0
    const body = Effect.gen(function* () {
      attempts++
      const all = yield* Effect.forEach(ids, (id) => Effect.delay(accounts.get(id), pauseMillis))
      return all.reduce((sum, cents) => sum + Option.getOrThrow(cents), 0)
    })
    const ended: Effect.Effect<number, StoreError, Store> = Tx.transactWith(body, options)
    return Effect.map(ended, (sum) => ({ attempts, sum }))
  })

for (const [where, connect] of Object.entries(stores))
  describe(where, () => {
    for (const writer of ["another process", "its own process"])
      test(`a report is exact while ${writer} writes, and delays no write to any map`, function* () {
        const { bank, keepWriting, office } = yield* setUp(connect)
        const process = writer === "another process" ? bank : office
        yield* keepWriting(process)
        const running = yield* Effect.forkChild(office.run(report()))
        let longest = 0
        while (running.pollUnsafe() === undefined) {
          const start = yield* Clock.currentTimeMillis
          yield* process.run(Effect.andThen(logins.set(1, 1), accounts.set(-1, 0)))
          longest = Math.max(longest, (yield* Clock.currentTimeMillis) - start)
          yield* Effect.sleep(10)
        }
        const { attempts, sum } = yield* Fiber.join(running)
        assert.strictEqual(sum, total)
        assert.isAtMost(attempts, 3)
        assert.isBelow(longest, 20)
      })

    for (const pageMillis of [2, 20, 1000])
      test(`readers of ${pageMillis} ms that begin with a hot key hold up its writers only briefly`, function* () {
        const { office } = yield* setUp(connect)
        const add = Tx.transact(Effect.andThen(Effect.tap(logins.get(0), Effect.sleep(1)), logins.set(0, 1)))
        yield* office.run(Effect.all([add, add, add], { concurrency: "unbounded" }))
        const page = Tx.transact(Effect.andThen(logins.get(0), Effect.delay(logins.get(1), pageMillis)))
        yield* Effect.forkScoped(Effect.forever(Effect.delay(Effect.forkScoped(office.run(page)), 1)))
        for (let round = 0; round < 3; round++) {
          const start = yield* Effect.delay(Clock.currentTimeMillis, 200)
          yield* office.run(add)
          assert.isBelow((yield* Clock.currentTimeMillis) - start, 50)
        }
      })

    test("a reader completes although the store discards its version before the stream of changes opens", function* () {
      const { bank, office } = yield* setUp(connect)
      const add = (id: number) => Effect.delay(accounts.update(id, Number.increment), 1)
      for (const id of ids.slice(0, 24)) yield* Effect.forkScoped(bank.run(Effect.forever(add(id))))
      // A retry would fetch the same key ahead, and need no stream.
      const late = Effect.flatMap(Tx.attempt, ({ number }) => logins.get(number))
      const body = Effect.andThen(accounts.getMany(ids), Effect.delay(late, 300))
      assert.deepStrictEqual(yield* office.run(Tx.transact(body)), Option.none())
    })

    test("a one-minute report ends despite far more commits than the store's log retains", function* () {
      const { bank, office, transfer } = yield* setUp(connect)
      yield* Effect.forkScoped(bank.run(Effect.forever(Effect.delay(transfer, 50))))
      assert.deepStrictEqual(yield* office.run(report({ readOnly: true }, 600)), { attempts: 1, sum: total })
    })

    test("a reader never consults its Schedule, but a writer that has read as much does", function* () {
      const { keepWriting, office } = yield* setUp(connect)
      yield* keepWriting()
      const retry = Schedule.recurs(0)
      assert.strictEqual((yield* office.run(report({ retry }))).sum, total)
      let attempts = 0
      const saved = Effect.flatMap(report(), ({ sum }) => logins.set(0, sum))
      const counted = Effect.andThen(
        Effect.sync(() => attempts++),
        saved
      )
      const error = yield* Effect.flip(office.run(Tx.transactWith(counted, { retry })))
      assert.deepStrictEqual([error._tag, attempts], ["RetriesExhausted", 1])
    })

    test("a long reader that finally writes commits only if its reads are still valid", function* () {
      const { bank, office } = yield* setUp(connect)
      yield* Effect.forkChild(Effect.delay(bank.run(accounts.update(0, (cents) => cents + 1)), 300))
      yield* office.run(Tx.transact(Effect.flatMap(report(), ({ sum }) => logins.set(0, sum))))
      assert.deepStrictEqual(yield* bank.run(logins.get(0)), Option.some(total + 1))
    })

    test("an entry that is renewed in time never looks expired to a slow reader", function* () {
      const { bank, keepWriting, office } = yield* setUp(connect)
      const renew = bank.run(logins.set(1, 1, { timeToLive: 200 }))
      yield* renew
      yield* Effect.forkScoped(Effect.forever(Effect.delay(renew, 100)))
      yield* keepWriting()
      for (const options of [{}, { readOnly: true }]) {
        const found = yield* office.run(Tx.transactWith(Effect.andThen(report(), logins.get(1)), options))
        assert.deepStrictEqual(found, Option.some(1))
      }
    })

    for (const writer of ["bank", "office"] as const)
      test(`a snapshot that advances past commits of the ${writer} also advances the reader's time`, function* () {
        const { office, transfer, ...others } = yield* setUp(connect)
        const { run } = writer === "bank" ? others.bank : office
        const mails = DQueue.make("mails", { value: Schema.Int })
        yield* office.run(Effect.all([mails.offer(0), mails.take, logins.get(1)]))
        const body = Effect.gen(function* () {
          yield* accounts.get(0)
          if ((yield* Tx.attempt).number === 1)
            yield* Tx.outside(run(Effect.all([mails.offer(1, { delay: 100 }), Effect.delay(logins.set(1, 1), 1000)])))
          // The login was written long after the mail had become due.
          const hasLogin = yield* Effect.map(logins.get(1), Option.isSome)
          yield* accounts.values()
          yield* Tx.outside(run(transfer))
          return [hasLogin, Option.isSome(yield* Effect.andThen(logins.get(2), mails.peek))]
        })
        assert.deepStrictEqual(yield* office.run(Tx.transact(body)), [true, true])
      })

    test("a time to live counts from the write, not from the held snapshot", function* () {
      const { bank, office } = yield* setUp(connect)
      // Two losses make the third attempt hold its version from the start.
      let attempts = 0
      const body = Effect.gen(function* () {
        yield* accounts.get(0)
        if (++attempts <= 2) yield* Tx.outside(bank.run(accounts.setMany([0, 1, 2].map((id) => [id, attempts]))))
        yield* accounts.get(Math.min(attempts, 2))
        yield* Effect.sleep(1000)
        yield* logins.set(1, 1, { timeToLive: 500 })
      })
      yield* office.run(Tx.transact(body))
      assert.deepStrictEqual([attempts, yield* bank.run(logins.get(1))], [4, Option.some(1)])
    })

    test("a write after a drop registers its Schema again, although an older snapshot still showed it", function* () {
      const { bank, office, transfer } = yield* setUp(connect)
      yield* office.run(logins.setMany([[0, 0]]))
      const drop = Effect.andThen(Migrations.drop(logins), logins.size)
      const body = Effect.gen(function* () {
        yield* accounts.values()
        if ((yield* Tx.attempt).number > 1) return
        yield* Tx.outside(Effect.delay(bank.run(transfer), 100))
        yield* accounts.get(-2)
        yield* Tx.outside(office.run(drop))
        yield* logins.set(1, 1)
      })
      yield* office.run(Effect.andThen(Tx.transact(body), logins.set(2, 2)))
      const other = DMap.make("logins", { key: Schema.Int, value: Schema.String })
      assert.strictEqual((yield* Effect.flip(bank.run(other.set(3, "three")))).reason._tag, "SchemaMismatch")
    })

    test("readOnly keeps no read set, refuses writes, and can't wait", function* () {
      const { office } = yield* setUp(connect)
      const readOnly = Tx.transactWith({ readOnly: true })
      const kept = Effect.withFiber((fiber) => Effect.succeed(attemptOf(fiber)!.root.journal))
      const journal = yield* office.run(readOnly(Effect.andThen(Effect.all([report(), accounts.entries()]), kept)))
      assert.deepStrictEqual([journal.entries, journal.ranges], [[], undefined])
      for (const write of [readOnly(logins.set(1, 1)), readOnly(Tx.transact(logins.set(1, 1)))])
        for (const call of [write, Tx.transact(write)])
          assert.match((yield* Effect.flip(office.run(call))).message, /^InvalidInput: .*readOnly/)
      yield* office.run(Tx.transact(Effect.andThen(readOnly(logins.get(1)), logins.set(2, 2))))
      assert.deepStrictEqual(yield* office.run(logins.keys()), [2])
      const waited = yield* Effect.exit(office.run(readOnly(Effect.andThen(logins.get(1), Tx.retry))))
      assert.match(String(waited), /WaitInReadOnly/)
    })

    test("the oldest snapshot fails with LimitExceeded once old values exceed maxSnapshotBytes", function* () {
      const { keepWriting, office } = yield* setUp(connect, { maxSnapshotBytes: 5000 })
      yield* keepWriting()
      const stream = Stream.runDrain(Stream.tap(logins.stream(), () => Effect.sleep(1)))
      yield* office.run(logins.setMany(Array.makeBy(3000, (id) => [id, id])))
      yield* Effect.forkScoped(Effect.delay(office.run(logins.clear), 100))
      for (const read of [stream, report(), report({ readOnly: true })]) {
        const { reason } = yield* Effect.flip(office.run(Effect.asVoid(read)))
        assert.deepInclude(reason, { _tag: "LimitExceeded", limit: "maxSnapshotBytes", max: 5000 })
      }
      assert.strictEqual(office.engine.past.log.bytes, 0)
    })

    test("writes to a collection that a report never reads don't end it at maxSnapshotBytes", function* () {
      const { bank, office, transfer } = yield* setUp(connect, { maxSnapshotBytes: 20_000 })
      yield* bank.run(Effect.all([files.setMany(ids.map((id) => [id, "x".repeat(1000)])), logins.set(0, 0)]))
      const replaceAll = Effect.forEach(ids, (id) => Effect.delay(files.set(id, ""), 5))
      const others = Tx.outside(bank.run(Effect.all([transfer, logins.set(0, 1), replaceAll])))
      const body = Effect.all([accounts.get(0), others, report(), logins.get(0), Effect.flip(files.get(0))])
      const [, , { sum }, login, { reason }] = yield* office.run(Tx.transactWith(body, { readOnly: true }))
      assert.deepStrictEqual([sum, login], [total, Option.some(0)])
      assert.deepInclude(reason, { _tag: "LimitExceeded", limit: "maxSnapshotBytes" })
    })

    test("a long writer that fails at maxSnapshotBytes is advised to write first, and then commits", function* () {
      const { bank, office } = yield* setUp(connect, { maxSnapshotBytes: 20_000 })
      const replaceAll = files.setMany(ids.map((id) => [id, "x".repeat(1000)]))
      yield* Effect.andThen(bank.run(replaceAll), office.run(logins.set(0, 0)))
      yield* Effect.forkScoped(bank.run(Effect.forever(Effect.delay(replaceAll, 40))))
      const readAll = Effect.forEach([0, 25, 50, 75], (from) => Effect.delay(files.values({ from, limit: 25 }), 60))
      const save = Effect.flatMap(readAll, (all) => logins.set(0, all.flat().length))
      const { message } = yield* Effect.flip(office.run(Tx.transact(save)))
      assert.match(message, /maxSnapshotBytes.*let it write first/)
      yield* office.run(Tx.transact(Effect.andThen(logins.set(0, 0), save)))
      assert.deepStrictEqual(yield* office.run(logins.get(0)), Option.some(ids.length))
    })

    for (const isExpired of [false, true])
      test(`a reader advances its snapshot only if no read has expired (unexpired: ${!isExpired})`, function* () {
        const { bank, office } = yield* setUp(connect, { maxSnapshotBytes: 20_000 })
        const fill = (text: string) => bank.run(files.setMany(ids.map((id) => [id, text.repeat(1000)])))
        yield* fill("a")
        // The cleanup would remove a real entry, and so change a read.
        const expiryMillis = (yield* Clock.currentTimeMillis) + (isExpired ? 500 : 5000)
        const isAlive = raw.run((tx) => {
          if (tx.nowMillis() < expiryMillis) noteLiveRead(tx, expiryMillis)
          return tx.nowMillis() < expiryMillis
        })
        let attempts = 0
        const body = Effect.gen(function* () {
          const wasAlive = yield* isAlive
          // Two losses make the third attempt hold its version from the start.
          yield* accounts.get(++attempts)
          if (attempts <= 2) yield* Tx.outside(bank.run(accounts.setMany([attempts, 50].map((id) => [id, 0]))))
          if (attempts <= 2) yield* accounts.get(50)
          if (attempts === 3) yield* Tx.outside(Effect.delay(fill("b"), 1000))
          return [wasAlive, Option.getOrThrow(yield* files.get(attempts))[0]]
        })
        assert.deepStrictEqual([yield* office.run(Tx.transact(body)), attempts], [[!isExpired, "b"], isExpired ? 4 : 3])
      })

    for (const process of ["bank", "office"] as const)
      test(`a report outlives a drop of another collection by the ${process}`, function* () {
        const world = yield* setUp(connect)
        yield* world.keepWriting()
        yield* world.bank.run(logins.set(0, 0))
        const dropping = yield* Effect.forkChild(Effect.delay(world[process].run(Migrations.drop(logins)), 200))
        assert.deepStrictEqual(yield* world.office.run(report({ readOnly: true })), { attempts: 1, sum: total })
        assert.isDefined(dropping.pollUnsafe())
      })

    test("an older snapshot that needs no old values survives maxSnapshotBytes", function* () {
      const { bank, office } = yield* setUp(connect, { maxSnapshotBytes: 5000 })
      yield* bank.run(logins.setMany(Array.makeBy(3000, (id) => [id, id])))
      const counting = yield* Effect.forkChild(
        office.run(Stream.runCount(Stream.tap(logins.stream(), () => Effect.sleep(1))))
      )
      yield* Effect.delay(bank.run(accounts.set(0, 1)), 100)
      yield* Effect.forkChild(Effect.delay(bank.run(accounts.clear), 200))
      yield* Effect.flip(office.run(report({ readOnly: true })))
      assert.strictEqual(yield* Fiber.join(counting), 3000)
    })

    test("a report starts over in a new epoch, and with readOnly it fails with SnapshotLost", function* () {
      const { keepWriting, office, server } = yield* setUp(connect)
      yield* keepWriting()
      const raise = Effect.forkChild(
        Effect.delay(
          Effect.suspend(() => server.raiseEpoch!(server.sync!.version)),
          400
        )
      )
      assert.strictEqual((yield* Effect.andThen(raise, office.run(report()))).sum, total)
      const { reason } = yield* Effect.flip(Effect.andThen(raise, office.run(report({ readOnly: true }))))
      assert.deepInclude(reason, { _tag: "Unavailable", code: "SnapshotLost" })
    })

    test("no version stays held after a result, an error, an interruption, or during a wait", function* () {
      const { keepWriting, office, streams } = yield* setUp(connect)
      const writing = yield* keepWriting()
      const { snapshots } = office.engine.past.log
      yield* office.run(report())
      yield* Effect.exit(office.run(Tx.transact(Effect.andThen(report(), Effect.fail("no")))))
      yield* Effect.timeoutOption(office.run(report({ readOnly: true })), 200)
      yield* Effect.sleep(10)
      assert.deepStrictEqual([snapshots.size, streams.open], [0, 0])
      yield* Effect.forkScoped(office.run(Tx.transact(Effect.andThen(report(), Tx.retry))))
      yield* Effect.andThen(Effect.sleep(300), Fiber.interrupt(writing))
      yield* Effect.sleep(5000)
      assert.strictEqual(snapshots.size, 0)
    })
  })

describe("a commit of the reader's process is in flight", () => {
  /** The commits of the office, or the replies to them, take 300 ms. */
  const withSlow = Effect.fnUntraced(function* (what: "commits" | "replies") {
    let connections = 0
    const connect = (server: Service): Service => {
      const own = far(server)
      const slow = remote(server, { [what === "commits" ? "there" : "back"]: Effect.sleep(300) })
      return connections++ > 0 ? own : { ...own, commit: slow.commit }
    }
    const { bank, office } = yield* setUp(connect)
    yield* office.run(logins.set(0, 0))
    const overtake = bank.run(accounts.setMany(ids.map((id) => [id, 100])))
    return { office, overtake }
  })

  for (const options of [{}, { readOnly: true }])
    test(`a report with ${JSON.stringify(options)} that starts later sees the commit`, function* () {
      const { office, overtake } = yield* withSlow("commits")
      yield* Effect.forkChild(office.run(logins.set(0, 1)))
      yield* Effect.sleep(20)
      yield* Effect.forkChild(Effect.delay(overtake, 200))
      const found = yield* office.run(Tx.transactWith(Effect.andThen(report(), logins.get(0)), options))
      assert.deepStrictEqual(found, Option.some(1))
    })

  test("a reader whose range read has missed the commit runs again if it then writes", function* () {
    const { office } = yield* withSlow("replies")
    yield* Effect.forkChild(Effect.delay(office.run(logins.set(1, 1)), 50))
    const body = Effect.gen(function* () {
      yield* accounts.values()
      // The pending commit has changed nothing that was read so far. But this reply is newer, so the reader holds its version.
      yield* Effect.delay(accounts.get(-2), 100)
      const { length } = yield* logins.keys()
      yield* Effect.delay(accounts.set(-1, length), 1000)
    })
    yield* office.run(Tx.transact(body))
    assert.deepStrictEqual(yield* office.run(accounts.get(-1)), Option.some(2))
  })
})

describe("the stream of changes", () => {
  const longLog = 10_000

  test("has only old values, and only of the collections that are read", function* () {
    const { bank, keepWriting, office, streams } = yield* setUp(far, {}, longLog)
    yield* keepWriting()
    yield* Effect.forkScoped(bank.run(Effect.forever(Effect.delay(files.set(0, "text"), 2))))
    for (const options of [{}, { readOnly: true }]) assert.strictEqual((yield* office.run(report(options))).sum, total)
    assert.isAbove(streams.received.length, 100)
    assert.isEmpty(streams.received.filter(({ after, key }) => after !== undefined || !key.includes("accounts")))
  })

  for (const [when, recentCommits] of [
    ["within", longLog],
    ["beyond", 64]
  ] as const)
    test(`a collection first read much later shows the snapshot's version, ${when} the store's log`, function* () {
      const { bank, office, streams } = yield* setUp(far, {}, recentCommits)
      yield* bank.run(logins.set(0, 0))
      const raise = bank.run(Effect.replicateEffect(Effect.delay(logins.update(0, Number.increment), 5), 300))
      const body = Effect.all([accounts.get(0), Tx.outside(raise), logins.get(0)])
      assert.deepStrictEqual((yield* office.run(Tx.transactWith(body, { readOnly: true })))[2], Option.some(0))
      assert.strictEqual(streams.begun, 2)
    })

  test("unsubscribes from a collection after its last reader, although other snapshots overlap forever", function* () {
    const { bank, keepWriting, office, streams } = yield* setUp(far, {}, longLog)
    yield* keepWriting()
    yield* Effect.forkScoped(bank.run(Effect.forever(Effect.delay(files.set(0, "text"), 20))))
    yield* Effect.forkScoped(
      Effect.forever(Effect.delay(Effect.forkScoped(office.run(report({ readOnly: true }))), 300))
    )
    yield* office.run(Tx.transactWith(Effect.andThen(files.get(0), Effect.sleep(1000)), { readOnly: true }))
    const hasFiles = () => streams.received.splice(0).some(({ key }) => key.includes("files"))
    assert.isTrue(yield* Effect.delay(Effect.sync(hasFiles), 1100))
    assert.deepStrictEqual([yield* Effect.delay(Effect.sync(hasFiles), 500), streams.open], [false, 1])
  })

  for (const saves of [false, true])
    test(`a ${saves ? "writer" : "reader"} whose reads are unchanged runs once, however often it loses its snapshot`, function* () {
      const { bank, office, streams } = yield* setUp(far)
      yield* bank.run(logins.setMany(Array.makeBy(20_000, (id) => [id, 1])))
      streams.areBroken = true
      let attempts = 0
      const flood = Tx.outside(bank.run(Effect.replicateEffect(files.set(0, "text"), 100)))
      const body = Effect.gen(function* () {
        let sum = 0
        attempts++
        // One request would be too large for all of these.
        for (let from = 0; from < 20_000; from += 5000) {
          sum += (yield* logins.values({ from, limit: 5000 })).length
          streams.areBroken = from < 10_000
          yield* flood
        }
        const halves = [accounts.values({ until: 50 }), accounts.values({ from: 50 })]
        sum += Number.sumAll((yield* Effect.all(halves, { concurrency: 2 })).flat())
        if (saves) yield* files.set(1, `${sum}`)
        return sum
      })
      assert.deepStrictEqual([yield* office.run(Tx.transact(body)), attempts], [20_000 + total, 1])
    })

  test("is shared by 50 reports that begin at different times", function* () {
    const { keepWriting, office, streams } = yield* setUp(far, {}, longLog)
    yield* keepWriting()
    const one = (i: number) => Effect.delay(office.run(report({ readOnly: true })), 7 * i)
    const all = yield* Effect.all(Array.makeBy(50, one), { concurrency: "unbounded" })
    assert.deepStrictEqual(Array.dedupe(all), [{ attempts: 1, sum: total }])
    assert.strictEqual(streams.begun, 1)
  })

  test("a snapshot whose first reply is late joins a stream that is ahead of it", function* () {
    const slow = (server: Service): Service => {
      const own = far(server)
      return { ...own, read: (request) => Effect.tap(own.read(request), () => Effect.sleep(9)) }
    }
    const { keepWriting, office, streams } = yield* setUp(slow, {}, longLog)
    yield* keepWriting()
    const halves = Effect.all([accounts.values({ until: 50 }), accounts.values({ from: 50 })])
    const sum = Effect.map(halves, (all) => all.flat().reduce((a, b) => a + b))
    const readOnly = Tx.transactWith({ readOnly: true })
    // This snapshot is older than any write, so it needs none of the cells that the later ones need.
    yield* Effect.forkScoped(office.run(readOnly(Effect.andThen(accounts.get(0), Effect.never))))
    yield* Effect.sleep(2000)
    const late = readOnly(Effect.andThen(accounts.get(-1), sum))
    assert.deepStrictEqual(Array.dedupe(yield* office.run(Effect.replicateEffect(late, 20))), [total])
    assert.strictEqual(streams.begun, 1)
  })

  test("is shared by a report and a scan of another map", function* () {
    const { bank, keepWriting, office, streams } = yield* setUp(far, {}, longLog)
    yield* bank.run(logins.setMany(Array.makeBy(3000, (id) => [id, 1])))
    yield* keepWriting()
    const scan = yield* Effect.forkChild(office.run(Stream.runSum(Stream.mapEffect(logins.stream(), slowly))))
    yield* Effect.andThen(Effect.sleep(500), bank.run(logins.clear))
    assert.strictEqual((yield* office.run(report({ readOnly: true }))).sum, total)
    assert.deepStrictEqual([streams.begun, streams.open], [2, 1])
    assert.strictEqual(yield* Fiber.join(scan), 3000)
  })

  test("is not opened for short readers and writers", function* () {
    const { keepWriting, office, streams, transfer } = yield* setUp(far)
    yield* keepWriting()
    const feed = Tx.transact(Effect.all([accounts.values({ limit: 20 }), accounts.size], { concurrency: 2 }))
    yield* office.run(Effect.replicateEffect(Effect.andThen(feed, transfer), 100))
    assert.strictEqual(streams.begun, 0)
  })

  test("fails a readOnly report with SnapshotLost if it has a gap", function* () {
    const { keepWriting, office, streams } = yield* setUp(far)
    yield* keepWriting()
    streams.areBroken = true
    const exit = yield* Effect.exit(office.run(report({ readOnly: true })))
    assert.deepInclude(Option.getOrThrow(Exit.findErrorOption(exit)).reason, { code: "SnapshotLost" })
  })

  test("a reader whose version the store has discarded during a pause runs once more", function* () {
    const { keepWriting, office } = yield* setUp(far)
    yield* keepWriting()
    let attempts = 0
    const half = (from: number) => accounts.values({ from, limit: 50 })
    const body = Effect.andThen(
      Effect.sync(() => attempts++),
      Effect.all([half(0), Effect.delay(half(50), 2000)])
    )
    const sum = (yield* office.run(Tx.transact(body))).flat().reduce((a, b) => a + b)
    assert.deepStrictEqual([attempts, sum], [2, total])
  })
})

const slowly = ([, value]: readonly [number, number]) => Effect.as(Effect.sleep(1), value)
