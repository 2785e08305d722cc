/** Interrupting many queued commits while the store does not respond takes linear time. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { later, number, raw } from "./support.ts"

const count = 300

it("withdrawing a queued commit does not scan all other queued commits", async () => {
  const mayRespond = Deferred.makeUnsafe<void>()
  const backend = later(MemoryBackend.make())
  const silent = {
    ...backend,
    // So only one batch is in flight.
    hasWriterLease: () => true,
    commit: (requests: Parameters<typeof backend.commit>[0]) =>
      Effect.andThen(Deferred.await(mayRespond), backend.commit(requests))
  }
  await Effect.gen(function* () {
    const { engine } = yield* Store
    const groupCommit = engine.groupCommit!
    const update = (key: string) => Effect.forkChild(raw.run((tx) => tx.set(key, tx.get(key) ?? number(0))))
    const first = yield* update("first")
    while (engine.stats.batches === 0) yield* Effect.sleep(1)
    const waiting = yield* Effect.forEach(
      Array.from({ length: count }, (_, i) => `key ${i}`),
      update
    )
    while (groupCommit.openCount <= count) yield* Effect.sleep(1)
    let looks = 0
    for (const pending of groupCommit["queue"]) {
      let { reads } = pending
      Object.defineProperty(pending, "reads", {
        get: () => {
          looks++
          return reads
        },
        set: (next: typeof reads) => {
          reads = next
        }
      })
    }
    yield* Fiber.interruptAll(waiting)
    expect(groupCommit.openCount).toBe(1)
    expect(looks).toBeLessThan(10 * count)
    yield* Deferred.succeed(mayRespond, undefined)
    yield* Fiber.join(first)
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, silent))), Effect.runPromise)
})
