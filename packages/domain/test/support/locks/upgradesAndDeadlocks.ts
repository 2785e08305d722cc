/** Tests of tree locks for time limits, deadlocks, upgrades from read to write, downgrades and tokens. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { assert, describe } from "vitest"
import * as Lock from "../../../src/data/locks/LockTree.ts"
import type { Helpers } from "./testHelpers.ts"

export const upgradeTests = ({
  awaitLock,
  waitUntilFree,
  requestLock,
  settle,
  test,
  checkClaims
}: Helpers<Lock.Tree>): void => {
  describe("time limits, deadlocks, upgrades", () => {
    test("withLockIfFree returns None instead of waiting", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/a"))
        yield* awaitLock(holder)
        assert.deepStrictEqual(yield* tree.read("/a/b").withLockIfFree(Effect.succeed(1)), Option.none())
        assert.deepStrictEqual(yield* tree.read("/b").withLockIfFree(Effect.succeed(1)), Option.some(1))
        yield* holder.end
        assert.deepStrictEqual(yield* tree.read("/a/b").withLockIfFree(Effect.succeed(1)), Option.some(1))
      }))

    test("a request that times out leaves nothing behind", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/a"))
        yield* awaitLock(holder)
        const error = yield* Effect.flip(
          tree.request({ write: ["/a/b"] }, { timeout: "30 millis" }).withLock(Effect.void)
        )
        assert.match(error.message, /LockTimeout.*within 30 ms/)
        assert.strictEqual((yield* tree.status).length, 2)
        yield* holder.end
        assert.deepStrictEqual(yield* tree.status, [])
      }))

    test("a lock on read /a and write /a/b excludes readers of /a", (tree) =>
      checkClaims(tree, { read: ["/a"], write: ["/a/b"] }, { read: ["/a"] }, true))
    test("a lock on read /a and write /a/b excludes one on read /a and write /a/c", (tree) =>
      checkClaims(tree, { read: ["/a"], write: ["/a/b"] }, { read: ["/a"], write: ["/a/c"] }, true))

    test("if a waiting writer is cancelled, the readers behind it get the lock immediately", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.read("/a"))
        const writer = yield* requestLock(tree.write("/a"))
        const reader = yield* requestLock(tree.read("/a"))
        assert.isFalse(reader.hasLock())
        yield* Fiber.interrupt(writer.fiber)
        yield* awaitLock(reader)
        yield* reader.end
        yield* holder.end
      }))

    test("a fiber that requests its own lock again gets AlreadyHeld immediately, and keeps what it holds", (tree) =>
      Effect.gen(function* () {
        const nestedPairs = [
          [tree.write("/a"), tree.write("/a")],
          [tree.write("/a"), tree.read("/a/b")],
          [tree.read("/a"), tree.write("/a/b")],
          [tree.read("/a"), tree.request({ write: ["/a"] }, { timeout: "1 hour" })]
        ] as const
        for (const [outer, inner] of nestedPairs) {
          yield* outer.withLock(
            Effect.gen(function* () {
              // Waits for this lock. The response must not depend on it.
              const other = yield* requestLock(tree.write("/a"))
              const held = yield* tree.status
              for (const call of [inner.withLock(Effect.void), Effect.scoped(inner.scoped)]) {
                const error = yield* Effect.flip(call as Effect.Effect<void, Error>)
                assert.match(error.message, /AlreadyHeld: This caller already holds \/a in the lock tree/)
              }
              assert.deepStrictEqual(yield* inner.withLockIfFree(Effect.void), Option.none())
              assert.deepStrictEqual(yield* tree.status, held)
              yield* Fiber.interrupt(other.fiber)
            })
          )
        }
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))

    test("a lock held by scoped counts as held by its fiber, and no longer after the scope", (tree) =>
      Effect.gen(function* () {
        const inScope = Effect.gen(function* () {
          yield* tree.write("/a").scoped
          const again = yield* Effect.flip(tree.read("/a").withLock(Effect.void))
          assert.match(again.message, /AlreadyHeld/)
          // Another fiber may wait for it.
          const other = yield* requestLock(tree.write("/a"))
          assert.isFalse(other.hasLock())
          return other
        })
        const other = yield* Effect.scoped(inScope)
        yield* awaitLock(other)
        yield* other.end
        yield* tree.write("/a").withLock(Effect.void)
      }))

    test("an upgrade that conflicts with another lock of the same fiber gets AlreadyHeld", (tree) =>
      Effect.gen(function* () {
        const nested = Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.read("/a").scoped
            assert.match((yield* Effect.flip(held.upgrade({ write: ["/a"] }))).message, /AlreadyHeld/)
            yield* held.upgrade({ write: ["/b"] })
          })
        )
        yield* tree.read("/a").withLock(nested)
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))

    test("a second read lock behind a waiting writer is a Deadlock, too", (tree) =>
      Effect.gen(function* () {
        const gate = yield* Deferred.make<void>()
        const fiber = yield* Effect.forkChild(
          Effect.exit(
            tree.read("/a").withLock(Effect.andThen(Deferred.await(gate), tree.read("/a").withLock(Effect.void)))
          )
        )
        yield* settle
        const writer = yield* requestLock(tree.write("/a"))
        assert.isFalse(writer.hasLock())
        yield* Deferred.succeed(gate, undefined)
        assert.isTrue(Exit.isFailure(yield* Fiber.join(fiber)))
        yield* awaitLock(writer)
        yield* writer.end
      }))

    test("two fibers lock two paths in opposite order: one gets a Deadlock, the other continues", (tree) =>
      Effect.gen(function* () {
        const inside = [yield* Deferred.make<void>(), yield* Deferred.make<void>()] as const
        const lockBoth = (a: string, b: string, own: 0 | 1, theirs: 0 | 1) =>
          Effect.forkChild(
            Effect.exit(
              tree
                .write(a)
                .withLock(
                  Deferred.succeed(inside[own], undefined).pipe(
                    Effect.andThen(Deferred.await(inside[theirs])),
                    Effect.andThen(tree.write(b).withLock(Effect.void))
                  )
                )
            )
          )
        const fibers = [yield* lockBoth("/a", "/b", 0, 1), yield* lockBoth("/b", "/a", 1, 0)]
        const exits = [yield* Fiber.join(fibers[0]!), yield* Fiber.join(fibers[1]!)]
        assert.strictEqual(exits.filter(Exit.isSuccess).length, 1)
        assert.deepStrictEqual(yield* tree.status, [])
      }))

    test("two fibers hold locks by scoped and ask for each other's: one gets a Deadlock", (tree) =>
      Effect.gen(function* () {
        const inside = [yield* Deferred.make<void>(), yield* Deferred.make<void>()] as const
        const lockBoth = (a: string, b: string, own: 0 | 1, theirs: 0 | 1) =>
          Effect.gen(function* () {
            yield* tree.write(a).scoped
            yield* Deferred.succeed(inside[own], undefined)
            yield* Deferred.await(inside[theirs])
            yield* tree.write(b).scoped
          }).pipe(Effect.scoped, Effect.exit, Effect.forkChild)
        const fibers = [yield* lockBoth("/a", "/b", 0, 1), yield* lockBoth("/b", "/a", 1, 0)]
        const exits = [yield* Fiber.join(fibers[0]!), yield* Fiber.join(fibers[1]!)]
        assert.strictEqual(exits.filter(Exit.isSuccess).length, 1)
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))

    test("status lists holders and waiters during an upgrade and a downgrade", (tree) =>
      Effect.gen(function* () {
        yield* Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.request({ read: ["/a"] }, { owner: "ada" }).scoped
            const before = held.token
            yield* held.upgrade({ write: ["/a"] })
            assert.isAtLeast(held.token, before)
            const reader = yield* requestLock(tree.request({ read: ["/a"] }, { owner: "bob" }))
            assert.isFalse(reader.hasLock())
            assert.strictEqual(Lock.render(yield* tree.status), "/a write: ada holds\n/a read: bob waits")
            yield* held.downgrade({ read: ["/a"] })
            yield* awaitLock(reader)
            const more = yield* Effect.flip(held.downgrade({ write: ["/b"] }))
            assert.strictEqual(more._tag, "StoreError")
            yield* reader.end
          })
        )
        assert.deepStrictEqual(yield* tree.status, [])
      }))

    test("a downgrade to a part of the path releases only the rest", (tree) =>
      Effect.gen(function* () {
        const [part, rest] = yield* Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.write("/d").scoped
            const part = yield* requestLock(tree.write("/d/e"))
            const rest = yield* requestLock(tree.write("/d/f"))
            assert.deepStrictEqual([part.hasLock(), rest.hasLock()], [false, false])
            yield* held.downgrade({ read: ["/d/e"] })
            yield* awaitLock(rest)
            assert.isFalse(part.hasLock())
            const more = yield* Effect.flip(held.downgrade({ write: ["/d/e"] }))
            assert.include(String(more), "/d/e")
            return [part, rest]
          })
        )
        yield* awaitLock(part!)
        yield* part!.end
        yield* rest!.end
        assert.deepStrictEqual(yield* tree.status, [])
      }))

    test("an upgrade waits for current readers, blocks new ones, and overtakes waiting writers", (tree) =>
      Effect.gen(function* () {
        yield* Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.read("/a").scoped
            const otherReader = yield* requestLock(tree.read("/a"))
            yield* awaitLock(otherReader)
            const writer = yield* requestLock(tree.write("/a"))
            const upgrade = yield* Effect.forkChild(held.upgrade({ write: ["/a"] }))
            yield* settle
            const late = yield* requestLock(tree.read("/a"))
            assert.isUndefined(upgrade.pollUnsafe())
            assert.deepStrictEqual([writer.hasLock(), late.hasLock()], [false, false])
            yield* otherReader.end
            yield* Fiber.join(upgrade)
            assert.deepStrictEqual([writer.hasLock(), late.hasLock()], [false, false])
            yield* Effect.forkChild(Effect.andThen(writer.end, late.end))
          })
        )
        assert.deepStrictEqual((yield* waitUntilFree(tree)).length, 0)
      }))

    test("a request that waits for another path also waits for an upgrade ahead of it, until the downgrade", (tree) =>
      Effect.gen(function* () {
        const writer = yield* requestLock(tree.write("/b"))
        yield* awaitLock(writer)
        const held = yield* tree.read("/a").scoped
        const reader = yield* requestLock(tree.read("/a", "/b"))
        yield* held.upgrade({ write: ["/a"] })
        yield* writer.end
        assert.isFalse(reader.hasLock())
        yield* held.downgrade({ read: ["/a"] })
        yield* awaitLock(reader)
        yield* reader.end
      }))

    test("if two readers of a path upgrade, the second gets a Deadlock, and the first continues", (tree) =>
      Effect.scoped(
        Effect.gen(function* () {
          const a = yield* tree.read("/a").scoped
          const done = yield* Deferred.make<void>()
          const other = yield* Effect.forkChild(
            Effect.scoped(
              Effect.gen(function* () {
                const b = yield* tree.read("/a").scoped
                yield* Deferred.await(done)
                const error = yield* Effect.flip(b.upgrade({ write: ["/a"] }))
                assert.match(error.message, /Deadlock/)
              })
            )
          )
          yield* settle
          const upgrade = yield* Effect.forkChild(a.upgrade({ write: ["/a"] }))
          yield* settle
          assert.isUndefined(upgrade.pollUnsafe())
          yield* Deferred.succeed(done, undefined)
          yield* Fiber.join(other)
          yield* Fiber.join(upgrade)
        })
      ))

    test("an upgrade does not overtake an earlier request that waits for another path", (tree) =>
      Effect.gen(function* () {
        const holder = yield* requestLock(tree.write("/b"))
        yield* awaitLock(holder)
        const earlier = yield* requestLock(tree.read("/a", "/b"))
        yield* Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.read("/a").scoped
            const upgrade = yield* Effect.forkChild(held.upgrade({ write: ["/a"] }))
            yield* settle
            yield* holder.end
            yield* awaitLock(earlier)
            assert.isUndefined(upgrade.pollUnsafe())
            yield* earlier.end
            yield* Fiber.join(upgrade)
          })
        )
      }))

    test("after two concurrent upgrades of one lock, it holds what both asked for", (tree) =>
      Effect.scoped(
        Effect.gen(function* () {
          const reader = yield* requestLock(tree.read("/b"))
          yield* awaitLock(reader)
          const held = yield* tree.read("/a").scoped
          const first = yield* Effect.forkChild(held.upgrade({ write: ["/b"] }))
          yield* settle
          const second = yield* Effect.forkChild(held.upgrade({ read: ["/"] }))
          yield* settle
          yield* reader.end
          yield* Fiber.join(first)
          yield* Fiber.join(second)
          const root = (yield* tree.status).filter(({ path }) => path.length === 0)
          assert.deepStrictEqual(
            root.map(({ mode }) => mode),
            ["SIX"]
          )
        })
      ))

    test("an upgrade that waits gets LockLost when the lock is released", (tree) =>
      Effect.gen(function* () {
        const reader = yield* requestLock(tree.read("/a"))
        yield* awaitLock(reader)
        const upgrade = yield* Effect.scoped(
          Effect.gen(function* () {
            const held = yield* tree.read("/a").scoped
            const waiting = yield* Effect.forkChild(Effect.flip(held.upgrade({ write: ["/a"] })))
            yield* settle
            return waiting
          })
        )
        assert.match((yield* Fiber.join(upgrade)).message, /LockLost/)
        yield* reader.end
        assert.deepStrictEqual(yield* waitUntilFree(tree), [])
      }))

    test("each grant has a higher token than the one before", (tree) =>
      Effect.gen(function* () {
        let last = -1
        for (let i = 0; i < 5; i++) {
          yield* Effect.scoped(
            Effect.map(tree.write("/a").scoped, ({ token }) => {
              assert.isAbove(token, last)
              last = token
            })
          )
        }
      }))
  })
}
