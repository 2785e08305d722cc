/** Runs the lock suite on `LocalLock`, the tree lock within one process, and tests its limits and wake-ups. */
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Fiber, Option, Schema, SchemaGetter, Scope } from "effect"
import { maxWaiters } from "../../../src/data/locks/internal/lockErrors.ts"
import * as LocalLock from "../../../src/data/locks/LocalLock.ts"
import * as LockSuite from "../../support/LockSuite.ts"
import { isFullScale } from "../../../testing/scale.ts"

/** Returns how often the waiting requests of a local tree were checked again. */
const wakeUpsOf = (tree: object): number => Reflect.get(tree, "wakeUps")

LockSuite.suite("LocalLock", { tree: (options) => Effect.sync(() => LocalLock.make("test", options)) })

/** At full scale, this is the default limit. */
const waiters = isFullScale ? maxWaiters : 10_000

describe("LocalLock", () => {
  it.live("a caller that holds a path may wait for the same path in another tree", () =>
    Effect.gen(function* () {
      const [first, second] = [LocalLock.make("first").write("/a"), LocalLock.make("second").write("/a")]
      const gate = yield* Deferred.make<void>()
      yield* Effect.forkChild(second.withLock(Deferred.await(gate)), { startImmediately: true })
      const both = yield* Effect.forkChild(first.withLock(second.withLock(Effect.void)), { startImmediately: true })
      yield* Deferred.succeed(gate, undefined)
      yield* Fiber.join(both)
    })
  )

  it.live(
    `waiter ${waiters + 1} fails with Overloaded, and the other ${waiters} get the lock without a stack overflow`,
    () =>
      Effect.gen(function* () {
        const tree = LocalLock.make("desk", { maxWaiters: waiters === maxWaiters ? undefined : waiters })
        const gate = yield* Deferred.make<void>()
        let ran = 0
        const start = (work: Effect.Effect<void>) =>
          Effect.forkChild(tree.write("/a").withLock(work), { startImmediately: true })
        const holder = yield* start(Deferred.await(gate))
        const fibers: Array<Fiber.Fiber<void, unknown>> = []
        for (let i = 0; i < waiters; i++) fibers.push(yield* start(Effect.sync(() => void ran++)))
        const error = yield* Effect.flip(tree.write("/a").withLock(Effect.void))
        assert.deepInclude(error.reason, { _tag: "Overloaded", limit: "maxWaiters", max: waiters })
        yield* Deferred.succeed(gate, undefined)
        yield* Fiber.join(holder)
        for (const fiber of fibers) yield* Fiber.join(fiber)
        assert.strictEqual(ran, waiters)
      })
  )

  it.live("64 waiting writers: a release checks only one of them", () =>
    Effect.gen(function* () {
      const tree = LocalLock.make("desk")
      const gate = yield* Deferred.make<void>()
      const holder = yield* Effect.forkChild(tree.write("/a").withLock(Deferred.await(gate)), {
        startImmediately: true
      })
      const seen: Array<number> = []
      const fibers = yield* Effect.forEach(Array.from({ length: 64 }), () =>
        Effect.forkChild(tree.write("/a").withLock(Effect.sync(() => void seen.push(wakeUpsOf(tree)))), {
          startImmediately: true
        })
      )
      assert.strictEqual(wakeUpsOf(tree), 0)
      yield* Deferred.succeed(gate, undefined)
      yield* Fiber.join(holder)
      for (const fiber of fibers) yield* Fiber.join(fiber)
      assert.deepStrictEqual(seen.length, 64)
      seen.forEach((count, i) => assert.isAtMost(count - (seen[i - 1] ?? 0), 2))
    })
  )

  it.live("an upgrade that is interrupted before its caller knows of the grant does not keep readers out", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const tree = LocalLock.make("desk")
        const fork = <A, E>(self: Effect.Effect<A, E>) => Effect.forkChild(self, { startImmediately: true })
        const reader = yield* Scope.make()
        yield* Scope.provide(tree.read("/a").scoped, reader)
        const held = yield* tree.read("/a").scoped
        const upgrade = yield* fork(held.upgrade({ write: ["/a"] }))
        const gate = yield* Deferred.make<void>()
        const first = yield* fork(tree.write("/b").withLock(Deferred.await(gate)))
        // Waiters are resumed one after another, so this one still runs when the upgrade is granted.
        const grantAndInterrupt = Effect.andThen(Scope.close(reader, Exit.void), Fiber.interrupt(upgrade))
        const second = yield* fork(tree.write("/b").withLock(grantAndInterrupt))
        yield* Deferred.succeed(gate, undefined)
        yield* Fiber.join(first)
        yield* Fiber.join(second)
        const modes = (yield* tree.status).filter(({ path }) => path.length === 1).map(({ mode }) => mode)
        assert.deepStrictEqual(modes, ["S"])
      })
    )
  )

  it.effect("a `path` Schema lets values of a custom type be locked", () =>
    Effect.gen(function* () {
      const Place = Schema.Struct({ room: Schema.String, shelf: Schema.Int })
      const path = Schema.Tuple([Schema.String, Schema.Int]).pipe(
        Schema.decodeTo(Place, {
          decode: SchemaGetter.transform(([room, shelf]: readonly [string, number]) => ({ room, shelf })),
          encode: SchemaGetter.transform(({ room, shelf }: typeof Place.Type) => [room, shelf] as const)
        })
      )
      const places = LocalLock.make("places", { path })
      yield* places.write({ room: "hall", shelf: 1 }).withLock(
        Effect.gen(function* () {
          const same = places.read({ room: "hall", shelf: 1 })
          assert.isTrue(Option.isNone(yield* same.withLockIfFree(Effect.void)))
          assert.isTrue(Option.isSome(yield* places.read({ room: "hall", shelf: 2 }).withLockIfFree(Effect.void)))
        })
      )
    })
  )
})
