/** The view "Data" of the web page. It lists the store's collections, and shows the contents of one as a table. */
import * as Effect from "effect/Effect"
import { useEffect, useRef } from "preact/hooks"
import type { By, Collection, Section, Row, Rows, Status } from "../src/protocol/operators/AdminAnswers.ts"
import { usePoll } from "./client.ts"
import { EntryPanel } from "./EntryPanel.tsx"
import { fieldOrder } from "./fieldOrder.ts"
import { count, duration, inList, isTime, text } from "./format.ts"
import { Named } from "./Named.tsx"
import { Action, Alert, Card, type Column, Empty, Heading, Loaded, Pages, Short, Table, Tabs } from "./parts.tsx"
import { go, link, type Params } from "./route.ts"
import { useValues, Values } from "./secrets.tsx"

/** Of many collections, the status has only the names. This asks for the rest of those that are shown. */
const useDetails = (collections: ReadonlyArray<Collection>): ReadonlyArray<Collection> => {
  const names = collections.filter(({ isOnlyName }) => isOnlyName === true).map(({ name }) => name)
  const { value } = usePoll(names, (admin) =>
    names.length === 0 ? Effect.succeed([]) : admin["Admin.collections"]({ names })
  )
  return collections.map((each) => value?.find(({ name }) => name === each.name) ?? each)
}

export const Collections = ({ collections, params }: Pick<Status, "collections"> & { readonly params?: Params }) => (
  <Named all={collections} view="data" params={params}>
    {(shown) => <CollectionTable collections={shown} />}
  </Named>
)

const CollectionTable = ({ collections }: Pick<Status, "collections">) => (
  <Table
    rows={useDetails(collections)}
    columns={[
      { title: "collection", cell: ({ name }) => name },
      {
        title: "kind",
        class: "wide",
        cell: ({ kind, problem }) => (
          <span class="muted">
            {kind} {problem && `· ${problem}`}
          </span>
        )
      },
      {
        title: "size or value",
        class: "number",
        cell: ({ parts: [first] }) => first?.count !== undefined && count(first.count)
      }
    ]}
    keyOf={({ name }) => name}
    linkOf={({ name }) => link("data", { name })}
    empty="There is no collection that you may read. Each is here from its first write on."
  />
)

export const Data = ({ params, status: { collections } }: { readonly status: Status; readonly params: Params }) => {
  const chosen = collections.find(({ name }) => name === params.name)
  if (chosen !== undefined) return <OneCollection key={chosen.name} listed={chosen} params={params} />
  if (params.name !== undefined) return <Empty>There is no collection “{params.name}” that you may read.</Empty>
  return (
    <>
      <Heading title="Data" />
      <Card>
        <Collections collections={collections} params={params} />
      </Card>
    </>
  )
}

const OneCollection = ({ listed, params }: { readonly listed: Collection; readonly params: Params }) => {
  const collection = useDetails([listed])[0]!
  const { kind, name, parts, problem } = collection
  const part = parts.find((each) => each.name === params.part) ?? parts[0]
  const here = { ...params, entry: undefined }
  const tabs = parts.map((each) => ({
    title: each.name,
    to: link("data", { name, part: each.name }),
    isCurrent: each === part,
    count: each.count === undefined ? undefined : count(each.count)
  }))
  const size =
    parts.length === 1 && kind !== "DCounter" && part?.count !== undefined ? ` · ${count(part.count)} ${part.name}` : ""
  return (
    <>
      <Heading title={name} note={kind + size} />
      {kind === "DTopic" && part !== undefined && <Subscriptions collection={name} />}
      <Card {...(kind === "DTopic" && { title: "Newest messages" })}>
        {parts.length > 1 && <Tabs tabs={tabs} />}
        {part === undefined ? (
          <Empty>{problem ?? "Loading…"}</Empty>
        ) : (
          <Contents collection={collection} part={part} here={here} />
        )}
      </Card>
      {params.entry !== undefined && part !== undefined && (
        <EntryPanel key={params.entry} collection={name} part={part} id={params.entry} back={link("data", here)} />
      )}
    </>
  )
}

/** In the address, an index has a prefix, because one may be called `key`. */
const byText = (by: By | undefined) => (typeof by === "object" ? `index:${by.index}` : by)
const byOf = (by: string | undefined): By | undefined =>
  by?.startsWith("index:") === true ? { index: by.slice("index:".length) } : by === "key" ? by : undefined

const Search = ({ here, indexes }: { readonly here: Params; readonly indexes: ReadonlyArray<string> }) => {
  const form = useRef<HTMLFormElement>(null)
  const input = useRef<HTMLInputElement>(null)
  // On a phone, the keyboard would hide the data.
  useEffect(() => void (matchMedia("(pointer: fine)").matches && input.current!.focus()), [])
  useEffect(() => void (input.current!.value = here.search ?? ""), [here.search])
  const submit = (event: Event) => {
    event.preventDefault()
    const given = new FormData(form.current!)
    const [search, by] = ["search", "by"].map((name) => String(given.get(name) ?? "") || undefined)
    go(link("data", { name: here.name, search, by }))
  }
  return (
    <form class="search" role="search" ref={form} onSubmit={submit}>
      <input
        ref={input}
        type="search"
        name="search"
        aria-label="Find"
        autocomplete="off"
        autocapitalize="off"
        placeholder={`Find by ${new Intl.ListFormat("en", { type: "disjunction" }).format(["key", ...indexes])}`}
      />
      {indexes.length > 0 && (
        <select name="by" aria-label="Where to look" value={here.by ?? ""} onChange={submit}>
          <option value="">anywhere</option>
          <option value="key">key</option>
          {indexes.map((index) => (
            <option key={index} value={byText({ index })}>
              {index}
            </option>
          ))}
        </select>
      )}
      <button type="submit">Find</button>
    </form>
  )
}

const columnsOf = (rows: ReadonlyArray<Row>, group: "cells" | "fields"): ReadonlyArray<Column<Row>> =>
  (group === "fields" ? fieldOrder(rows) : [...new Set(rows.flatMap((row) => Object.keys(row.cells)))]).map((title) => {
    const valueIn = (row: Row) => (Object.hasOwn(row[group], title) ? row[group][title] : undefined)
    const isNumber = title !== "key" && rows.every((row) => ["number", "undefined"].includes(typeof valueIn(row)))
    return {
      title,
      class: isNumber ? "number stored" : "value stored",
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

const actionsOf = (collection: string, { actions, name: part }: Section): ReadonlyArray<Column<Row>> => {
  const buttons = ({ id }: Row) =>
    actions.map((action) => (
      <Action
        key={action}
        confirm={action === "remove" ? "Remove it permanently?" : undefined}
        run={(admin) => admin["Admin.change"]({ collection, part, id, action })}
        done={(wasThere) => (!wasThere ? "It was gone already." : action === "retry" ? "Requeued." : "Removed.")}
      >
        {action === "retry" ? "Retry" : "Remove"}
      </Action>
    ))
  return actions.length === 0 ? [] : [{ title: "", class: "number actions", cell: buttons }]
}

const Contents = ({
  collection: { kind, name },
  here,
  part
}: {
  collection: Collection
  part: Section
  here: Params
}) => {
  const { cursor, search } = here
  const question = { collection: name, part: part.name, cursor, search, by: byOf(here.by) }
  const answer = useValues(question, (admin, asked) => admin["Admin.rows"](asked))
  const isMap = kind === "DMap"
  const indexes = useRef<ReadonlyArray<string>>([])
  indexes.current = answer.value?.indexes ?? indexes.current
  const table = ({ by, next, rows, warning }: Rows) => (
    <>
      <Alert tone="warn">{warning}</Alert>
      <Table
        rows={rows}
        columns={[...columnsOf(rows, "cells"), ...columnsOf(rows, "fields"), ...(isMap ? [] : actionsOf(name, part))]}
        // An entry occurs once for each of its index keys.
        keyOf={({ id }, i) => (isMap ? `${i} ${id}` : id)}
        linkOf={isMap ? ({ id }) => link("data", { ...here, entry: id }) : undefined}
        empty={search === undefined ? "Nothing here." : `Nothing begins with “${search}”. Capitals count.`}
      />
      <Pages
        first={cursor && link("data", { ...here, cursor: undefined })}
        next={next && link("data", { ...here, by: search === undefined ? here.by : byText(by), cursor: next })}
      />
    </>
  )
  return (
    <>
      {isMap && <Search here={here} indexes={indexes.current} />}
      <Values answer={answer}>{table}</Values>
    </>
  )
}

const Subscriptions = ({ collection }: { readonly collection: string }) => (
  <Card title="Subscribers">
    <Loaded answer={usePoll(collection, (admin) => admin["Admin.subscriptions"]({ collection }))}>
      {(subscriptions) => (
        <Table
          rows={subscriptions}
          columns={[
            { title: "subscription", class: "wide", cell: ({ name }) => name },
            {
              title: "unread",
              class: "number",
              cell: ({ hasMore, unread }) => `${count(unread)}${hasMore ? " or more" : ""}`
            },
            {
              title: "behind by",
              class: "number",
              cell: ({ lagMillis, unread }) =>
                lagMillis === undefined ? (
                  <span class="muted">{unread === 0 ? "up to date" : "unknown"}</span>
                ) : (
                  duration(lagMillis)
                )
            }
          ]}
          keyOf={({ name }) => name}
          empty="This topic has no subscription."
        />
      )}
    </Loaded>
  </Card>
)
