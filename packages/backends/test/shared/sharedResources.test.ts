/** `SharedResources` lets stores share a connection or client, and closes it after its last user. */
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Latch, Redacted, Scope } from "effect"
import { SharedResources } from "../../src/internal/shared/SharedResources.ts"

const counting = () => {
  const counts = { opened: 0, closed: 0 }
  const open = Effect.acquireRelease(
    Effect.sync(() => ++counts.opened),
    () => Effect.sync(() => counts.closed++)
  )
  return { counts, open, resources: new SharedResources<number, string>() }
}

it.effect("equal keys share a resource until its last user has left, but different passwords don't", () =>
  Effect.gen(function* () {
    const { counts, open, resources } = counting()
    const first = yield* Scope.make()
    yield* Effect.scoped(
      Effect.gen(function* () {
        yield* Scope.provide(resources.use(["a", { ca: "x" }], open), first)
        assert.strictEqual(yield* resources.use(["a", { ca: "x" }], open), 1)
        yield* Scope.close(first, Exit.void)
        assert.deepStrictEqual(counts, { opened: 1, closed: 0 })
        yield* resources.use([Redacted.make("one")], open)
        yield* resources.use([Redacted.make("two")], open)
      })
    )
    assert.deepStrictEqual(counts, { opened: 3, closed: 3 })
  })
)

it.effect("a failed acquisition is not cached, and an acquisition survives its first user's interruption", () =>
  Effect.gen(function* () {
    const { counts, open, resources } = counting()
    yield* Effect.flip(resources.use(["a"], Effect.andThen(open, Effect.fail("no"))))
    assert.deepStrictEqual(counts, { opened: 1, closed: 1 })
    const latch = yield* Latch.make()
    const user = Effect.forkChild(Effect.scoped(resources.use(["a"], latch.whenOpen(open))), { startImmediately: true })
    const [first, second] = [yield* user, yield* user]
    yield* Fiber.interrupt(first)
    yield* latch.open
    assert.strictEqual(yield* Fiber.join(second), 2)
    assert.deepStrictEqual(counts, { opened: 2, closed: 2 })
  })
)
