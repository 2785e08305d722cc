/** Tests that invalid lock requests get typed errors and do not affect other requests. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { assert, describe } from "vitest"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import { until } from "../until.ts"
import type { Helpers, Options } from "./testHelpers.ts"

const reasonOf = (error: { readonly _tag: string; readonly reason?: { readonly _tag: string } }): string | undefined =>
  error.reason?._tag

export const badInputTests = (
  { awaitLock, waitUntilFree, requestLock, settle, test }: Helpers<Lock.Tree>,
  options: Options
): void => {
  describe("invalid input", () => {
    test("a request without a path, or with an invalid one, gets InvalidInput and does not affect holders", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/a"))
        yield* awaitLock(holder)
        for (const claims of [
          {},
          { read: [[Number.NaN]] },
          { write: [["a", undefined as never]] },
          { read: [["a", {} as never]] },
          { write: ["../a"] },
          { write: ["/a/../../a"] },
          { write: [[".", "a"]] },
          { write: [["b", "..", "a"]] }
        ]) {
          for (const call of [
            tree.request(claims).withLock(Effect.void),
            tree.request(claims).withLockIfFree(Effect.void),
            Effect.scoped(tree.request(claims).scoped)
          ]) {
            const error = yield* Effect.flip(call as Effect.Effect<void, Lock.LockError>)
            assert.strictEqual(reasonOf(error), "InvalidInput", JSON.stringify(claims))
          }
        }
        assert.strictEqual((yield* tree.status).length, 2)
        yield* holder.end
      }))

    test("a path beyond maxPathBytes gets LimitExceeded, in a request and in a change of a held lock", (tree) =>
      Effect.gen(function* () {
        const held = yield* tree.write("/a").scoped
        for (const path of ["/a".repeat(364), "/a".repeat(10_000), "a".repeat(3991), "é".repeat(998)]) {
          const claims = { write: [path] }
          for (const call of [tree.write(path).withLock(Effect.void), held.upgrade(claims), held.downgrade(claims)])
            assert.deepInclude((yield* Effect.flip(call)).reason, {
              _tag: "LimitExceeded",
              limit: "maxPathBytes",
              max: 4000
            })
        }
        assert.strictEqual((yield* tree.status).length, 2)
      }).pipe(Effect.scoped))

    test("the deepest paths within maxPathBytes can be locked", (tree) =>
      Effect.forEach(
        ["/a".repeat(363), Array.from({ length: 500 }, () => true)],
        (path) => tree.write(path).withLock(Effect.void),
        { discard: true }
      ))

    test("a nested read lock gets Deadlock if a writer waits, and the message says why", (tree) =>
      Effect.gen(function* () {
        const { guard } = yield* tree.read("/a").scoped
        const nested = (path: string) => guard(tree.read(path).withLock(Effect.void))
        yield* nested("/a/b")
        yield* requestLock(tree.write("/a/b"))
        yield* until(tree.status, (all) => all.some(({ mode }) => mode === "X"))
        for (const path of ["/a", "/a/b"])
          assert.match((yield* Effect.flip(nested(path))).message, /^Deadlock.*nest read locks/)
      }).pipe(Effect.scoped))

    test("all spellings of a path are one lock", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/a/./c/../b"))
        yield* awaitLock(holder)
        const isFree = (path: Lock.Path) => Effect.map(tree.write(path).withLockIfFree(Effect.void), Option.isSome)
        const same = ["/a/b", ["a", "b"], "a//b/", "./a/b", "/a/b/.", "/c/../a/b", "/a/b/c/..", "/a/c/..", "."]
        const others = ["/a/c", "/a/b/../c", "/a/.b", "/a/..b", "/a/..."]
        assert.deepStrictEqual(yield* Effect.filter([...same, ...others], isFree), others)
        yield* holder.end
      }))

    test("a limit that is not an integer throws when the tree is created", () =>
      Effect.gen(function* () {
        for (const maxWaiters of [Number.NaN, -1, 0.5, Number.POSITIVE_INFINITY]) {
          const exit = yield* Effect.exit(Effect.suspend(() => options.tree({ maxWaiters })))
          assert.include(String(exit), `maxWaiters must be a whole number from 0`, `${maxWaiters}`)
        }
      }))

    test("an invalid timeout gets InvalidInput and leaves no request behind", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/a"))
        yield* awaitLock(holder)
        const invalidRequest = tree.request({ write: ["/a"] }, { timeout: Number.NaN }).withLock(Effect.void)
        assert.strictEqual(
          reasonOf(yield* Effect.flip(invalidRequest as Effect.Effect<void, Lock.LockError>)),
          "InvalidInput"
        )
        assert.strictEqual((yield* tree.status).length, 2)
        yield* holder.end
      }))

    test("upgrade, downgrade and guard get LockLost after the lock was released", (tree) =>
      Effect.gen(function* () {
        const releasedLock = yield* Effect.scoped(tree.read("/a").scoped)
        const holder = yield* requestLock(tree.write("/a"))
        yield* awaitLock(holder)
        for (const call of [
          releasedLock.upgrade({ write: ["/a"] }),
          releasedLock.upgrade({ read: ["/a"] }),
          releasedLock.downgrade({ read: ["/a"] }),
          releasedLock.guard(Effect.void)
        ]) {
          assert.strictEqual(reasonOf(yield* Effect.flip(call as Effect.Effect<void, Lock.LockError>)), "LockLost")
        }
        // The holder still has its lock, and the failed calls have left no request behind.
        assert.strictEqual((yield* tree.status).length, 2)
        assert.isFalse((yield* requestLock(tree.write("/a"))).hasLock())
        yield* holder.end
      }))

    test("releasing a lock does not release the same lock of another holder", (tree) =>
      Effect.gen(function* () {
        const ownLock = yield* requestLock(tree.read("/a"))
        const otherLock = yield* requestLock(tree.read("/a"))
        yield* awaitLock(otherLock)
        yield* ownLock.end
        const writer = yield* requestLock(tree.write("/a"))
        assert.isFalse(writer.hasLock())
        yield* otherLock.end
        yield* awaitLock(writer)
        yield* writer.end
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))

    test("a request above maxWaiters gets Overloaded, and does not affect earlier ones and free locks", () =>
      Effect.gen(function* () {
        const tree = yield* options.tree({ maxWaiters: 2 })
        const gate = yield* Deferred.make<void>()
        let ran = 0
        const work = Effect.andThen(
          Deferred.await(gate),
          Effect.sync(() => void ran++)
        )
        const fibers: Array<Fiber.Fiber<void, unknown>> = []
        for (let i = 0; i < 3; i++) {
          fibers.push(yield* Effect.forkChild(tree.write("/a").withLock(work)))
          yield* settle
        }
        const error = yield* Effect.flip(tree.write("/a").withLock(Effect.void))
        assert.deepInclude(error.reason, { _tag: "Overloaded", limit: "maxWaiters", max: 2 })
        assert.strictEqual(yield* tree.write("/b").withLock(Effect.succeed(7)), 7)
        yield* Fiber.interrupt(fibers.pop()!)
        const later = yield* Effect.forkChild(tree.write("/a").withLock(work))
        yield* settle
        yield* Deferred.succeed(gate, undefined)
        for (const fiber of [...fibers, later]) yield* Fiber.join(fiber)
        assert.strictEqual(ran, 3)
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))
  })
}
