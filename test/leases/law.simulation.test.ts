/**
 * Queue items, tuples and jobs must behave alike while they are leased. Runs each row of `table.ts` (a situation and
 * its expected result) in each column of `Site.ts` (a kind of work, a way to take it, and a local or remote handle).
 */
import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import { type Column, columns, Site } from "./Site.ts"
import { handlers, starts } from "./handlers.ts"
import type { Difference, Row } from "./rows.ts"
import { table } from "./table.ts"
import { workers } from "./workers.ts"

const appliesTo = (column: Column, { where }: Difference) =>
  Object.entries(where).every(([field, wanted]) => column[field as keyof Column] === wanted)

const rowsOf = (rows: Record<string, Row>, way?: string) =>
  Object.entries(rows).map(([name, row]) => [name, row, way] as const)

const rows = [
  ...rowsOf({ ...table, ...handlers(starts.process) }),
  ...rowsOf({ ...workers, ...handlers(starts.worker) }, "worker")
]

describe.each(rows)("%s", (_, { differences = [], expected, hasScopes, options = {}, play }, way) => {
  for (const column of columns) {
    if (column.way === "takeLeased" && hasScopes !== true) continue
    const applicable = differences.filter((difference) => appliesTo(column, difference))
    if (applicable.some(({ gives }) => gives === "does not apply")) continue
    const reasons = applicable.map(({ because }) => `. Differs, because ${because}`).join("")
    it(`${column.kind}, ${way ?? column.way}, ${column.side}${reasons}`, async () => {
      const site = new Site(column, options)
      const observed = await site.play(Effect.gen(() => play(site)))
      expect(observed).toEqual(Object.assign({}, expected, ...applicable.map(({ gives }) => gives)))
    })
  }
})
