/** What a server does with the calls of a client that does not read its responses. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { assert, it } from "@effect/vitest"
import { answerWhenRead, UntilRead } from "../../src/serve/backpressure.ts"

it.effect.each([
  ["a read waits before it runs, and its result is not kept", true, [1, 3, 4]],
  ["a write waits before it runs, and runs once", false, [1, 2, 3]]
] as const)("%s", ([, isRead, expected]) =>
  Effect.gen(function* () {
    const room = Latch.makeUnsafe(true)
    const store = Latch.makeUnsafe()
    let runs = 0
    const call = Effect.suspend(() => Effect.as(store.await, ++runs))
    const start = answerWhenRead(call, isRead).pipe(
      Effect.provideService(UntilRead, () => (room.isOpen() ? undefined : room.await)),
      Effect.forkChild({ startImmediately: true })
    )
    const first = yield* Effect.tap(Effect.andThen(store.open, Effect.flatMap(start, Fiber.join)), store.close)
    const running = yield* start
    yield* room.close
    const late = yield* start
    yield* Effect.andThen(store.open, Effect.replicateEffect(Effect.yieldNow, 5))
    assert.deepStrictEqual([runs, running.pollUnsafe(), late.pollUnsafe()], [2, undefined, undefined])
    yield* room.open
    const rest = yield* Fiber.joinAll([running, late])
    assert.deepStrictEqual(
      [first, ...rest].toSorted((a, b) => a - b),
      [...expected]
    )
  })
)
