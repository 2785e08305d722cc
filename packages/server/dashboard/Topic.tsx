/** What only a topic has in the view "Data": its subscriptions. */
import { usePoll } from "./client.ts"
import { count, duration } from "./format.ts"
import { Card, Loaded, Table } from "./parts.tsx"

export const Subscriptions = ({ collection }: { readonly collection: string }) => (
  <Card title="Subscribers">
    <Loaded result={usePoll(collection, (admin) => admin["Admin.subscriptions"]({ collection }))}>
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
          empty="This topic has no subscriptions."
        />
      )}
    </Loaded>
  </Card>
)
