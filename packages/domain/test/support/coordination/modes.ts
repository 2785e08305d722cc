/**
 * Tests of locks whose modes the user defines: deadlocks, status, invalid input, and unusual mode functions. A mode is
 * a function that tells whether a request is granted beside the current holders.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { assert, describe } from "vitest"
import type { Coordination } from "../../../src/data/coordination/CoordinationTypes.ts"
import type { Helpers } from "../locks/testHelpers.ts"
import { semaphoreTests } from "./semaphores.ts"

export const modeTests = (helpers: Helpers<Coordination>): void => {
  describe("semaphore", () => semaphoreTests(helpers))
  describe("deadlocks", () => deadlockTests(helpers))
  describe("locks with modes", () => customModeTests(helpers))
}

const deadlockTests = ({ awaitLock, requestLock, settle, test }: Helpers<Coordination>): void => {
  test("a fiber that requests what it already holds gets AlreadyHeld, whatever the kind of lock", ({
    election,
    modes,
    mutex,
    readWriteLock,
    semaphore
  }) =>
    Effect.gen(function* () {
      const { read, write } = readWriteLock("a")
      const twoPermits = semaphore("a", { permits: 2 })
      const one = modes("a", { one: (holds) => holds.total === 0 }).lock("one")
      const nestedPairs = [
        [mutex("a"), mutex("a")],
        [read, write],
        [write, read],
        [twoPermits.take(2), twoPermits.take()],
        [twoPermits.take(), twoPermits.take(2)],
        [one, one]
      ] as const
      for (const [outer, inner] of nestedPairs) {
        for (const lockedEffect of [inner.withLock(Effect.void), Effect.scoped(inner.scoped)]) {
          const error = yield* Effect.flip(outer.withLock(lockedEffect as Effect.Effect<void, Error>))
          assert.match(error.message, /AlreadyHeld: This caller already holds/)
        }
        const inScope = Effect.scoped(Effect.andThen(outer.scoped, inner.withLock(Effect.void)))
        assert.match((yield* Effect.flip(inScope)).message, /AlreadyHeld/)
        assert.deepStrictEqual(yield* outer.withLock(inner.withLockIfFree(Effect.void)), Option.none())
      }
      const lead = election("a").lead
      assert.match((yield* Effect.flip(lead(() => lead(() => Effect.void)))).message, /AlreadyHeld/)
      // Equal names of different kinds are different locks.
      const leader = yield* requestLock({ ...one, withLock: (self) => lead(() => self) })
      yield* awaitLock(leader)
      const next = yield* requestLock({ ...one, withLock: (self) => mutex("a").withLock(lead(() => self)) })
      yield* leader.end
      yield* awaitLock(next)
      yield* next.end
      assert.strictEqual(
        yield* semaphore("a", { permits: 2 })
          .take()
          .withLock(semaphore("a", { permits: 2 }).take().withLock(Effect.succeed(2))),
        2
      )
    }))

  test("two fibers lock two mutexes in opposite order: one gets a Deadlock, the other continues", ({ mutex }) =>
    Effect.gen(function* () {
      const isInside = [yield* Deferred.make<void>(), yield* Deferred.make<void>()] as const
      const lockBoth = (a: string, b: string, own: 0 | 1, theirs: 0 | 1) =>
        Effect.forkChild(
          Effect.exit(
            mutex(a).withLock(
              Deferred.succeed(isInside[own], undefined).pipe(
                Effect.andThen(Deferred.await(isInside[theirs])),
                Effect.andThen(mutex(b).withLock(Effect.void))
              )
            )
          )
        )
      const fibers = [yield* lockBoth("a", "b", 0, 1), yield* lockBoth("b", "a", 1, 0)]
      const exits = [yield* Fiber.join(fibers[0]!), yield* Fiber.join(fibers[1]!)]
      assert.strictEqual(exits.filter(Exit.isSuccess).length, 1)
    }))

  test("two holders of one permit each want a second: the later gets a Deadlock, the other continues", ({
    semaphore
  }) =>
    Effect.gen(function* () {
      const twoPermits = semaphore("a", { permits: 2 })
      const haveBothEntered = yield* Deferred.make<void>()
      const lockBoth = twoPermits
        .take()
        .withLock(Effect.andThen(Deferred.await(haveBothEntered), twoPermits.take().withLock(Effect.void)))
      const fibers = [yield* Effect.forkChild(Effect.exit(lockBoth)), yield* Effect.forkChild(Effect.exit(lockBoth))]
      while ((yield* twoPermits.available) > 0) yield* settle
      yield* Deferred.succeed(haveBothEntered, undefined)
      const exits = [yield* Fiber.join(fibers[0]!), yield* Fiber.join(fibers[1]!)]
      assert.strictEqual(exits.filter(Exit.isSuccess).length, 1)
      assert.include(String(exits.find(Exit.isFailure)), "Deadlock")
      assert.strictEqual(yield* twoPermits.available, 2)
    }))

  test("a deadlock is found if the waiting fibers declare different permits", ({ semaphore }) =>
    Effect.gen(function* () {
      const twoPermits = semaphore("a", { permits: 2 })
      const fourPermits = semaphore("a", { permits: 4 })
      const isInside = yield* Deferred.make<void>()
      const older = yield* requestLock({
        ...twoPermits.take(),
        withLock: (self) =>
          twoPermits.take().withLock(Effect.andThen(Deferred.await(isInside), twoPermits.take().withLock(self)))
      })
      const younger = fourPermits.take().withLock(
        Effect.gen(function* () {
          yield* Deferred.succeed(isInside, undefined)
          yield* settle
          // By its own limit it would fit, but the older request is before it and waits for this one.
          return yield* Effect.flip(fourPermits.take(2).withLock(Effect.void))
        })
      )
      assert.match((yield* younger).message, /Deadlock/)
      yield* awaitLock(older)
      yield* older.end
    }))

  test("a nested request waits if other holders can release enough permits", ({ semaphore }) =>
    Effect.gen(function* () {
      const twoPermits = semaphore("a", { permits: 2 })
      const other = yield* requestLock(twoPermits.take())
      yield* awaitLock(other)
      const nested = yield* requestLock({
        ...twoPermits.take(),
        withLock: (self) => twoPermits.take().withLock(twoPermits.take().withLock(self))
      })
      assert.isFalse(nested.hasLock())
      yield* other.end
      yield* awaitLock(nested)
      yield* nested.end
    }))
}

const customModeTests = ({ awaitLock, requestLock, settle, test }: Helpers<Coordination>): void => {
  test("a mode that needs another holder stays granted after that holder has left", ({ modes }) =>
    Effect.gen(function* () {
      const lock = modes("a", {
        teacher: () => true,
        pupil: (holds) => holds.count("teacher") > 0,
        cleaner: (holds) => holds.total === 0
      })
      const pupil = yield* requestLock(lock.lock("pupil"))
      assert.isFalse(pupil.hasLock())
      assert.deepStrictEqual(yield* lock.lock("teacher").withLockIfFree(Effect.void), Option.none())
      yield* Fiber.interrupt(pupil.fiber)
      const teacher = yield* requestLock(lock.lock("teacher"))
      yield* awaitLock(teacher)
      const second = yield* requestLock(lock.lock("pupil"))
      yield* awaitLock(second)
      yield* teacher.end
      const cleaner = yield* requestLock(lock.lock("cleaner", { owner: "cleo" }))
      assert.isFalse(cleaner.hasLock())
      assert.deepStrictEqual(
        (yield* lock.status).map(({ mode, owner, state }) => [mode, state, owner === "cleo"]),
        [
          ["pupil", "holds", false],
          ["cleaner", "waits", true]
        ]
      )
      yield* second.end
      yield* awaitLock(cleaner)
      yield* cleaner.end
      assert.deepStrictEqual(yield* lock.status, [])
    }))

  test("a waiting request does not count as a holder for later ones", ({ modes }) =>
    Effect.gen(function* () {
      const lock = modes("a", {
        cleaner: (holds) => holds.total === 0,
        teacher: (holds) => holds.count("cleaner") === 0,
        pupil: (holds) => holds.count("teacher") > 0
      })
      const cleaner = yield* requestLock(lock.lock("cleaner"))
      yield* awaitLock(cleaner)
      const teacher = yield* requestLock(lock.lock("teacher"))
      const pupil = yield* requestLock(lock.lock("pupil"))
      assert.deepStrictEqual([teacher.hasLock(), pupil.hasLock()], [false, false])
      yield* cleaner.end
      yield* awaitLock(teacher)
      yield* awaitLock(pupil)
      yield* pupil.end
      yield* teacher.end
    }))

  test("a mode function that throws rejects only its own request", ({ modes }) =>
    Effect.gen(function* () {
      const lock = modes("a", {
        good: (holds) => holds.count("good") === 0,
        odd: (holds) => {
          if (holds.total === 0) throw new Error("odd one")
          return false
        }
      })
      const error = yield* Effect.flip(lock.lock("odd").withLock(Effect.void))
      assert.match(error.message, /InvalidInput.*"odd".*odd one/)
      const holder = yield* requestLock(lock.lock("good"))
      yield* awaitLock(holder)
      const odd = yield* Effect.forkChild(Effect.flip(lock.lock("odd").withLock(Effect.void)))
      yield* settle
      const nextWaiting = yield* requestLock(lock.lock("good"))
      assert.isFalse(nextWaiting.hasLock())
      yield* holder.end
      assert.match((yield* Fiber.join(odd)).message, /odd one/)
      yield* awaitLock(nextWaiting)
      yield* nextWaiting.end
    }))

  test("unknown modes and invalid weights are rejected", ({ modes }) =>
    Effect.gen(function* () {
      const lock = modes("a", { one: (holds) => holds.total === 0 })
      for (const invalid of [lock.lock("two" as "one"), lock.lock("one", { weight: Number.NaN })]) {
        const error = yield* Effect.flip(invalid.withLock(Effect.void))
        assert.match(error.message, /InvalidInput/)
      }
      assert.strictEqual(yield* lock.lock("one").withLock(Effect.succeed(1)), 1)
    }))

  test("a name in use with another definition is rejected, and its holder is not affected", ({ modes }) =>
    Effect.gen(function* () {
      const one = modes("a", { one: (holds) => holds.total === 0 })
      const holder = yield* requestLock(one.lock("one"))
      yield* awaitLock(holder)
      const error = yield* Effect.flip(
        modes("a", { other: () => true })
          .lock("other")
          .withLock(Effect.void)
      )
      assert.match(error.message, /InvalidInput.*in use as "one", not as "other"/)
      assert.strictEqual((yield* one.status).length, 1)
      yield* holder.end
    }))

  test("if the first waiting request is cancelled, the next ones get their permits immediately", ({ semaphore }) =>
    Effect.gen(function* () {
      const twoPermits = semaphore("a", { permits: 2 })
      const holder = yield* requestLock(twoPermits.take())
      yield* awaitLock(holder)
      const firstWaiting = yield* requestLock(twoPermits.take(2))
      const nextWaiting = yield* requestLock(twoPermits.take())
      assert.isFalse(nextWaiting.hasLock())
      yield* Fiber.interrupt(firstWaiting.fiber)
      yield* awaitLock(nextWaiting)
      yield* nextWaiting.end
      yield* holder.end
    }))

  test("a lock that is defined anew gives higher tokens than before", ({ modes }) =>
    Effect.gen(function* () {
      const one = modes("a", { one: (holds) => holds.total === 0 }).lock("one")
      const two = modes("a", { two: (holds) => holds.total === 0 }).lock("two")
      const before = yield* Effect.scoped(Effect.map(one.scoped, ({ token }) => token))
      const after = yield* Effect.scoped(Effect.map(two.scoped, ({ token }) => token))
      assert.isAbove(after, before)
    }))

  test("a lock that is used after its release gets LockLost", ({ modes }) =>
    Effect.gen(function* () {
      const hold = yield* Effect.scoped(modes("a", { one: (holds) => holds.total === 0 }).lock("one").scoped)
      const error = yield* Effect.flip(hold.guard(Effect.void))
      assert.match(error.message, /LockLost.*released/)
    }))
}
