/**
 * Tests of locks in a store when the session of their holder is removed, as after the death of its process. Run them
 * for your own store: `LockSuite.deadSessionSuite("mine", { processes })`.
 */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { assert, describe, it } from "@effect/vitest"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { transact } from "../../../src/stm/Tx.ts"
import { inSimulatedTime } from "../sessions/simulatedTime.ts"

export interface DeadSessionOptions {
  /** Two engines on one store, like two processes. */
  readonly processes: Effect.Effect<readonly [Context.Context<Store>, Context.Context<Store>], unknown, Scope.Scope>
}

const tree = Lock.make("desk")
const value = DRef.make("value", { value: Schema.Int, initial: 0 })
const writes = DCounter.make("writes")

/** Returns the id of this process's session. */
export const sessionId = Effect.gen(function* () {
  const session = yield* Sessions.current(Store)
  return session.id
})

/** Removes a session, as an observer does after a lease without a heartbeat. */
export const removeSession = (sid: string) =>
  Effect.gen(function* () {
    for (let heartbeat = 0; heartbeat < 10; heartbeat++) if (yield* Sessions.remove(Store, sid, heartbeat)) return true
    return false
  })

/** Registers the tests with vitest. */
export const deadSessionTests = (name: string, options: DeadSessionOptions): void => {
  describe(name, () => {
    it.live(
      "a holder whose session was removed gets LockLost and commits nothing, and the next request is granted",
      () =>
        Effect.scoped(
          Effect.gen(function* () {
            const [a, b] = yield* options.processes
            const hasLock = yield* Deferred.make<void>()
            const mayContinue = yield* Deferred.make<void>()
            const holder = yield* Effect.forkChild(
              tree
                .write("/a")
                .withLock(
                  Effect.gen(function* () {
                    yield* value.set(1)
                    yield* Deferred.succeed(hasLock, undefined)
                    yield* Deferred.await(mayContinue)
                    // It continues after its session is gone. Neither a read-only nor a writing transaction may
                    // succeed.
                    yield* value.set(2)
                    yield* writes.add(1)
                    return "continued"
                  })
                )
                .pipe(Effect.exit, Effect.provideContext(a))
            )
            yield* Deferred.await(hasLock)
            const sid = yield* Effect.provideContext(sessionId, a)
            const next = yield* Effect.forkChild(tree.write("/a").withLock(value.get).pipe(Effect.provideContext(b)))
            assert.isTrue(yield* Effect.provideContext(removeSession(sid), b))
            assert.strictEqual(yield* Fiber.join(next), 1)
            yield* Deferred.succeed(mayContinue, undefined)
            const exit = yield* Fiber.join(holder)
            assert.isTrue(Exit.isFailure(exit))
            assert.match(String(Exit.isFailure(exit) && exit.cause), /LockLost.* lock on \/a in the lock tree/)
            assert.strictEqual(yield* Effect.provideContext(value.get, b), 1)
            assert.strictEqual(yield* Effect.provideContext(writes.get, b), 0)
            assert.deepStrictEqual(yield* Effect.provideContext(tree.status, b), [])
          })
        )
    )

    it.live("a waiting request whose session was removed leaves the queue, and its process can request again", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* options.processes
          const gate = yield* Deferred.make<void>()
          const holder = yield* Effect.forkChild(
            tree.write("/a").withLock(Deferred.await(gate)).pipe(Effect.provideContext(b))
          )
          while ((yield* Effect.provideContext(tree.status, b)).length < 2) yield* Effect.sleep(1)
          const waiter = yield* Effect.forkChild(
            tree.write("/a").withLock(Effect.void).pipe(Effect.exit, Effect.provideContext(a))
          )
          while ((yield* Effect.provideContext(tree.status, b)).length < 4) yield* Effect.sleep(1)
          const sid = yield* Effect.provideContext(sessionId, a)
          yield* Effect.provideContext(removeSession(sid), b)
          assert.strictEqual((yield* Effect.provideContext(tree.status, b)).length, 2)
          assert.include(String(yield* Fiber.join(waiter)), "LockLost")
          yield* Deferred.succeed(gate, undefined)
          yield* Fiber.join(holder)
          assert.strictEqual(yield* tree.write("/a").withLock(Effect.succeed(7)).pipe(Effect.provideContext(a)), 7)
        })
      )
    )

    it.live("transactions that began before the loss and end after it do not commit", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* options.processes
          const isInside = yield* Deferred.make<void>()
          const mayContinue = yield* Deferred.make<void>()
          const holder = yield* Effect.forkChild(
            tree
              .write("/a")
              .withLock(
                transact(
                  Effect.gen(function* () {
                    yield* value.set((yield* value.get) + 10)
                    yield* Deferred.succeed(isInside, undefined)
                    yield* Deferred.await(mayContinue)
                  })
                )
              )
              .pipe(Effect.exit, Effect.provideContext(a))
          )
          yield* Deferred.await(isInside)
          const sid = yield* Effect.provideContext(sessionId, a)
          yield* Effect.provideContext(removeSession(sid), b)
          yield* Deferred.succeed(mayContinue, undefined)
          assert.include(String(yield* Fiber.join(holder)), "LockLost")
          assert.strictEqual(yield* Effect.provideContext(value.get, b), 0)
        })
      )
    )

    uninterruptibleTest(options)
    clockSkewTest(options)
  })
}

const uninterruptibleTest = (options: DeadSessionOptions): void => {
  it.live("a transaction that cannot be interrupted ends without a commit when its lock is lost", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [a, b] = yield* options.processes
        const hasLock = yield* Deferred.make<void>()
        const mayContinue = yield* Deferred.make<void>()
        const work = Effect.andThen(Deferred.succeed(hasLock, undefined), Deferred.await(mayContinue)).pipe(
          Effect.andThen(value.set(9)),
          Effect.uninterruptible,
          Effect.ensuring(Effect.ignore(writes.add(1)))
        )
        const holder = yield* Effect.forkChild(
          tree.write("/a").withLock(work).pipe(Effect.exit, Effect.provideContext(a))
        )
        yield* Deferred.await(hasLock)
        const sid = yield* Effect.provideContext(sessionId, a)
        assert.isTrue(yield* Effect.provideContext(removeSession(sid), b))
        yield* Deferred.succeed(mayContinue, undefined)
        assert.include(String(yield* Fiber.join(holder)), "LockLost")
        assert.strictEqual(yield* Effect.provideContext(value.get, b), 0)
        assert.strictEqual(yield* Effect.provideContext(writes.get, b), 0)
      })
    )
  )
}

/** A clock with an offset of `millis` to another one that runs `rate` times as fast. */
const makeSkewedClock = (clock: Clock.Clock, millis: number, rate: number): Clock.Clock => {
  const wall = () => clock.currentTimeMillisUnsafe() + millis
  const monotonic = () => BigInt(Math.round(Number(clock.monotonicTimeNanosUnsafe()) * rate))
  return {
    currentTimeMillisUnsafe: wall,
    currentTimeMillis: Effect.sync(wall),
    currentTimeNanosUnsafe: () => BigInt(Math.floor(wall())) * 1_000_000n,
    currentTimeNanos: Effect.sync(() => BigInt(wall()) * 1_000_000n),
    monotonicTimeNanosUnsafe: monotonic,
    monotonicTimeNanos: Effect.sync(monotonic),
    sleep: (duration) => clock.sleep(Duration.times(duration, 1 / rate))
  }
}

const clockSkewTest = (options: DeadSessionOptions): void => {
  it.live("no lock is granted twice if clocks differ by days and one runs 1.5 times as fast", () =>
    Effect.scoped(Effect.flatMap(options.processes, ([a, b]) => inSimulatedTime([a, b], lockBySkewedClocks(a, b))))
  )
}

const lockBySkewedClocks = (a: Context.Context<Store>, b: Context.Context<Store>) =>
  Effect.gen(function* () {
    const clock = yield* Clock.Clock
    const lease = 40_000
    let inside = 0
    let mostInside = 0
    const work = (millis: number) =>
      Effect.acquireUseRelease(
        Effect.sync(() => (mostInside = Math.max(mostInside, ++inside))),
        () => Effect.andThen(Effect.sleep(millis), writes.add(1)),
        () => Effect.sync(() => inside--)
      )
    const lockAndWork = (context: Context.Context<Store>, clock: Clock.Clock, millis: number) =>
      tree
        .write("/a")
        .withLock(work(millis))
        .pipe(
          Effect.provideContext(context),
          Effect.provideService(Sessions.Lease, lease),
          Effect.provideService(Clock.Clock, clock)
        )
    // The first holds the lock for a lease by its slow clock. The other one, with a fast clock, waits and observes.
    const slow = yield* Effect.forkChild(lockAndWork(a, makeSkewedClock(clock, -86_400_000, 1), lease))
    while (inside === 0) yield* Effect.sleep(5)
    const fast = yield* Effect.forkChild(lockAndWork(b, makeSkewedClock(clock, 86_400_000, 1.5), 1))
    yield* Fiber.join(slow)
    yield* Fiber.join(fast)
    assert.strictEqual(mostInside, 1)
    assert.strictEqual(yield* Effect.provideContext(writes.get, b), 2)
  })
