/**
 * The 16 tests of the Python library fifolock, which grants locks in the order of the requests. Each runs on modes that
 * the test defines, as in the original, and on the mutex, read-write lock and semaphore of the coordination service.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { assert, describe } from "vitest"
import type { Coordination } from "../../../src/data/coordination/CoordinationTypes.ts"
import type { AnyLock } from "../../../src/data/locks/LockTree.ts"
import type { Client, Helpers } from "../locks/testHelpers.ts"

/** The locks of a test, by name. */
interface Locks {
  readonly mutex: (name: string) => AnyLock
  readonly read: (name: string) => AnyLock
  readonly write: (name: string) => AnyLock
  readonly semaphore: (name: string, permits: number) => AnyLock
}

/** The modes as fifolock defines them. */
const customModes = (coordination: Coordination, name: string) =>
  coordination.modes(name, {
    mutex: (holds) => holds.count("mutex") === 0,
    read: (holds) => holds.count("write") === 0,
    write: (holds) => holds.count("write") === 0 && holds.count("read") === 0,
    two: (holds) => holds.count("two") < 2
  })

const variants: ReadonlyArray<readonly [string, (coordination: Coordination) => Locks]> = [
  [
    "custom modes",
    (coordination) => ({
      mutex: (name) => customModes(coordination, name).lock("mutex"),
      read: (name) => customModes(coordination, name).lock("read"),
      write: (name) => customModes(coordination, name).lock("write"),
      semaphore: (name) => customModes(coordination, name).lock("two")
    })
  ],
  [
    "mutex, read-write lock, semaphore",
    ({ mutex, readWriteLock, semaphore }) => ({
      mutex: (name) => mutex(name),
      read: (name) => readWriteLock(name).read,
      write: (name) => readWriteLock(name).write,
      semaphore: (name, permits) => semaphore(name, { permits }).take()
    })
  ]
]

export const portedTests = (helpers: Helpers<Coordination>): void => {
  for (const [variant, locksOf] of variants) {
    describe(`fifolock's tests: ${variant}`, () => {
      const test = (title: string, body: (locks: Locks) => Effect.Effect<void, unknown>) =>
        helpers.test(title, (coordination) => body(locksOf(coordination)))
      mutexTests(helpers, test)
      cancelTests(helpers, test)
      readWriteTests(helpers, test)
      semaphoreTests(helpers, test)
    })
  }
}

type Test = (title: string, body: (locks: Locks) => Effect.Effect<void, unknown>) => void

const mutexTests = ({ awaitLock, requestLock, checkBlocking }: Helpers<Coordination>, test: Test): void => {
  test("mutex blocks mutex", ({ mutex }) => checkBlocking(mutex("a"), mutex("a"), true))

  test("a lock value is used twice", ({ mutex }) =>
    Effect.gen(function* () {
      const lock = mutex("a")
      assert.strictEqual(yield* lock.withLock(Effect.succeed(1)), 1)
      assert.strictEqual(yield* lock.withLock(Effect.succeed(2)), 2)
    }))

  test("two locks are independent", ({ mutex }) => checkBlocking(mutex("a"), mutex("b"), false))

  test("a failure of the body is returned and releases the lock", ({ mutex }) =>
    Effect.gen(function* () {
      const failed = yield* Effect.exit(mutex("a").withLock(Effect.fail("boom")))
      assert.include(String(failed), "boom")
      assert.strictEqual(yield* mutex("a").withLock(Effect.succeed(1)), 1)
    }))

  test("a later request queues behind waiting ones", ({ mutex }) =>
    Effect.gen(function* () {
      const first = yield* requestLock(mutex("a"))
      const second = yield* requestLock(mutex("a"))
      yield* awaitLock(first)
      yield* first.end
      yield* awaitLock(second)
      const later = yield* requestLock(mutex("a"))
      assert.isFalse(later.hasLock())
      yield* second.end
      yield* awaitLock(later)
      yield* later.end
    }))
}

const cancelTests = ({ awaitLock, requestLock, settle }: Helpers<Coordination>, test: Test): void => {
  test("a cancelled holder releases the lock", ({ mutex }) =>
    Effect.gen(function* () {
      const first = yield* requestLock(mutex("a"))
      const second = yield* requestLock(mutex("a"))
      yield* awaitLock(first)
      assert.isFalse(second.hasLock())
      yield* Fiber.interrupt(first.fiber)
      yield* awaitLock(second)
      yield* second.end
    }))

  test("a cancelled waiting request is skipped", ({ mutex }) =>
    Effect.gen(function* () {
      const first = yield* requestLock(mutex("a"))
      const cancelled = yield* requestLock(mutex("a"))
      const third = yield* requestLock(mutex("a"))
      yield* Fiber.interrupt(cancelled.fiber)
      yield* settle
      assert.isFalse(third.hasLock())
      yield* first.end
      yield* awaitLock(third)
      assert.isFalse(cancelled.hasLock())
      yield* third.end
    }))

  test("if a cancelled request cancels the next one, the third gets the lock", ({ mutex }) =>
    Effect.gen(function* () {
      const holder = yield* requestLock(mutex("a"))
      const second: { client?: Client } = {}
      const first = yield* Effect.forkChild(
        Effect.onInterrupt(mutex("a").withLock(Effect.void), () => Fiber.interrupt(second.client!.fiber))
      )
      yield* settle
      const client = yield* requestLock(mutex("a"))
      second.client = client
      const third = yield* requestLock(mutex("a"))
      yield* Fiber.interrupt(first)
      yield* holder.end
      yield* awaitLock(third)
      assert.isFalse(client.hasLock())
      assert.isTrue(Exit.hasInterrupts(yield* Fiber.await(client.fiber)))
      yield* third.end
    }))
}

const readWriteTests = ({ awaitLock, requestLock, checkBlocking }: Helpers<Coordination>, test: Test): void => {
  test("write blocks write", ({ write }) => checkBlocking(write("a"), write("a"), true))
  test("write blocks read", ({ read, write }) => checkBlocking(write("a"), read("a"), true))
  test("read allows read", ({ read }) => checkBlocking(read("a"), read("a"), false))
  test("read blocks write", ({ read, write }) => checkBlocking(read("a"), write("a"), true))

  test("two reads that finish out of order block a write until both end", ({ read, write }) =>
    Effect.gen(function* () {
      const one = yield* requestLock(read("a"))
      const two = yield* requestLock(read("a"))
      yield* awaitLock(one)
      yield* awaitLock(two)
      const writer = yield* requestLock(write("a"))
      yield* two.end
      assert.isFalse(writer.hasLock())
      yield* one.end
      yield* awaitLock(writer)
      yield* writer.end
    }))

  test("a write is not preferred over an earlier read", ({ read, write }) =>
    Effect.gen(function* () {
      const first = yield* requestLock(write("a"))
      const reader = yield* requestLock(read("a"))
      const last = yield* requestLock(write("a"))
      yield* first.end
      yield* awaitLock(reader)
      assert.isFalse(last.hasLock())
      yield* reader.end
      yield* awaitLock(last)
      yield* last.end
    }))
}

const semaphoreTests = ({ awaitLock, requestLock }: Helpers<Coordination>, test: Test): void => {
  for (const [order, ends] of [
    ["in order", [0, 1]],
    ["out of order", [1, 0]]
  ] as const) {
    test(`a semaphore of two permits, released ${order}`, ({ semaphore }) =>
      Effect.gen(function* () {
        const holders = [yield* requestLock(semaphore("a", 2)), yield* requestLock(semaphore("a", 2))]
        for (const holder of holders) yield* awaitLock(holder)
        const third = yield* requestLock(semaphore("a", 2))
        const fourth = yield* requestLock(semaphore("a", 2))
        assert.deepStrictEqual([third.hasLock(), fourth.hasLock()], [false, false])
        yield* holders[ends[0]]!.end
        yield* awaitLock(third)
        assert.isFalse(fourth.hasLock())
        yield* holders[ends[1]]!.end
        yield* awaitLock(fourth)
        yield* third.end
        yield* fourth.end
      }))
  }
}
