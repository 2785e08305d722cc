/** What only a topic has in the view "Data": its subscriptions, and the messages on which they are stuck. */
import type { Subscription } from "../src/protocol/operators/AdminResponses.ts"
import { usePoll } from "./client.ts"
import { count, duration, some } from "./format.ts"
import { Action, Alert, Badge, Card, Causes, type Column, Loaded, Table } from "./parts.tsx"
import { link, type Params } from "./route.ts"
import { markedColumnsOf, namesAmong } from "./rows.tsx"
import { useValues, Values } from "./secrets.tsx"

const isStuck = ({ failures }: Subscription): boolean => failures !== undefined

interface Props {
  readonly collection: string
  readonly here: Params
  readonly mayWrite: boolean
}

interface SkipProps {
  readonly collection: string
  readonly subscription: string
  readonly id: string
  /** Names the message. */
  readonly name: string
}

const Skip = ({ name, ...address }: SkipProps) => (
  <Action
    class="danger"
    target={address}
    confirm={`Skip ${name} for “${address.subscription}”? This subscription will not handle it, and keeps no dead letter.`}
    run={(admin) => admin["Admin.skipMessage"](address)}
    done={() => `“${address.subscription}” has skipped message ${address.id}.`}
  >
    Skip
  </Action>
)

interface MessageProps extends Props {
  readonly id: string
  readonly subscriptions: ReadonlyArray<Subscription>
}

/** One message, however old it is, with the errors of the handlers that fail on it. */
const Message = ({ collection, here, id, mayWrite, subscriptions }: MessageProps) => {
  const result = useValues({ collection, section: "messages", search: id }, (admin, asked) =>
    admin["Admin.rows"](asked)
  )
  const stuck = subscriptions.filter((each) => each.next === id && isStuck(each))
  const [row] = result.value?.rows ?? []
  return (
    <Card title={`Message ${id}`}>
      {stuck.map(({ error, failures, name }) => (
        <div key={name} class="stuck">
          <Alert>
            “{name}” has failed on it{failures ? ` ${some(failures, "time")}` : ""}
            {error !== undefined && [": ", <Causes key="error" failure={error} />]}
          </Alert>
          {mayWrite && row && (
            <Skip collection={collection} subscription={name} id={id} name={namesAmong([row])(row)} />
          )}
        </div>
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

const skipColumn = (collection: string): Column<Subscription> => ({
  title: "",
  class: "number actions pinned",
  cell: (each) =>
    isStuck(each) && (
      <Skip collection={collection} subscription={each.name} id={each.next!} name={`message ${each.next}`} />
    )
})

/** The subscriptions, below the message that the address names. */
export const Subscriptions = (props: Props) => {
  const { collection, here, mayWrite } = props
  const result = usePoll(collection, (admin) => admin["Admin.subscriptions"]({ collection }))
  return (
    <>
      {here.message !== undefined && <Message {...props} id={here.message} subscriptions={result.value ?? []} />}
      <Card title="Subscribers">
        <Loaded result={result}>
          {(subscriptions) => (
            <Table
              rows={subscriptions}
              columns={[
                ...subscriptionColumns(collection),
                ...(mayWrite && subscriptions.some(isStuck) ? [skipColumn(collection)] : [])
              ]}
              keyOf={({ name }) => name}
              empty="This topic has no subscriptions."
            />
          )}
        </Loaded>
      </Card>
    </>
  )
}
