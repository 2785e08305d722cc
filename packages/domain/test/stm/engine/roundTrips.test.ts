/** How many requests the reads of a transaction take, in simulated time. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { priorityPrefix } from "../../../src/core/commits/Footprint.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Sim from "../../../testing/Sim.ts"
import { later, raw } from "../support.ts"

type Work = Effect.Effect<unknown, StoreError, Store>

/** Counts the reads of a transaction. Its body can run work in another process. */
const readsOf = async (body: (elsewhere: (work: Work) => Work) => Work): Promise<number> => {
  const store = later(MemoryBackend.make())
  let reads = 0
  const read: typeof store.read = (request) => {
    // After a commit of another process, the engine also reads who has priority.
    if (request.ranges[0]?.start !== priorityPrefix) reads++
    return Effect.delay(store.read(request), 2)
  }
  const open = (backend: typeof store) => Effect.provide(Store.layer(Layer.succeed(Backend, backend)))
  const elsewhere = (work: Work) => Effect.promise(() => Effect.runPromise(open(store)(work)))
  await Sim.make().run(open({ ...store, read })(Tx.transact(body(elsewhere))))
  return reads
}

const keys = Array.from({ length: 40 }, (_, i) => `k${i}`)
const concurrently = (work: (key: string) => Work) => Effect.forEach(keys, work, { concurrency: "unbounded" })

it("concurrent reads take one request", async () => {
  expect(await readsOf(() => concurrently(raw.get))).toBe(1)
  expect(await readsOf(() => Effect.andThen(raw.get("a"), concurrently(raw.get)))).toBe(2)
  expect(await readsOf(() => concurrently((key) => Tx.transact(raw.get(key))))).toBe(1)
  expect(await readsOf(() => concurrently((key) => raw.keys(key, `${key}z`, 3)))).toBe(1)
})

it("a retry takes one request for all that was read before", async () => {
  let attempts = 0
  const reads = await readsOf((elsewhere) =>
    Effect.gen(function* () {
      yield* Effect.forEach(keys, raw.get)
      yield* raw.keys("r", "s", 3)
      if (++attempts === 1) yield* elsewhere(raw.set("k7", 1))
      yield* raw.set("result", 1)
    })
  )
  expect([attempts, reads]).toEqual([2, 41 + 1])
})
