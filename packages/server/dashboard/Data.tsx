/** The view "Data" of the dashboard. It lists the store's collections, and shows the contents of one as a table. */
import * as Effect from "effect/Effect"
import type { Collection, Section, Status } from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { usePoll } from "./client.ts"
import { DeadLetters } from "./DeadLetters.tsx"
import { EntryPanel } from "./EntryPanel.tsx"
import { count, some } from "./format.ts"
import { isSystem } from "./lists.ts"
import { MapEntries } from "./MapEntries.tsx"
import { Named } from "./Named.tsx"
import { Alert, Card, Empty, Heading, Table, Tabs } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { RowPanel, RowTable } from "./RowPanel.tsx"
import { useValues, Values } from "./secrets.tsx"
import { Subscriptions } from "./Topic.tsx"

/**
 * Of many collections, the status has only the names, and it counts only one page of a list. This asks for the rest of
 * those that are shown, with their first `tabs`.
 */
const useDetails = (collections: ReadonlyArray<Collection>, tabs = Infinity): ReadonlyArray<Collection> => {
  const names = collections
    .filter(({ isOnlyName, sections }) => isOnlyName === true || sections.slice(0, tabs).some(({ hasMore }) => hasMore))
    .map(({ name }) => name)
  const { problem, value } = usePoll(names, (admin) =>
    names.length === 0 ? Effect.succeed([]) : admin["Admin.collections"]({ names })
  )
  return collections.map((each) => {
    const found = value?.find(({ name }) => name === each.name) ?? each
    return { ...found, problem: (names.includes(each.name) ? problem : undefined) ?? found.problem }
  })
}

export const Collections = ({ collections, params }: Pick<Status, "collections"> & { readonly params?: Params }) => (
  <Named all={collections.filter((each) => !isSystem(each))} view="data" params={params}>
    {(shown) => <CollectionTable collections={shown} />}
  </Named>
)

const sizeOf = ({ count: size, hasMore }: Section): string | undefined =>
  size === undefined ? undefined : `${count(size)}${hasMore === true ? " or more" : ""}`

/** Of the names of sections, these are nouns. */
const singulars = new Map(Object.entries({ entries: "entry", elements: "element", items: "item", messages: "message" }))

/** `1 entry`, `1,000 or more waiting`. */
const sizeInWords = (section: Section): string => {
  const size = sizeOf(section)
  return `${size} ${(size === "1" && singulars.get(section.name)) || section.name}`
}

const CollectionTable = ({ collections }: Pick<Status, "collections">) => (
  <Table
    rows={useDetails(collections, 1)}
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
        cell: ({ sections: [first, second] }) => first && (second ? sizeInWords(first) : sizeOf(first))
      }
    ]}
    keyOf={({ name }) => name}
    linkOf={({ name }) => link("data", { name })}
    empty="There are no collections that you can read. A collection appears after its first write."
  />
)

export const Data = ({ params, status: { collections } }: { readonly status: Status; readonly params: Params }) => {
  const chosen = collections.find(({ name }) => name === params.name)
  if (chosen !== undefined) return <OneCollection key={chosen.name} listed={chosen} params={params} />
  if (params.name !== undefined) return <Empty>There is no collection “{params.name}” that you can read.</Empty>
  const system = collections.filter(isSystem)
  return (
    <>
      <Heading title="Data" />
      <Card>
        <Collections collections={collections} params={params} />
      </Card>
      {system.length > 0 && (
        <Card title="System collections">
          <CollectionTable collections={system} />
        </Card>
      )}
    </>
  )
}

const OneCollection = ({ listed, params }: { readonly listed: Collection; readonly params: Params }) => {
  const collection = useDetails([listed])[0]!
  const { kind, name, sections, problem } = collection
  const section = sections.find((each) => each.name === params.section) ?? sections[0]
  const here = { ...params, entry: undefined }
  const tabs = sections.map((each) => ({
    title: each.name,
    to: link("data", { name, section: each.name }),
    isCurrent: each === section,
    count: sizeOf(each)
  }))
  const mayWrite = sections.some(({ actions }) => actions.length > 0)
  const size =
    sections.length === 1 && kind !== "DCounter" && section?.count !== undefined ? ` · ${sizeInWords(section)}` : ""
  return (
    <>
      <Heading title={name} note={kind + size} />
      {kind === "DTopic" && section !== undefined && (
        <Subscriptions collection={name} here={here} mayWrite={mayWrite} />
      )}
      <Card {...(kind === "DTopic" && { title: section?.name === "dead" ? "Dead letters" : "Newest messages" })}>
        {section === undefined ? (
          <Empty>{problem ?? "Loading…"}</Empty>
        ) : kind === "DMap" ? (
          <MapEntries collection={name} section={section} here={here} />
        ) : section.name === "dead" ? (
          <DeadLetters collection={name} section={section} isOfTopic={kind === "DTopic"} tabs={tabs} here={here} />
        ) : (
          <>
            {sections.length > 1 && <Tabs tabs={tabs} />}
            <Contents collection={name} section={section} here={here} />
          </>
        )}
      </Card>
      {params.entry !== undefined && section !== undefined && kind !== "DMap" && (
        <RowPanel key={params.entry} collection={name} section={section} id={params.entry} here={here} />
      )}
      {params.entry !== undefined && section !== undefined && kind === "DMap" && (
        <EntryPanel
          key={params.entry}
          collection={name}
          section={section}
          id={params.entry}
          back={link("data", here)}
        />
      )}
    </>
  )
}

const RetryDelayed = ({ collection }: { readonly collection: string }) => (
  <div class="toolbar">
    <BulkAction
      class="primary"
      target={collection}
      count={(admin) => admin["Admin.countBackoffs"]({ collection })}
      title={() => `End the backoffs of ${collection}`}
      confirm={(n) => `End ${some(n, "backoff")} of ${collection} now? What was offered with a delay keeps its time.`}
      run={(bulk) => (admin) => admin["Admin.retryDelayed"]({ collection, ...bulk })}
      done={(n) => `Ended ${some(n, "backoff")}.`}
      ifNone="Those backoffs have ended meanwhile, or there were none."
    >
      Retry all
    </BulkAction>
  </div>
)

interface ContentsProps {
  readonly collection: string
  readonly section: Section
  readonly here: Params
}

/** The rows of one section of a collection or a tuple space. */
const Contents = ({ collection, here, section }: ContentsProps) => {
  const { cursor, search } = here
  const result = useValues({ collection, section: section.name, cursor, search }, (admin, asked) =>
    admin["Admin.rows"](asked)
  )
  return (
    <Values result={result}>
      {({ next, rows, warning }) => (
        <>
          <Alert tone="warn">{warning}</Alert>
          {section.mayRetryDelayed === true && rows.length > 0 && <RetryDelayed collection={collection} />}
          <RowTable {...{ collection, here, next, rows, section }} empty="Nothing here." />
        </>
      )}
    </Values>
  )
}
