/** Shows the rows of a collection: their columns, and the links to their pages. */
import type { Row } from "../src/protocol/operators/AdminResponses.ts"
import { fieldOrder } from "./fieldOrder.ts"
import { inList, isRecord, isTime, quoted, text } from "./format.ts"
import { identifyingFirst, summaryAmong } from "./naming.ts"
import { Badge, Causes, type Column, PagedTable, Short } from "./parts.tsx"
import { link, type Params } from "./route.ts"

/** Without a key, people know a row only by its fields. */
const hasKeys = (rows: ReadonlyArray<Row>): boolean => rows.some(({ cells }) => "key" in cells)

const fieldsIn = (rows: ReadonlyArray<Row>): ReadonlyArray<string> =>
  hasKeys(rows) ? fieldOrder(rows) : identifyingFirst(rows.map(({ fields }) => fields))

const columnsIn = (rows: ReadonlyArray<Row>, group: "cells" | "fields"): ReadonlyArray<Column<Row>> =>
  (group === "fields" ? fieldsIn(rows) : [...new Set(rows.flatMap((row) => Object.keys(row.cells)))]).map((title) => {
    const valueIn = (row: Row) => (Object.hasOwn(row[group], title) ? row[group][title] : undefined)
    const isNumber = title !== "key" && rows.every((row) => ["number", "undefined"].includes(typeof valueIn(row)))
    if (group === "cells" && title === "error")
      return { title, class: "wide error stored", cell: (row) => <Causes failure={text(valueIn(row))} /> }
    const summary = summaryAmong(rows.map(valueIn))
    return {
      title,
      class: `${isNumber ? "number" : "value"} stored${group === "cells" && title === "deliveries" ? " extra" : ""}`,
      cell: (row) => {
        const value = valueIn(row)
        return isTime(value) ? (
          <time title={value}>{text(value)}</time>
        ) : (
          <Short
            text={(isRecord(value) && !hasKeys(rows) ? summary(value) : inList(value)) || (title === "key" ? '""' : "")}
          />
        )
      }
    }
  })

const columnsOf = (rows: ReadonlyArray<Row>): ReadonlyArray<Column<Row>> => {
  const [cells, fields] = [columnsIn(rows, "cells"), columnsIn(rows, "fields")]
  // An item has no key, so people know it by its value. An error must not push all of that off a phone's screen.
  const leading = cells.some(({ title }) => title === "error") ? 1 : 0
  return [...fields.slice(0, leading), ...cells, ...fields.slice(leading)]
}

const mark: Column<Row> = {
  title: "handlers",
  class: "stored",
  cell: ({ failsIn }) => failsIn && <Badge tone="bad">fails in {failsIn.join(", ")}</Badge>
}

/** Like `columnsOf`. A message on which a handler fails has a mark beside its id. */
export const markedColumnsOf = (rows: ReadonlyArray<Row>): ReadonlyArray<Column<Row>> =>
  rows.some(({ failsIn }) => failsIn !== undefined) ? columnsOf(rows).toSpliced(1, 0, mark) : columnsOf(rows)

const valueOf = ({ cells, fields }: Row): unknown =>
  cells["element"] ?? cells["key"] ?? (Object.keys(fields).join() === "value" ? fields["value"] : fields)

/** Returns a function that names one of these rows in a question or a notice. */
export const namesAmong = (rows: ReadonlyArray<Row>): ((row: Row) => string) => {
  const summary = summaryAmong(rows.map(valueOf))
  return (row) => {
    const [{ message, subscription }, value] = [row.cells, quoted(summary(valueOf(row)))]
    const name = message === undefined ? value : `message ${text(message)} (${value})`
    return subscription === undefined ? name : `${name} of ${text(subscription)}`
  }
}

/** Entries of a map. Each leads to its panel. */
export const EntryTable = ({
  empty,
  here,
  next,
  rows
}: {
  readonly rows: ReadonlyArray<Row>
  readonly here: Params
  readonly next?: string | undefined
  readonly empty: string
}) => (
  <PagedTable
    view="data"
    here={here}
    next={next}
    rows={rows}
    columns={columnsOf(rows)}
    // An entry occurs once for each of its index keys.
    keyOf={({ id }, i) => `${i} ${id}`}
    linkOf={({ id }) => link("data", { ...here, entry: id })}
    empty={empty}
  />
)
