/**
 * Tests of tree locks, in which a lock covers a path and everything below it. They were translated from the tests of
 * the Python libraries treelock and fifolock.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { assert, describe } from "vitest"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import type { Helpers, Options } from "./testHelpers.ts"

const relatedPaths = [
  ["the same node", "/a/b"],
  ["a descendant", "/a/b/c"],
  ["an ancestor", "/a"]
] as const

export const portedTests = (
  { awaitLock, requestLock, settle, test, checkClaims }: Helpers<Lock.Tree>,
  options: Options
): void => {
  describe("treelock's tests", () => {
    for (const [name, path] of relatedPaths) {
      test(`write blocks read: ${name}`, (tree) => checkClaims(tree, { write: ["/a/b"] }, { read: [path] }, true))
      test(`write blocks write: ${name}`, (tree) => checkClaims(tree, { write: ["/a/b"] }, { write: [path] }, true))
      test(`read allows read: ${name}`, (tree) => checkClaims(tree, { read: ["/a/b"] }, { read: [path] }, false))
    }
    test("write allows unrelated write", (tree) => checkClaims(tree, { write: ["/a/b"] }, { write: ["/a/c"] }, false))
    test("write allows unrelated read", (tree) => checkClaims(tree, { write: ["/a/b"] }, { read: ["/a/c"] }, false))
    test("read allows unrelated read", (tree) => checkClaims(tree, { read: ["/a/b"] }, { read: ["/a/c"] }, false))

    for (const kind of ["read", "write"] as const) {
      test(`a blocked ${kind} does not block an unrelated later ${kind}`, (tree) =>
        Effect.gen(function* () {
          const holder = yield* requestLock(tree.write("/a/b"))
          const blocked = yield* requestLock(tree.request({ [kind]: ["/a/b"] }))
          const later = yield* requestLock(tree.request({ [kind]: ["/a/c"] }))
          yield* awaitLock(later)
          assert.isFalse(blocked.hasLock())
          for (const client of [holder, blocked, later]) yield* client.end
        }))
    }

    test("read of / with write of /a/b/c blocks write of /a/b/d", (tree) =>
      checkClaims(tree, { read: ["/"], write: ["/a/b/c"] }, { write: ["/a/b/d"] }, true))

    for (const kind of ["read", "write"] as const) {
      test(`cancel after acquisition unblocks a ${kind}`, (tree) =>
        Effect.gen(function* () {
          const holder = yield* requestLock(tree.write("/a"))
          const blocked = yield* requestLock(tree.request({ [kind]: ["/a"] }))
          yield* Fiber.interrupt(holder.fiber)
          yield* settle
          yield* awaitLock(blocked)
          yield* blocked.end
        }))
      test(`cancel before acquisition unblocks a third ${kind} once the first ends`, (tree) =>
        Effect.gen(function* () {
          const holder = yield* requestLock(tree.write("/a"))
          const cancelled = yield* requestLock(tree.write("/a"))
          const third = yield* requestLock(tree.request({ [kind]: ["/a"] }))
          yield* Fiber.interrupt(cancelled.fiber)
          assert.isFalse(third.hasLock())
          yield* holder.end
          assert.isFalse(cancelled.hasLock())
          yield* awaitLock(third)
          yield* third.end
        }))
    }

    test("a failure of the body is returned and releases the lock", (tree) =>
      Effect.gen(function* () {
        const failed = yield* Effect.exit(tree.write("/a").withLock(Effect.fail("boom")))
        assert.isTrue(Exit.isFailure(failed))
        assert.strictEqual(yield* tree.write("/a").withLock(Effect.succeed(1)), 1)
      }))

    test("a lock value is used twice", (tree) =>
      Effect.gen(function* () {
        const lock = tree.write("/a")
        assert.strictEqual(yield* lock.withLock(Effect.succeed(1)), 1)
        assert.strictEqual(yield* lock.withLock(Effect.succeed(2)), 2)
      }))

    const relatedClaims: ReadonlyArray<readonly [string, Lock.Claims]> = [
      ["writes: same", { write: ["/a", "/a"] }],
      ["writes: descendant", { write: ["/a", "/a/b"] }],
      ["writes: unsorted, deepest first", { write: ["/a/b/c", "/a", "/a/b"] }],
      ["reads: same", { read: ["/a", "/a"] }],
      ["reads: ancestor", { read: ["/a/b", "/a"] }],
      ["read and write: same", { read: ["/a"], write: ["/a"] }],
      ["read and write: write below read", { read: ["/a"], write: ["/a/b"] }],
      ["read and write: write above read", { read: ["/a/b"], write: ["/a"] }]
    ]
    for (const [name, claims] of relatedClaims) {
      test(`a request for related paths does not block itself: ${name}`, (tree) =>
        Effect.gen(function* () {
          assert.strictEqual(yield* tree.request(claims).withLock(Effect.succeed(1)), 1)
          assert.deepStrictEqual(yield* tree.status, [])
        }))
    }
  })

  describe("fifolock's tests", () => {
    test("two trees are independent", (tree) =>
      Effect.gen(function* () {
        const other = yield* options.tree()
        const a = yield* requestLock(tree.write("/"))
        const b = yield* requestLock(other.write("/"))
        yield* awaitLock(a)
        yield* awaitLock(b)
        yield* a.end
        yield* b.end
      }))

    test("if a cancelled request cancels the next one, the third gets the lock", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/"))
        const second = yield* requestLock(tree.write("/"))
        const first = yield* Effect.forkChild(
          Effect.onInterrupt(tree.write("/").withLock(Effect.void), () => Fiber.interrupt(second.fiber))
        )
        yield* settle
        const third = yield* requestLock(tree.write("/"))
        yield* Fiber.interrupt(first)
        yield* holder.end
        yield* awaitLock(third)
        assert.isFalse(second.hasLock())
        yield* third.end
      }))

    test("two reads that finish out of order block a write until both end", (tree) =>
      Effect.gen(function* () {
        const one = yield* requestLock(tree.read("/"))
        const two = yield* requestLock(tree.read("/"))
        const write = yield* requestLock(tree.write("/"))
        yield* two.end
        assert.isFalse(write.hasLock())
        yield* one.end
        yield* awaitLock(write)
        yield* write.end
      }))

    test("a write is not preferred over an earlier read", (tree) =>
      Effect.gen(function* () {
        const first = yield* requestLock(tree.write("/"))
        const read = yield* requestLock(tree.read("/"))
        const second = yield* requestLock(tree.write("/"))
        yield* first.end
        yield* awaitLock(read)
        assert.isFalse(second.hasLock())
        yield* read.end
        yield* awaitLock(second)
        yield* second.end
      }))
  })
}
