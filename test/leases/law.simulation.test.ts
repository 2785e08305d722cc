/**
 * Queue items, tuples and jobs must behave alike while they are leased. Runs each row of `table.ts` (a situation and
 * its expected result) in each column of `Site.ts` (a kind of work, a way to take it, and a local or remote handle).
 */
import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import { columns, Site } from "./Site.ts"
import { handlers, starts } from "./handlers.ts"
import { expectedIn, type Row } from "./rows.ts"
import { table } from "./table.ts"
import { workers } from "./workers.ts"

const rowsOf = (rows: Record<string, Row>, way?: string) =>
  Object.entries(rows).map(([name, row]) => [name, row, way] as const)

const rows = [
  ...rowsOf({ ...table, ...handlers(starts.process) }),
  ...rowsOf({ ...workers, ...handlers(starts.worker) }, "worker")
]

describe.each(rows)("%s", (_, row, way) => {
  for (const column of columns) {
    const cell = expectedIn(column, row)
    if (cell === undefined || (column.way === "takeLeased" && row.hasScopes !== true)) continue
    it(`${column.kind}, ${way ?? column.way}, ${column.side}${cell.reasons}`, async () => {
      const site = new Site(column, row.options ?? {})
      expect(await site.play(Effect.gen(() => row.play(site)))).toEqual(cell.expected)
    })
  }
})
