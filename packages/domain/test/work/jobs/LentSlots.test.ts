/**
 * Tests `LentSlots`, by which a waiting handler (a lender) lends its worker slot to another job. Workflow tests would
 * reach these cases only at a large scale, or by luck.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { LentSlots, maxLentSlots } from "../../../src/work/jobs/worker/LentSlots.ts"

const slotsOf = (isOpen: boolean) =>
  new LentSlots({
    notify: () => {},
    untilStopped: Effect.never,
    untilLimited: Effect.never,
    untilUnpaused: Effect.void,
    isOpen: Effect.succeed(isOpen),
    mayKeep: () => true
  })

const begin = Effect.forkChild({ startImmediately: true })

it.effect("`lend` is refused at maxLentSlots, until another lender ends", () =>
  Effect.gen(function* () {
    const slots = slotsOf(true)
    const [first] = yield* Effect.replicateEffect(begin(slots.lend(Effect.never)), maxLentSlots)
    assert.isFalse(yield* slots.lend(Effect.never))
    assert.isTrue(yield* slots.lend(Effect.void, Effect.never), "a pinned handler keeps its slot")
    yield* Fiber.interrupt(first!)
    yield* begin(slots.lend(Effect.never))
    assert.strictEqual(slots.size, maxLentSlots)
  })
)

it.effect("a lender gets no slot back in a paused queue, even before it is notified of the pause", () =>
  Effect.gen(function* () {
    const slots = slotsOf(false)
    const lender = yield* begin(slots.lend(Effect.void))
    assert.strictEqual(slots.giveBack(1, true), 0)
    assert.isFalse(yield* Fiber.join(lender))
  })
)
