/** Replicated locks on three nodes in one process. The nodes run in real time, and the leases in simulated time. */
import { assert, describe, it } from "@effect/vitest"
import { Clock, Deferred, Effect, Exit, Fiber, Option, Schedule, Scope } from "effect"
import { TestClock } from "effect/testing"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Locks from "../../src/Locks.ts"
import { OutcomeUnknown, RaftError } from "../../src/RaftError.ts"
import { ids, startThree } from "../support/objects.ts"

const start = Effect.fnUntraced(function* (lease: "1 hour" | "1 second") {
  const transport = new LocalNetwork()
  const nodes = yield* startThree({ locks: Locks.table }, { transport })
  const tables = nodes.map(({ objects }) => objects.locks)
  // Time passes only as fast as the nodes answer, so neither a busy machine nor an election uses up a lease.
  const responseOf = (id: string, at: number) => {
    const isPartitioned = Effect.repeat(
      Effect.sync(() => transport.isolated.has(id)),
      { until: (is) => is, schedule: Schedule.spaced(5) }
    )
    return Effect.raceFirst(Effect.ignore(tables[at]!.read()), TestClock.withLive(isPartitioned))
  }
  yield* Effect.forkScoped(Effect.forever(Effect.andThen(Effect.forEach(ids, responseOf), TestClock.adjust(20))))
  const holders = yield* Effect.forEach(tables, (table) => Locks.make(table, { lease }))
  return { transport, tables, holders }
})

/** Tries until the lock is free. */
const acquire = (holder: Locks.Locks, lock: string): Effect.Effect<number, unknown> =>
  Effect.flatMap(
    holder.tryAcquire(lock),
    Option.match({
      onSome: Effect.succeed,
      onNone: () =>
        Effect.delay(
          Effect.suspend(() => acquire(holder, lock)),
          20
        )
    })
  )

describe("locks", () => {
  it.effect("have one holder at a time, with a higher token each", () =>
    Effect.gen(function* () {
      const { holders } = yield* start("1 hour")
      const [a, b] = holders
      const first = Option.getOrThrow(yield* a!.tryAcquire("x"))
      assert.deepStrictEqual(yield* a!.tryAcquire("x"), Option.some(first))
      assert.deepStrictEqual(yield* b!.tryAcquire("x"), Option.none())
      assert.deepStrictEqual([yield* a!.isAcquired("x"), yield* b!.isAcquired("x")], [true, false])
      assert.isFalse(yield* b!.release("x"))
      assert.isTrue(yield* a!.release("x"))
      const second = Option.getOrThrow(yield* b!.tryAcquire("x"))
      assert.isAbove(second, first)
      assert.isFalse(yield* a!.isAcquired("x"))
    })
  )

  it.effect("are released by the guide's recipe if the work fails", () =>
    Effect.gen(function* () {
      const [a, b] = (yield* start("1 hour")).holders
      const report = Effect.acquireUseRelease(
        a!.tryAcquire("x"),
        (token) => (Option.isSome(token) ? Effect.fail("disk full") : Effect.void),
        (token) => (Option.isSome(token) ? Effect.ignore(a!.release("x")) : Effect.void)
      )
      assert.strictEqual(yield* Effect.flip(report), "disk full")
      assert.isTrue(Option.isSome(yield* b!.tryAcquire("x")))
    })
  )

  it.effect("are released when their holder's scope closes", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      const scope = yield* Scope.make()
      const closing = yield* Scope.provide(Locks.make(tables[0]!), scope)
      yield* closing.tryAcquire("x")
      yield* Scope.close(scope, Exit.void)
      assert.isTrue(Option.isSome(yield* holders[1]!.tryAcquire("x")))
    })
  )

  it.effect("are released when their holder is partitioned, but not while it renews them", () =>
    Effect.gen(function* () {
      const { holders, transport } = yield* start("1 second")
      const [a, b, c] = holders
      yield* acquire(a!, "a")
      yield* acquire(c!, "c")
      transport.isolated.add("a")
      yield* acquire(b!, "a")
      // The old holder already knows that its lease has ended, without any message.
      assert.isFalse(yield* a!.isAcquired("a"))
      assert.deepStrictEqual(yield* b!.tryAcquire("c"), Option.none())
      transport.isolated.delete("a")
      assert.deepStrictEqual(yield* a!.tryAcquire("a"), Option.none())
    })
  )

  it.effect("a lock stays held if one of two concurrent tryAcquire calls is interrupted", () =>
    Effect.gen(function* () {
      const { holders } = yield* start("1 second")
      const [a, b] = holders
      yield* acquire(a!, "other")
      const first = yield* Effect.forkChild(a!.tryAcquire("x"), { startImmediately: true })
      const second = yield* Effect.forkChild(a!.tryAcquire("x"), { startImmediately: true })
      yield* Fiber.interrupt(first)
      assert.isTrue(Option.isSome(yield* Fiber.join(second)))
      // Some renewals later.
      yield* Effect.sleep(800)
      assert.deepStrictEqual(yield* b!.tryAcquire("x"), Option.none())
    })
  )

  it.effect("a holder keeps renewing its locks while another command has no response", () =>
    Effect.gen(function* () {
      const { tables } = yield* start("1 hour")
      const [table] = tables
      yield* table!.acquire({ lock: "y", holder: "gone" })
      const asked = yield* Deferred.make<void>()
      let renewals = 0
      const handle: typeof table = {
        ...table!,
        expire: () => Effect.andThen(Deferred.succeed(asked, undefined), Effect.never),
        // The first one is never answered, either.
        renew: (payload) => (++renewals === 1 ? Effect.never : table!.renew(payload))
      }
      yield* acquire(yield* Locks.make(handle, { lease: "200 millis" }), "x")
      yield* Deferred.await(asked)
      const before = renewals
      while (renewals < before + 3) yield* Effect.sleep(10)
    })
  )

  it.effect("a lease whose renewals fail expires, and a failed tryAcquire does not extend it", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      yield* acquire(holders[1]!, "of others")
      const lost = new RaftError({ node: "a", operation: "propose", reason: new OutcomeUnknown({}) })
      const silent = yield* Locks.make({ ...tables[0]!, renew: () => Effect.fail(lost) }, { lease: "1 second" })
      yield* acquire(silent, "x")
      yield* Effect.sleep(600)
      assert.deepStrictEqual(yield* silent.tryAcquire("of others"), Option.none())
      yield* Effect.sleep(500)
      assert.isFalse(yield* silent.isAcquired("x"))
    })
  )

  it.effect("a stale renewal does not return a lock to its expired holder", () =>
    Effect.gen(function* () {
      const { tables } = yield* start("1 hour")
      const [table] = tables
      yield* table!.acquire({ lock: "x", holder: "old" })
      const { holders } = yield* table!.read()
      yield* table!.expire({ holder: "old", renewal: holders.get("old")! })
      yield* table!.acquire({ lock: "x", holder: "new" })
      yield* table!.renew({ holder: "old", locks: ["x"] })
      yield* table!.expire({ holder: "new", renewal: 1 })
      assert.strictEqual((yield* table!.read()).locks.get("x")?.holder, "new")
    })
  )

  it.effect("a delayed renewal does not release a lock that was acquired after it was sent", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      const sent = yield* Deferred.make<void>()
      const [table] = tables
      // The cluster gets a renewal late, as after a change of the leader.
      const renew: NonNullable<typeof table>["renew"] = (payload) =>
        Effect.andThen(Deferred.succeed(sent, undefined), Effect.delay(table!.renew(payload), 200))
      const slow = yield* Locks.make({ ...table!, renew }, { lease: "2 seconds" })
      yield* acquire(slow, "other")
      yield* Deferred.await(sent)
      assert.isTrue(Option.isSome(yield* slow.tryAcquire("x")))
      yield* Effect.sleep(300)
      assert.deepStrictEqual(yield* holders[1]!.tryAcquire("x"), Option.none())
    })
  )

  it.effect("a delayed, interrupted release does not release the lock after it is acquired again", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      const [table] = tables
      const sent = yield* Deferred.make<void>()
      const release: NonNullable<typeof table>["release"] = (payload) =>
        Effect.andThen(Deferred.succeed(sent, undefined), Effect.delay(table!.release(payload), 100))
      const late: typeof table = {
        ...table!,
        // As in a cluster: once it is sent, it takes effect, whatever becomes of its caller.
        release: (payload) => Effect.flatMap(Effect.forkDetach(release(payload)), Fiber.join)
      }
      const slow = yield* Locks.make(late, { lease: "1 hour" })
      const first = yield* acquire(slow, "x")
      const releasing = yield* Effect.forkChild(slow.release("x"))
      yield* Deferred.await(sent)
      yield* Fiber.interrupt(releasing)
      assert.isAbove(yield* acquire(slow, "x"), first)
      yield* Effect.sleep(200)
      assert.deepStrictEqual(yield* holders[1]!.tryAcquire("x"), Option.none())
    })
  )

  it.effect("a holder can acquire a second lock while its slow renewals overlap", () =>
    Effect.gen(function* () {
      const { tables } = yield* start("1 hour")
      const [table] = tables
      const renew: NonNullable<typeof table>["renew"] = (payload) => Effect.delay(table!.renew(payload), 400)
      const slow = yield* Locks.make({ ...table!, renew }, { lease: "1 second" })
      yield* acquire(slow, "x")
      yield* Effect.sleep(600)
      yield* acquire(slow, "y")
    })
  )

  it.effect("a holder with a short lease does not expire the locks of one with a long lease", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      yield* acquire(holders[0]!, "x")
      yield* tables[1]!.acquire({ lock: "y", holder: "gone" })
      // This holder releases, in one pass, the locks of all holders that it considers dead.
      yield* Locks.make(tables[1]!, { lease: "100 millis" })
      let { locks } = yield* tables[1]!.read()
      while (locks.has("y")) locks = (yield* Effect.delay(tables[1]!.read(), 20)).locks
      assert.isTrue(locks.has("x"))
    })
  )

  it.effect("an expired lock is released if acquiring it again ends with OutcomeUnknown", () =>
    Effect.gen(function* () {
      const { holders, tables } = yield* start("1 hour")
      const [table] = tables
      let isLost = false
      const lost = new RaftError({ node: "a", operation: "propose", reason: new OutcomeUnknown({}) })
      const acquireOnce: NonNullable<typeof table>["acquire"] = (payload) =>
        Effect.tap(table!.acquire(payload), () => (isLost ? Effect.fail(lost) : Effect.void))
      const program = yield* Locks.make({ ...table!, acquire: acquireOnce }, { lease: "1 second" })
      yield* acquire(program, "x")
      // A renewal that arrives between the two calls keeps the lock.
      for (let now = yield* table!.read(); now.locks.size > 0; now = yield* table!.read()) {
        const { holder } = now.locks.get("x")!
        yield* table!.expire({ holder, renewal: now.holders.get(holder)! })
      }
      isLost = true
      yield* Effect.flip(program.tryAcquire("x"))
      isLost = false
      yield* acquire(program, "other")
      yield* acquire(holders[1]!, "x")
    })
  )

  it.effect("a lease ends while the machine is suspended", () =>
    Effect.gen(function* () {
      const { tables } = yield* start("1 hour")
      const real = Clock.Clock.defaultValue()
      let wallMillis = 0
      // On Linux, the monotonic clock stops during that time.
      const clock: Clock.Clock = Object.assign(Object.create(real), {
        currentTimeMillisUnsafe: () => real.currentTimeMillisUnsafe() + wallMillis
      })
      const sleeper = yield* Effect.provideService(Locks.make(tables[0]!, { lease: "1 hour" }), Clock.Clock, clock)
      yield* acquire(sleeper, "x")
      assert.isTrue(yield* sleeper.isAcquired("x"))
      wallMillis = 2 * 60 * 60 * 1000
      assert.isFalse(yield* sleeper.isAcquired("x"))
    })
  )
})
