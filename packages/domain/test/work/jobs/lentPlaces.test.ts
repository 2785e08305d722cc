/** The cases of `LentPlaces` that a workflow reaches only at a great size, or by luck. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { LentPlaces, maxLentPlaces } from "../../../src/work/jobs/worker/LentPlaces.ts"

const placesOf = (isOpen: boolean) =>
  new LentPlaces({
    notify: () => {},
    untilStopped: Effect.never,
    untilLimited: Effect.never,
    untilUnpaused: Effect.void,
    isOpen: Effect.succeed(isOpen)
  })

const begin = Effect.forkChild({ startImmediately: true })

it.effect("a worker refuses a lender beyond maxLentPlaces, until another has gone", () =>
  Effect.gen(function* () {
    const places = placesOf(true)
    const [first] = yield* Effect.replicateEffect(begin(places.lend(Effect.never)), maxLentPlaces)
    assert.isFalse(yield* places.lend(Effect.never))
    assert.isTrue(yield* places.lend(Effect.void, Effect.never), "a pinned handler keeps its place")
    yield* Fiber.interrupt(first!)
    yield* begin(places.lend(Effect.never))
    assert.strictEqual(places.size, maxLentPlaces)
  })
)

it.effect("a lender does not go on after a pause of which its watch has not heard yet", () =>
  Effect.gen(function* () {
    const places = placesOf(false)
    const lender = yield* begin(places.lend(Effect.void))
    assert.strictEqual(places.giveBack(1, true), 0)
    assert.isFalse(yield* Fiber.join(lender))
  })
)
