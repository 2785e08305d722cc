/**
 * Random nested transactions (`runBranches`), on a store whose responses come late, out of order and after repeated
 * requests.
 */
import * as Effect from "effect/Effect"
import { describe, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { runBranches } from "../../support/collections/branchLaws.ts"
import * as Sim from "../../../testing/Sim.ts"
import * as Setups from "./support/storeSetups.ts"
import { replay, scale, seedOf } from "./support/scale.ts"

describe("a failed branch of a transaction rolls back only its own writes", () => {
  for (const setup of [Setups.byBatches, Setups.delayed]) {
    it(setup.name, { timeout: scale(120_000, 3_600_000) }, async () => {
      const seed = seedOf(1)
      const store = setup.store(MemoryBackend.make(), seed)
      await Sim.make({ seed })
        .run(Effect.provide(runBranches(seed, scale(150, 20_000)), store) as Effect.Effect<void>)
        .catch((cause: unknown) => {
          throw new Error(replay("branches.test.ts", seed), { cause })
        })
    })
  }
})
