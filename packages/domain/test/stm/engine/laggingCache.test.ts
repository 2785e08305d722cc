/** A read cache that is cleared, and then gets a late reply, is older than the acknowledged commits of its process. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { ReadCache } from "../../../src/backend/ReadCache.ts"
import { keysWithin } from "../../../src/core/keys/Key.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { raw, toNumber } from "../support.ts"

const byRange = raw.run((tx) => toNumber(tx.range(keysWithin("x\0"))[0]?.value))

it.each([
  ["returns", raw.get("x\0k"), (x: number) => Effect.as(raw.get("other\0k"), x)],
  ["commits on", byRange, (x: number) => Effect.as(raw.set("copy\0k", x), x)]
])("no transaction %s a value that its process has overwritten before it began", (_, read, next) =>
  new Sim({ idleIterations: 1 }).run(
    Effect.gen(function* () {
      let back: Effect.Effect<void> = Effect.sleep(1)
      const backend = FarStore.remote(MemoryBackend.make(), { back: Effect.suspend(() => back) })
      const { run } = yield* FarStore.openProcess(backend, { reportInterval: 0 })
      // The cast is right for `FarStore.remote`.
      const cache = backend.readCache as ReadCache
      yield* run(raw.set("x\0k", 1))
      cache.clear()
      const arrives = Latch.makeUnsafe()
      back = arrives.await
      const late = yield* Effect.forkChild(run(read))
      yield* Effect.sleep(10)
      back = Effect.sleep(1)
      yield* run(raw.set("x\0k", 2))
      cache.clear()
      yield* Effect.andThen(arrives.open, Fiber.join(late))
      expect(yield* run(Tx.transact(Effect.flatMap(read, next)))).toBe(2)
    }).pipe(Effect.scoped, Effect.orDie)
  )
)
