/**
 * No operation on a collection or a tuple space has worse than linear cost. For each row of `table.ts`, the test counts
 * the operation's reads, its accesses to a value's bytes (`looks`), its decodes and its calls of user functions, on n
 * items and on 8n. `complete.test.ts` compares the rows with the API.
 */
import { expect, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { callers, measure, stores } from "./measure.ts"
import type { Row } from "./rows.ts"
import { table } from "./table.ts"

/** At full size, operations need several pages and steps. */
const n = isFullScale ? 1200 : 16

/**
 * The maximum cost for 8n items, given the cost for n. With pages that double, an item may cost twice as much at one
 * size as at another. And some work begins only above a certain size.
 */
const allowed: Record<Row["growth"], (cost: number) => number> = {
  constant: (cost) => 1.5 * cost + 16,
  linear: (cost) => 16 * cost + 2 * 8 * n
}

for (const row of table) {
  it(`${row.name} has at most ${row.growth} cost`, async () => {
    for (const [where, connect] of Object.entries(stores)) {
      for (const [how, call] of Object.entries(callers)) {
        const [small, large] = [await measure(row, n, connect, call), await measure(row, 8 * n, connect, call)]
        for (const count of ["reads", "looks", "decodes", "calls"] as const) {
          const message = `${count} ${where}, ${how}, after ${small[count]} for an eighth`
          expect(large[count], message).toBeLessThanOrEqual(allowed[row.growth](small[count]))
        }
      }
    }
  })
}
