/**
 * Random histories of jobs with delays, priorities, groups, flows, shared ids, limits, time limits, cancels and pauses,
 * while workers are killed and interrupted, clocks are wrong and jump, and the store is slow. `History.ts` checks them
 * against a model. It plays 50 by default, and 20,000 with `WEFT_SCALE=full`. `WEFT_SEED` and `WEFT_HISTORIES` choose a
 * range of seeds.
 */
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import { expect, it } from "vitest"
import * as Sessions from "../../../../src/data/sessions/Sessions.ts"
import { chooseSeed } from "../../../../testing/Prng.ts"
import { Sim } from "../../../../testing/Sim.ts"
import { Conditions, leaseMillis } from "./Conditions.ts"
import { History } from "./History.ts"
import { isFullScale } from "../../../../testing/scale.ts"

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 20_000 : 50))
const first = chooseSeed()
/** Seeds that have found a bug which the default run misses. 1431: the clock goes back between a take and its start. */
const knownSeeds = process.env["WEFT_HISTORIES"] === undefined ? [1431] : []
/** A long run continues after a fault, until this many histories have had one. */
const maxFaulty = Number(process.env["WEFT_MAX_FAULTY"] ?? 20)

it(
  `no job is lost, or runs early, out of its order, beyond a limit or before its children, in ${count} histories`,
  { timeout: 7_200_000 },
  async () => {
    let faulty = 0
    for (const seed of [...knownSeeds, ...Array.from({ length: count }, (_, i) => first + i)]) {
      if (faulty >= maxFaulty) break
      const history = new History(seed)
      const played = history.play.pipe(
        Effect.provideService(Sessions.Lease, leaseMillis),
        Effect.provide(Logger.layer([]))
      )
      const { faults } = history.reference
      await new Sim({ seed, idleIterations: 1 }).run(played).catch((error: unknown) => faults.push(String(error)))
      const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 WEFT_CLOCKS=${new Conditions(seed).clocks} npx vitest run jobs/model`
      if (faults.length > 0) faulty++
      expect.soft(faults, `${history.log.join("\n")}\nreplay: ${replay}`).toEqual([])
      if ((seed - first) % 1000 === 999) console.log(`${seed - first + 1} of ${count} histories`)
    }
  }
)
