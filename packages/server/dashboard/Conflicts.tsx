/** The view "Hot keys" of the dashboard: the keys on which attempts lose, who loses there, and what helps. */
import type { HotKey } from "../src/protocol/operators/ReportResponses.ts"
import { usePoll } from "./client.ts"
import { count } from "./format.ts"
import { Spans, spanOf } from "./History.tsx"
import { Card, Empty, Heading, Loaded, Short, Table } from "./parts.tsx"
import { Sparkline } from "./Plot.tsx"
import { link, type Params } from "./route.ts"

const withCode = (text: string) => text.split("`").map((part, i) => (i % 2 === 0 ? part : <code key={i}>{part}</code>))

/** Of a transaction without a name, only the retries have a known share. It says something only if most of them lose. */
const shareOf = ({ isUnnamed, share }: HotKey["losers"][number]) => {
  const percent = `${Math.round(100 * share)} %`
  if (share > 0.5) return <span class="bad">{percent}</span>
  return isUnnamed ? (
    <span class="muted" title="Only a named transaction reports all its attempts">
      –
    </span>
  ) : (
    percent
  )
}

const OneKey = ({ hot: { remedies, key, losers }, params }: { readonly hot: HotKey; readonly params: Params }) => (
  <div class="columns">
    <Card title={`Conflicts on “${key}”`}>
      <Table
        rows={losers}
        columns={[
          { title: "transaction", class: "wide", cell: ({ name }) => name },
          { title: "lost", class: "number", cell: ({ lost }) => count(lost) },
          {
            title: "of its attempts",
            class: "number",
            cell: shareOf
          }
        ]}
        keyOf={({ name }) => name}
        linkOf={({ name }) => link("transactions", { name, span: params.span })}
        empty=""
      />
    </Card>
    <Card title="How to fix it">
      <ul class="remedies">
        {remedies.map((remedy) => (
          <li key={remedy}>{withCode(remedy)}</li>
        ))}
        <li class="muted">{withCode("`Tx.explain` shows everything a transaction reads.")}</li>
      </ul>
    </Card>
  </div>
)

export const Conflicts = ({ params }: { readonly params: Params }) => {
  const question = { span: spanOf(params) }
  const views = (keys: ReadonlyArray<HotKey>) => {
    const chosen = params.key === undefined ? keys[0] : keys.find(({ key }) => key === params.key)
    return (
      <>
        {chosen !== undefined ? (
          <OneKey hot={chosen} params={params} />
        ) : (
          params.key !== undefined && <Empty>“{params.key}” is not among the hottest keys in this period.</Empty>
        )}
        <Card title="Keys with the most conflicts">
          <Table
            rows={keys}
            columns={[
              { title: "key", class: "wide", cell: ({ key }) => <Short text={key} /> },
              {
                title: "losing transactions",
                class: "wide extra",
                cell: ({ losers }) => losers.map(({ name }) => name).join(", ")
              },
              {
                title: "lost attempts",
                class: "number",
                cell: ({ lost, lostByStep }) => (
                  <>
                    <Sparkline values={lostByStep} /> {count(lost)}
                  </>
                )
              }
            ]}
            keyOf={({ key }) => key}
            linkOf={({ key }) => link("conflicts", { ...params, key })}
            empty="No process has reported a conflict in this period."
          />
        </Card>
      </>
    )
  }
  return (
    <>
      <Heading title="Hot keys" note="in all processes">
        <Spans view="conflicts" params={params} />
      </Heading>
      <Loaded result={usePoll(question, (admin) => admin["Admin.hotKeys"](question))}>{views}</Loaded>
    </>
  )
}
