/** Runs each row of `table.ts` for queue items, tuples and jobs, with local and with remote handles. */
import { describe, expect, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { expectedIn } from "../rows.ts"
import { Backlog, columns } from "./Backlog.ts"
import { table } from "./table.ts"

describe.each(Object.entries(table))("%s", (name, row) => {
  const cells = columns.flatMap((column) => {
    const cell = expectedIn(column, row)
    return cell === undefined ? [] : [{ column, ...cell }]
  })
  // Local jobs have code of their own. The other columns of a side share most of theirs, so the rows take turns.
  const some = [
    ...Map.groupBy(cells, ({ column: { kind, side } }) => `${side} ${side === "local" && kind === "jobs"}`).values()
  ]
  for (const { column, expected, reasons } of isFullScale ? cells : some.map((all) => all[name.length % all.length]!))
    it(`${column.kind}, ${column.side}${reasons}`, async () => {
      expect(await new Backlog(column, row.options?.(column.kind)).play(row.play)).toEqual(expected)
    })
})
