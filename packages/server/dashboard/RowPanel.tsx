/** The rows of a queue, a tuple space, a topic or another list with their buttons, and the panel that shows one whole. */
import * as Record from "effect/Record"
import { useRef } from "preact/hooks"

import { causesOf, type Row, type Section } from "../src/protocol/operators/AdminResponses.ts"
import { indented, quoted, text } from "./format.ts"
import { Action, Alert, type Column, Empty, Facts, PagedTable, Panel, unchanged } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { markedColumnsOf, namesAmong } from "./rows.tsx"
import { useValues, Values } from "./secrets.tsx"

interface Place {
  readonly collection: string
  readonly section: Section
}

const lastErrorOf = ({ cells: { error } }: Row): string =>
  error === undefined ? "" : `\nLast error: ${quoted(causesOf(text(error))[0]!)}`

const RowButtons = ({ collection, name, row, section }: Place & { readonly row: Row; readonly name: string }) => (
  <>
    {section.actions.map((action) => (
      <Action
        key={action}
        target={row.id}
        confirm={action === "remove" ? `Remove ${name} permanently?${lastErrorOf(row)}` : undefined}
        run={(admin) =>
          admin["Admin.change"]({ collection, section: section.name, id: row.id, action, version: row.version })
        }
        done={(wasThere) =>
          !wasThere ? unchanged("It was already gone.") : `${action === "retry" ? "Requeued" : "Removed"} ${name}.`
        }
      >
        {action === "retry" ? "Retry" : "Remove"}
      </Action>
    ))}
  </>
)

interface TableProps extends Place {
  readonly rows: ReadonlyArray<Row>
  readonly here: Params
  readonly next: string | undefined
  readonly empty: string
}

export const RowTable = ({ collection, section, ...page }: TableProps) => {
  const nameOf = namesAmong(page.rows)
  const buttons: Column<Row> = {
    title: "",
    class: "number actions pinned",
    cell: (row) => <RowButtons collection={collection} section={section} row={row} name={nameOf(row)} />
  }
  return (
    <PagedTable
      {...page}
      view="data"
      columns={[...markedColumnsOf(page.rows), ...(section.actions.length === 0 ? [] : [buttons])]}
      keyOf={({ id }) => id}
      linkOf={({ id }) => link("data", { ...page.here, entry: id })}
    />
  )
}

const Details = ({ isListed, row, ...place }: Place & { readonly row: Row; readonly isListed: boolean }) => {
  const { error, ...cells } = row.cells
  return (
    <>
      <Alert tone="warn">{isListed ? undefined : "It has left this list."}</Alert>
      <Facts facts={Record.map(cells, text)} />
      {isListed && place.section.actions.length > 0 && (
        <p class="buttons">
          <RowButtons {...place} row={row} name={namesAmong([row])(row)} />
        </p>
      )}
      {error !== undefined && [
        <h3 key="title">Last error</h3>,
        <pre key="error" class="bad">
          {text(error)}
        </pre>
      ]}
      {Object.entries(row.fields).map(([name, value]) => [
        <h3 key={name} class="capital">
          {name}
        </h3>,
        <pre key={`${name}:`}>{typeof value === "string" ? value : indented(value)}</pre>
      ])}
    </>
  )
}

export const RowPanel = ({ here, id, ...place }: Place & { readonly id: string; readonly here: Params }) => {
  const { collection, section } = place
  // New messages push a message off its page, but a search for its id finds it.
  const search = section.name === "messages" ? id : here.search
  const question = { collection, section: section.name, cursor: here.cursor, search, id }
  const result = useValues(question, (admin, asked) => admin["Admin.row"](asked))
  // A consumer may take the item while somebody reads it. It stays on screen, but not once its secrets should be hidden.
  const last = useRef<{ readonly row: Row; readonly isRevealed: boolean }>(undefined)
  if (result.value) last.current = { row: result.value, isRevealed: result.isRevealed }
  const row = last.current?.isRevealed === result.isRevealed ? last.current.row : undefined
  return (
    <Panel title={`${collection}: ${section.name}`} back={link("data", here)}>
      <Values result={result}>
        {(found) =>
          row === undefined ? (
            <Empty>It has left this list.</Empty>
          ) : (
            <Details {...place} row={row} isListed={found !== null} />
          )
        }
      </Values>
    </Panel>
  )
}
