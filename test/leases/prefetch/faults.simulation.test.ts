/** Random histories of workers that prefetch (`history.ts`). */
import { describe, expect, it } from "vitest"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { columns } from "./Backlog.ts"
import { faultsOf, playHistory } from "./history.ts"

const firstSeed = chooseSeed()
const seeds = Array.from({ length: isFullScale ? 40 : 1 }, (_, i) => firstSeed + i)

describe.each(columns)("$kind, $side", (column) => {
  it.for(seeds)("each fault hits held work, and breaks no promise, with seed %i", async (seed) => {
    const { broken, reached } = await playHistory(column, seed)
    expect(broken).toEqual([])
    expect(reached.toSorted()).toEqual(faultsOf(column).toSorted())
  })
})
