/**
 * Latency under open-loop load: calls arrive at random times, whether earlier ones have ended or not. Runs each
 * operation of `table.ts` on each connection of `stores.ts`. A closed loop would hide a mechanism that waits for a
 * pause, or that serves callers one at a time. Here the backlog of such a mechanism would grow.
 */
import { describe, expect, it } from "vitest"
import { replayVariables, slack } from "@weft/domain/test/luck"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { type Load, measure } from "./measure.ts"
import { ways } from "./stores.ts"
import { table } from "./table.ts"

const seed = chooseSeed()

/** The calls of each load arrive for at least 60 round trips. */
const loads: ReadonlyArray<Load> = [
  { processes: 1, callsPerRoundTrip: 0.25, calls: 15 },
  { processes: 1, callsPerRoundTrip: 4, calls: 240 },
  { processes: 3, callsPerRoundTrip: 1.5, calls: 90 }
]

for (const [where, way] of Object.entries(ways))
  describe(where, () => {
    for (const [name, row] of Object.entries(table)) {
      if ((way.isTyped && row.isLocal) || (!isFullScale && way.rows?.includes(name) === false)) continue
      const { maxProcesses = Infinity } = row
      const maxRoundTrips = (row.maxRoundTrips ?? 20) * slack
      it(`${name}: the p90 is at most ${maxRoundTrips} round trips`, async () => {
        for (const load of loads.filter(({ processes }) => processes <= maxProcesses)) {
          const sorted = (await measure(way, row, load, seed)).toSorted((a, b) => a - b)
          const p90 = sorted[Math.floor(0.9 * sorted.length)]
          expect(p90, `${JSON.stringify(load)}. Replay: ${replayVariables(seed)}`).toBeLessThanOrEqual(maxRoundTrips)
        }
      })
    }
  })

describe("no take starves", () => {
  const longest = async (name: string, load: Load) =>
    Math.max(...(await measure(ways["without a cache"]!, table[name]!, load, seed)))

  it(`while items are offered to a nearly empty queue (${replayVariables(seed)})`, async () =>
    expect(await longest("queue.offer to takers", { processes: 1, callsPerRoundTrip: 2, calls: 800 })).toBeLessThan(
      30 * slack
    ))

  it(`while its own process reserves items (${replayVariables(seed)})`, async () =>
    expect(await longest("queue.poll", { processes: 3, callsPerRoundTrip: 8, calls: 800 })).toBeLessThan(60 * slack))
})
