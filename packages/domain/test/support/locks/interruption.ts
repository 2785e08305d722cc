/** Tests that a lock request that is interrupted at any moment leaves nothing behind, and that others continue. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { assert, describe } from "vitest"
import type { Coordination } from "../../../src/data/coordination/CoordinationTypes.ts"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { atEveryMoment, type ForkInterrupted } from "../internal/Interruptions.ts"
import { until } from "../until.ts"
import type { Helpers } from "./testHelpers.ts"

/** A lock, and the number of requests for it. */
interface TestedLock {
  readonly lock: Lock.AnyLock
  readonly requests: Effect.Effect<number, StoreError>
}

type LockMethod = (lock: Lock.AnyLock) => Effect.Effect<unknown, unknown>

const lockMethods: ReadonlyArray<readonly [string, LockMethod]> = [
  ["withLock", (lock) => lock.withLock(Effect.void)],
  ["scoped", (lock) => Effect.scoped(Effect.flatMap(lock.scoped, ({ guard }) => guard(Effect.void)))]
]

/** The lock is free, or held by another fiber until the interrupted request waits or has ended. */
const requestAndInterrupt =
  ({ lock, requests }: TestedLock, method: LockMethod, isHeld: boolean) =>
  (forkInterrupted: ForkInterrupted) =>
    Effect.gen(function* () {
      const gate = yield* Deferred.make<void>()
      const holder = isHeld ? yield* Effect.forkChild(lock.withLock(Deferred.await(gate))) : undefined
      const otherRequests = isHeld ? 1 : 0
      yield* until(requests, (count) => count === otherRequests)
      const fiber = yield* forkInterrupted(method(lock))
      if (holder !== undefined) {
        yield* until(requests, (count) => count > otherRequests || fiber.pollUnsafe() !== undefined)
        yield* Deferred.succeed(gate, undefined)
        yield* Fiber.join(holder)
      }
      yield* Fiber.await(fiber)
      // This request is granted after everything that is left of the interrupted one.
      yield* lock.withLock(Effect.void)
      yield* until(requests, (count) => count === 0)
    })

const checkEveryMoment = (testedLock: TestedLock, method: LockMethod, isHeld: boolean) =>
  Effect.map(atEveryMoment(requestAndInterrupt(testedLock, method, isHeld)), (interruptions) =>
    assert.isAbove(interruptions, 2)
  )

/** As in `Effect.uninterruptible` and in all of Effect's own locks, an interruption does not reach a finalizer. */
const cleanUpUnderLock = (lock: Lock.AnyLock) =>
  Effect.gen(function* () {
    for (const [name, method] of [
      ...lockMethods,
      ["withLockIfFree", (each: Lock.AnyLock) => each.withLockIfFree(Effect.void)] as const
    ]) {
      const gate = yield* Deferred.make<void>()
      const isHeld = name !== "withLockIfFree"
      const holder = isHeld
        ? yield* Effect.forkChild(lock.withLock(Deferred.await(gate)), { startImmediately: true })
        : undefined
      let cleaned: Exit.Exit<unknown, unknown> | undefined
      const fiber = yield* Effect.forkChild(
        Effect.onInterrupt(Effect.never, () => Effect.map(Effect.exit(method(lock)), (exit) => void (cleaned = exit))),
        { startImmediately: true }
      )
      const interrupting = yield* Effect.forkChild(Fiber.interrupt(fiber), { startImmediately: true })
      yield* Effect.sleep(1)
      yield* Deferred.succeed(gate, undefined)
      if (holder !== undefined) yield* Fiber.join(holder)
      yield* Fiber.join(interrupting)
      assert(cleaned !== undefined && Exit.isSuccess(cleaned), `${name} did not run in a finalizer`)
    }
  })

export const lockInterruptionTests = ({ test }: Helpers<Lock.Tree>): void => {
  test("a finalizer of an interrupted fiber can take a lock", (tree) => cleanUpUnderLock(tree.write("/a")))

  describe("a lock request that is interrupted at any moment", () => {
    for (const [name, method] of lockMethods) {
      for (const isHeld of [false, true]) {
        test(`${name}, ${isHeld ? "waiting" : "free"}: nothing of it is left`, (tree) =>
          checkEveryMoment(
            {
              lock: tree.write("/a/b"),
              requests: Effect.map(tree.status, (all) => new Set(all.map(({ stamp }) => stamp)).size)
            },
            method,
            isHeld
          ))
      }
    }
  })

  test("after a downgrade that was interrupted at any moment, an upgrade holds what it asked for", (tree) =>
    Effect.asVoid(
      atEveryMoment((forkInterrupted) =>
        Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.write("/a").scoped
            yield* Fiber.await(yield* forkInterrupted(held.downgrade({ read: ["/a"] })))
            yield* held.upgrade({ write: ["/a"] })
            const modes = (yield* tree.status).filter(({ path }) => path.length === 1).map(({ mode }) => mode)
            assert.deepStrictEqual(modes, ["X"])
          })
        )
      )
    ))

  test("an upgrade that was interrupted at any moment does not keep readers out", (tree) =>
    Effect.asVoid(
      atEveryMoment((forkInterrupted) =>
        Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.read("/a").scoped
            const { token } = held
            const exit = yield* Fiber.await(yield* forkInterrupted(held.upgrade({ write: ["/a"] })))
            // With a new token, the upgrade had ended before the interruption.
            if (Exit.isSuccess(exit) || held.token !== token) return
            const modes = (yield* tree.status).filter(({ path }) => path.length === 1).map(({ mode }) => mode)
            assert.deepStrictEqual(modes, ["S"])
          })
        )
      )
    ))
}

export const coordinationInterruptionTests = ({ test }: Helpers<Coordination>): void => {
  test("a finalizer of an interrupted fiber can take a semaphore", ({ semaphore }) =>
    cleanUpUnderLock(semaphore("s", { permits: 1 }).take()))

  describe("a caller that is interrupted at any moment", () => {
    for (const isHeld of [false, true]) {
      test(`with a lock of modes, ${isHeld ? "waiting" : "free"}: nothing of the request is left`, ({ modes }) => {
        const modeLock = modes("m", { only: (holds) => holds.total === 0 })
        const requests = Effect.map(modeLock.status, (all) => all.length)
        return checkEveryMoment({ lock: modeLock.lock("only"), requests }, lockMethods[0]![1], isHeld)
      })
    }

    test("at a barrier: it arrives in its own round or not at all", ({ barrier }) =>
      Effect.gen(function* () {
        const twoParties = barrier("b", { parties: 2 })
        const interruptions = yield* atEveryMoment((forkInterrupted) =>
          Effect.gen(function* () {
            const fiber = yield* forkInterrupted(twoParties.await)
            yield* until(twoParties.waiting, (count) => count === 1 || fiber.pollUnsafe() !== undefined)
            const first = yield* Effect.forkChild(twoParties.await)
            yield* Fiber.await(fiber)
            // If the interrupted party has left, another one takes its place.
            const hasPassed = () => first.pollUnsafe() !== undefined
            yield* until(twoParties.waiting, (count) => count === 1 || hasPassed())
            if (!hasPassed()) yield* twoParties.await
            yield* Fiber.join(first)
            yield* until(twoParties.waiting, (count) => count === 0)
          })
        )
        assert.isAbove(interruptions, 2)
      }))

    test("at a latch: others still pass", ({ latch }) =>
      Effect.gen(function* () {
        const interruptions = yield* atEveryMoment((forkInterrupted, runNumber) =>
          Effect.gen(function* () {
            const ready = latch(`l${runNumber}`, { count: 1 })
            const fiber = yield* forkInterrupted(ready.await)
            const other = yield* Effect.forkChild(ready.await)
            yield* ready.countDown()
            yield* Fiber.await(fiber)
            yield* Fiber.join(other)
          })
        )
        assert.isAbove(interruptions, 0)
      }))
  })
}
