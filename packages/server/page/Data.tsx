/** The view "Data" of the web page. It lists the store's collections, and shows the contents of one as a table. */
import { useState } from "preact/hooks"
import type { CollectionStatus, Part, Row } from "../src/protocol/AdminRpcs.ts"
import { call, usePoll } from "./client.ts"
import { shortNumber, time } from "./format.ts"

const pageRows = 50

export const Data = ({ name, part }: { readonly name: string | undefined; readonly part: string | undefined }) => {
  const { problem, value: collections } = usePoll("collections", (admin) => admin["Admin.collections"]())
  const [filter, setFilter] = useState("")
  if (collections === undefined) return <p class="empty">{problem ?? "Loading…"}</p>
  if (collections.length === 0)
    return <p class="empty">The store has no collections yet. Each is here from its first write on.</p>
  const shown = collections.filter((each) => each.name.toLowerCase().includes(filter.toLowerCase()))
  const chosen = collections.find((each) => each.name === name)
  return (
    <div class="browser">
      <nav class="card" aria-label="Collections">
        <input
          type="search"
          placeholder="Filter"
          aria-label="Filter collections"
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
        <ul>
          {shown.map((each) => (
            <li key={each.name}>
              <a href={linkTo(each.name)} aria-current={each.name === name ? "page" : undefined}>
                <span>{each.name}</span>{" "}
                <small>
                  {each.kind}
                  {countOf(each)}
                </small>
              </a>
            </li>
          ))}
        </ul>
      </nav>
      {chosen === undefined ? (
        <p class="empty">Choose a collection.</p>
      ) : (
        <Collection key={chosen.name} collection={chosen} part={part} />
      )}
    </div>
  )
}

const linkTo = (name: string, part?: string): string =>
  `#data/${encodeURIComponent(name)}${part === undefined ? "" : `/${encodeURIComponent(part)}`}`

/** How much the first part contains, and how many jobs are dead, because those need attention. */
const countOf = ({ parts }: CollectionStatus): string => {
  const count = parts[0]?.count
  const dead = parts.find(({ name }) => name === "dead")?.count ?? 0
  return (count === undefined ? "" : ` · ${shortNumber(count)}`) + (dead === 0 ? "" : ` · ${shortNumber(dead)} dead`)
}

const Collection = ({
  collection,
  part
}: {
  readonly collection: CollectionStatus
  readonly part: string | undefined
}) => {
  const { name, parts, problem } = collection
  const chosen = parts.find((each) => each.name === part) ?? parts[0]
  return (
    <section class="card">
      <h2>{name}</h2>
      {parts.length < 2 ? null : (
        <nav class="tabs" aria-label="Parts">
          {parts.map((each) => (
            <a key={each.name} href={linkTo(name, each.name)} aria-current={each === chosen ? "page" : undefined}>
              {each.name}
              {each.count === undefined ? "" : ` ${shortNumber(each.count)}`}
            </a>
          ))}
        </nav>
      )}
      {chosen === undefined ? (
        <p class="empty">{problem}</p>
      ) : (
        <Rows key={chosen.name} collection={name} part={chosen} />
      )}
    </section>
  )
}

const Rows = ({ collection, part }: { readonly collection: string; readonly part: Part }) => {
  // The last row of each page before this one.
  const [before, setBefore] = useState<ReadonlyArray<string>>([])
  const [failed, setFailed] = useState<string>()
  const after = before.at(-1)
  const at = { collection, part: part.name }
  const {
    problem,
    refresh,
    value: rows
  } = usePoll(`${collection} ${part.name} ${after}`, (admin) =>
    admin["Admin.rows"]({ ...at, limit: pageRows, ...(after === undefined ? {} : { after }) })
  )
  if (rows === undefined) return <p class="empty">{problem ?? "Loading…"}</p>
  const change = (id: string, action: "retry" | "remove") => {
    if (action === "remove" && !confirm("Remove this row permanently?")) return
    void call((admin) => admin["Admin.change"]({ ...at, id, action })).then((problem) => {
      setFailed(problem)
      refresh()
    })
  }
  return (
    <>
      {(failed ?? problem) === undefined ? null : (
        <p role="alert" class="problem">
          {failed ?? problem}
        </p>
      )}
      {rows.length === 0 ? (
        <p class="empty">Nothing here.</p>
      ) : (
        <Table rows={rows} actions={part.actions} change={change} />
      )}
      <p class="pages">
        <button type="button" disabled={before.length === 0} onClick={() => setBefore(before.slice(0, -1))}>
          Back
        </button>
        <button type="button" disabled={rows.length < pageRows} onClick={() => setBefore([...before, rows.at(-1)!.id])}>
          More
        </button>
      </p>
    </>
  )
}

interface TableProps {
  readonly rows: ReadonlyArray<Row>
  readonly actions: Part["actions"]
  readonly change: (id: string, action: "retry" | "remove") => void
}

/** Up to this length, words stay whole. */
const maxWhole = 24

const Table = ({ actions, change, rows }: TableProps) => {
  const names = [...new Set(rows.flatMap(({ cells }) => Object.keys(cells)))]
  return (
    <div class="wide">
      <table class="rows">
        <thead>
          <tr>
            {names.map((name) => (
              <th key={name}>{name}</th>
            ))}
            {actions.length === 0 ? null : <th />}
          </tr>
        </thead>
        <tbody>
          {rows.map(({ cells, id }) => (
            <tr key={id}>
              {names.map((name) => {
                const shown = text(cells[name])
                return (
                  <td key={name} data-name={name}>
                    <code class={shown.length > maxWhole ? "long" : undefined}>{shown}</code>
                  </td>
                )
              })}
              {actions.length === 0 ? null : (
                <td class="actions">
                  {actions.map((action) => (
                    <button key={action} type="button" onClick={() => change(id, action)}>
                      {action === "retry" ? "Retry" : "Remove"}
                    </button>
                  ))}
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}

const isDate = /^\d{4}-\d\d-\d\dT[\d:.]+Z$/

const text = (value: unknown): string => {
  if (typeof value !== "string") return value === undefined ? "" : JSON.stringify(value)
  return isDate.test(value) ? time(new Date(value)) : value
}
