/** Many fibers take from one queue, on a store with latency. They share commits instead of waiting for each other. */
import * as Effect from "effect/Effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as FaultyBackend from "../../testing/FaultyBackend.ts"
import * as ConcurrentTakers from "../support/internal/ConcurrentTakers.ts"
import * as Sim from "../../testing/Sim.ts"

/** Items taken in a simulated second. */
const run = async (fibers: number, rounds: number) => {
  const faults = FaultyBackend.make({ seed: 1, rates: { delayRequest: 1 }, maxDelay: 9 })
  const sim = Sim.make({ seed: 1 })
  const cost = await sim.run(
    Effect.provide(ConcurrentTakers.measureTakes(fibers, rounds), Store.layer(faults.layer(MemoryBackend.layer())))
  )
  return { ...cost, rate: (fibers * rounds * 1000) / sim.elapsedMillis }
}

it("64 takers are served 20 times as fast as one", async () => {
  const one = await run(1, 32)
  const crowd = await run(64, 32)
  expect(crowd.rate / one.rate).toBeGreaterThan(20)
  expect(crowd.attemptsPerItem).toBeLessThan(1.5)
})
