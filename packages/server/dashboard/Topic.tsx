/** What only a topic has in the view "Data": its subscriptions, and the messages on which they are stuck. */
import type { Row, Subscription } from "../src/protocol/operators/AdminResponses.ts"
import { usePoll } from "./client.ts"
import { count, duration, some } from "./format.ts"
import { Alert, Badge, Card, type Column, Loaded, Table } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { columnsOf } from "./rows.tsx"
import { useValues, Values } from "./secrets.tsx"

const mark: Column<Row> = {
  title: "handlers",
  class: "stored",
  cell: ({ failsIn }) => failsIn && <Badge tone="bad">fails in {failsIn.join(", ")}</Badge>
}

/** Like `columnsOf`. A message on which a handler fails has a mark beside its id. */
export const markedColumnsOf = (rows: ReadonlyArray<Row>): ReadonlyArray<Column<Row>> =>
  rows.some(({ failsIn }) => failsIn !== undefined) ? columnsOf(rows).toSpliced(1, 0, mark) : columnsOf(rows)

interface MessageProps {
  readonly collection: string
  readonly id: string
  readonly here: Params
  readonly subscriptions: ReadonlyArray<Subscription>
}

/** One message, however old it is, with the errors of the handlers that fail on it. */
const Message = ({ collection, here, id, subscriptions }: MessageProps) => {
  const result = useValues({ collection, section: "messages", search: id }, (admin, asked) =>
    admin["Admin.rows"](asked)
  )
  const stuck = subscriptions.filter(({ failures, next }) => next === id && failures !== undefined)
  return (
    <Card title={`Message ${id}`}>
      {stuck.map(({ error, failures, name }) => (
        <Alert key={name}>
          “{name}” has failed on it{failures ? ` ${some(failures, "time")}` : ""}
          {error === undefined ? "" : `: ${error}`}
        </Alert>
      ))}
      <Values result={result}>
        {({ rows }) => (
          <Table
            rows={rows}
            columns={markedColumnsOf(rows)}
            keyOf={(row) => row.id}
            linkOf={() => link("data", { ...here, entry: id })}
            empty="The topic has no such message. It may have expired, or was trimmed."
          />
        )}
      </Values>
    </Card>
  )
}

const subscriptionColumns = (collection: string): ReadonlyArray<Column<Subscription>> => [
  { title: "subscription", class: "wide", cell: ({ name }) => name },
  {
    title: "next message",
    cell: ({ failures, next }) =>
      next && (
        <a href={link("data", { name: collection, message: next })}>
          {next} {failures !== undefined && <Badge tone="bad">fails</Badge>}
        </a>
      )
  },
  { title: "unread", class: "number", cell: ({ hasMore, unread }) => `${count(unread)}${hasMore ? " or more" : ""}` },
  {
    title: "behind by",
    class: "number extra",
    cell: ({ lagMillis, unread }) =>
      lagMillis === undefined ? (
        <span class="muted">{unread === 0 ? "up to date" : "unknown"}</span>
      ) : (
        duration(lagMillis)
      )
  }
]

/** The subscriptions, below the message that the address names. */
export const Subscriptions = ({ collection, here }: { readonly collection: string; readonly here: Params }) => {
  const result = usePoll(collection, (admin) => admin["Admin.subscriptions"]({ collection }))
  return (
    <>
      {here.message !== undefined && (
        <Message collection={collection} id={here.message} here={here} subscriptions={result.value ?? []} />
      )}
      <Card title="Subscribers">
        <Loaded result={result}>
          {(subscriptions) => (
            <Table
              rows={subscriptions}
              columns={subscriptionColumns(collection)}
              keyOf={({ name }) => name}
              empty="This topic has no subscriptions."
            />
          )}
        </Loaded>
      </Card>
    </>
  )
}

/** Says that the dead letters are those of one subscription, as a problem links to them. */
export const OneSubscription = ({ here }: { readonly here: Params }) => (
  <Alert tone="plain">
    Only those of “{here.search}”.{" "}
    <a href={link("data", { ...here, search: undefined, cursor: undefined })}>Show all</a>
  </Alert>
)
