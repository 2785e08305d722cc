/**
 * `maxUserTurns` limits the turns on hot keys that one user holds or waits for. A caller chooses its client ids, so one
 * connection could otherwise ask for any number. The clock is frozen unless a test advances it.
 */
import { expect, it } from "@effect/vitest"
import { Array, Effect, Fiber } from "effect"
import { TestClock } from "effect/testing"
import { maxUserTurns, turnLeaseMillis } from "@weft/domain/core/commits/Turns"
import { withTurns } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { withOwnIds } from "../../src/auth/withOwnIds.ts"

it.effect.each([
  { name: "waits for", keyOf: () => "cart" },
  { name: "holds", keyOf: (i: number) => `cart ${i}` }
])("a user who $name too many turns gets no more until one has ended, and others get theirs", ({ keyOf }) =>
  Effect.gen(function* () {
    const admin = yield* withTurns(MemoryBackend.make())
    const [greedy, other] = [withOwnIds(admin, "greedy"), withOwnIds(admin, "other")]
    const ask = (store: typeof admin, client: string, ...keys: ReadonlyArray<string>) =>
      Effect.map(store.read({ keys: [], ranges: [], turn: { client, keys } }), ({ hasTurn }) => hasTurn)
    const flood = yield* Effect.forEach(Array.range(1, maxUserTurns), (i) =>
      Effect.forkChild(ask(greedy, `${i}`, keyOf(i)), { startImmediately: true })
    )
    expect(yield* ask(greedy, "a", "a")).toBe(false)
    expect([yield* ask(other, "b", "b"), yield* ask(admin, "c", "c")]).toEqual([true, true])

    // At the limit, a client can still exchange its turn for another one, or end it.
    expect(yield* ask(greedy, "1", "d")).toBe(true)
    yield* ask(greedy, "1")
    expect([yield* ask(greedy, "e", "e"), yield* ask(greedy, "f", "f")]).toEqual([true, false])

    yield* Fiber.interruptAll(flood.toReversed())
    yield* TestClock.adjust(turnLeaseMillis)
    for (const key of "ghij") expect(yield* ask(greedy, key, key)).toBe(true)
  })
)
