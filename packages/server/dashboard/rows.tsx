/** Shows the rows of a collection: their columns, and the links to their pages. */
import type { Row } from "../src/protocol/operators/AdminResponses.ts"
import { fieldOrder } from "./fieldOrder.ts"
import { inList, isTime, text } from "./format.ts"
import { type Column, Pages, Short, Table } from "./parts.tsx"
import { link, type Params } from "./route.ts"

const columnsIn = (rows: ReadonlyArray<Row>, group: "cells" | "fields"): ReadonlyArray<Column<Row>> =>
  (group === "fields" ? fieldOrder(rows) : [...new Set(rows.flatMap((row) => Object.keys(row.cells)))]).map((title) => {
    const valueIn = (row: Row) => (Object.hasOwn(row[group], title) ? row[group][title] : undefined)
    const isNumber = title !== "key" && rows.every((row) => ["number", "undefined"].includes(typeof valueIn(row)))
    if (group === "cells" && title === "error")
      return { title, class: "wide error stored", cell: (row) => <span class="bad">{text(valueIn(row))}</span> }
    return {
      title,
      class: `${isNumber ? "number" : "value"} stored${group === "cells" && title === "deliveries" ? " extra" : ""}`,
      cell: (row) => {
        const value = valueIn(row)
        return isTime(value) ? (
          <time title={value}>{text(value)}</time>
        ) : (
          <Short text={inList(value) || (title === "key" ? '""' : "")} />
        )
      }
    }
  })

export const columnsOf = (rows: ReadonlyArray<Row>): ReadonlyArray<Column<Row>> => {
  const [cells, fields] = [columnsIn(rows, "cells"), columnsIn(rows, "fields")]
  // An item has no key, so people know it by its value. An error must not push all of that off a phone's screen.
  const leading = cells.some(({ title }) => title === "error") ? 1 : 0
  return [...fields.slice(0, leading), ...cells, ...fields.slice(leading)]
}

/** Entries of a map. Each leads to its panel. */
export const EntryTable = ({
  empty,
  here,
  rows
}: {
  readonly rows: ReadonlyArray<Row>
  readonly here: Params
  readonly empty: string
}) => (
  <Table
    rows={rows}
    columns={columnsOf(rows)}
    // An entry occurs once for each of its index keys.
    keyOf={({ id }, i) => `${i} ${id}`}
    linkOf={({ id }) => link("data", { ...here, entry: id })}
    empty={empty}
  />
)

export const RowPages = ({ here, next }: { here: Params; next: string | undefined }) => (
  <Pages
    first={here.cursor && link("data", { ...here, cursor: undefined })}
    next={next && link("data", { ...here, cursor: next })}
  />
)
