/** The tests of this folder. `.ci/run` has time only for a sample, and leaves the rest to `--all`. */
import { describe, expect, it } from "vitest"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { expectedIn } from "../rows.ts"
import type { Column } from "../Site.ts"
import { Backlog, columns } from "./Backlog.ts"
import { faultsOf, playHistory } from "./history.ts"
import { table } from "./table.ts"

/**
 * Local jobs have code of their own. The other columns of a side share most of theirs, so they take turns. The remote
 * ones cost the most, and skip every other turn.
 */
const sampleOf = (all: ReadonlyArray<Column>, turn: number): ReadonlyArray<Column | undefined> => {
  const remote = all.filter(({ side }) => side === "remote")
  const slots = all.filter(({ kind, side }) => side === "local" && kind !== "jobs")
  const jobs = all.find(({ kind, side }) => side === "local" && kind === "jobs")
  return [jobs, slots[turn % slots.length], remote[turn % (2 * remote.length)]]
}

/** Runs each row of `table.ts`, and random histories (`history.ts`). */
export const prefetchSuite = (part: "sample" | "rest"): void => {
  for (const [name, row] of Object.entries(table)) {
    const all = columns.filter((column) => expectedIn(column, row) !== undefined)
    const sample = sampleOf(all, name.length)
    for (const column of all.filter((each) => sample.includes(each) === (part === "sample"))) {
      const { expected, reasons } = expectedIn(column, row)!
      it(`${name}: ${column.kind}, ${column.side}${reasons}`, async () => {
        expect(await new Backlog(column, row.options?.(column.kind)).play(row.play)).toEqual(expected)
      })
    }
  }

  const firstSeed = chooseSeed()
  const moreSeeds = Array.from({ length: isFullScale ? 40 : 3 }, (_, i) => firstSeed + 1 + i)
  describe.each(columns)("$kind, $side", (column) => {
    const seeds = part === "sample" ? [firstSeed] : moreSeeds
    it.for(seeds)("each fault hits held work, and breaks no promise, with seed %i", async (seed) => {
      const { broken, reached } = await playHistory(column, seed)
      expect(broken).toEqual([])
      expect(reached.toSorted()).toEqual(faultsOf(column).toSorted())
    })
  })
}
