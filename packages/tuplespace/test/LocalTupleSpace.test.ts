/** Runs the tuple space suite on the implementation for one process. */
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Option, Schema, Scope, Stream } from "effect"
import { TestClock } from "effect/testing"
import { Store, Tx } from "@weft/domain"
import * as LocalTupleSpace from "../src/LocalTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"
import * as TupleSpaceSuite from "./support/TupleSpaceSuite.ts"
import { withClockAhead } from "./support/tuples/testHelpers.ts"

TupleSpaceSuite.suite("a tuple space of this process", {
  make: (definition) =>
    Effect.sync(() => ({
      space: LocalTupleSpace.make("jobs", definition),
      other: LocalTupleSpace.make("other", definition)
    }))
})

it.live("the 100,001st waiter is refused, and those before it are served", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.Literal("job"), Schema.Int]) })
    const first = yield* Effect.forkChild(space.take(["job", any]))
    for (let i = 1; i < 100_000; i++) yield* Effect.forkChild(space.take(["job", i]))
    yield* Effect.yieldNow
    const refused = yield* Effect.flip(space.take(["job", any]))
    assert.deepStrictEqual(refused.reason._tag === "Overloaded" && [refused.reason.limit, refused.reason.max], [
      "maxWaiters",
      100_000
    ])
    assert.isTrue(Option.isNone(yield* space.takeIfPresent(["job", any])))
    yield* space.out(["job", 7])
    assert.deepStrictEqual(yield* Fiber.join(first), ["job", 7])
  })
)

const tuple = Schema.Tuple([Schema.Literal("job"), Schema.Int])

it.live("a tuple that expires during its lease is not handed to a waiting taker", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple })
    yield* space.out(["job", 1], { timeToLive: "1 hour" })
    const scope = yield* Scope.make()
    yield* Scope.provide(space.takeLeased(["job", any]), scope)
    const taker = yield* Effect.forkChild(space.take(["job", any]))
    yield* Effect.yieldNow
    yield* withClockAhead(Scope.close(scope, Exit.void), 3_600_001)
    yield* space.out(["job", 2])
    assert.deepStrictEqual(yield* Fiber.join(taker), ["job", 2])
  })
)

it.live("a listener that falls behind learns how many tuples it has missed, even if no more come", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple, listenerBuffer: 2 })
    const heard = yield* space.notify(["job", any]).pipe(
      // While the listener handles the first tuple, all the others arrive.
      Stream.tap((notice) =>
        notice._tag === "Out" && notice.tuple[1] === 0
          ? Effect.forEach([1, 2, 3, 4, 5], (n) => space.out(["job", n]))
          : Effect.void
      ),
      Stream.map((notice) => (notice._tag === "Out" ? notice.tuple[1] : `missed ${notice.count}`)),
      Stream.take(4),
      Stream.runCollect,
      Effect.forkChild
    )
    yield* Effect.yieldNow
    yield* space.out(["job", 0])
    assert.deepStrictEqual(yield* Fiber.join(heard), [0, 1, 2, "missed 3"])
  })
)

it.effect("refuses each change inside a transaction, and allows reads and a change after the commit", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.Int]) })
    yield* Effect.forEach([[1], [2]] as const, space.out)
    const { done } = yield* space.takeLeased([1])
    const changes: ReadonlyArray<Effect.Effect<unknown, unknown, Scope.Scope>> = [
      space.out([3]),
      space.take([any]),
      space.takeIfPresent([any]),
      space.takeAll([any]),
      space.takeLeased([any]),
      space.process([any], () => Effect.void),
      space.collect([any], space),
      space.copyCollect([any], space),
      space.retryDeadLetters(),
      space.removeDeadLetters(),
      done
    ]
    for (const change of changes) {
      assert.include(String(yield* Effect.exit(Tx.transact(change))), "CannotJoinTransaction")
      assert.include(String(yield* Effect.exit(Effect.tx(change))), "InvalidInput")
    }
    assert.deepStrictEqual(yield* Tx.transact(Effect.tap(space.read([any]), Tx.onCommit(Effect.orDie(done)))), [2])
    assert.deepStrictEqual(yield* space.readAll([any]), [[2]])
    assert.isTrue(Exit.isFailure(yield* Effect.exit(done)))
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a worker outlasts maxWaiters", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String]), maxWaiters: 1 })
    yield* Effect.forkChild(space.take(["other"]), { startImmediately: true })
    yield* Effect.forkChild(space.worker(["job"], () => space.out(["done"])))
    yield* TestClock.adjust("5 seconds")
    yield* space.out(["job"])
    yield* TestClock.adjust("1 second")
    assert.deepStrictEqual(yield* space.readAll([any]), [["done"]])
  })
)

it.effect("a worker dies if redeliverAfter throws, and its tuple stays", () =>
  Effect.gen(function* () {
    const redeliverAfter = () => assert.fail("a bug")
    const space = LocalTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String]), redeliverAfter })
    yield* space.out(["job"])
    assert.include(String(yield* Effect.exit(space.worker([any], () => Effect.fail("503")))), "a bug")
    assert.strictEqual(yield* space.count([any]), 1)
  })
)

it.effect("a worker is refused inside a transaction", () =>
  Effect.gen(function* () {
    const space = LocalTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String]) })
    const exit = yield* Effect.exit(Tx.transact(space.worker([any], Effect.succeed)))
    assert.include(String(exit), "A worker can't run inside a transaction")
  }).pipe(Effect.provide(Store.layerMemory))
)
