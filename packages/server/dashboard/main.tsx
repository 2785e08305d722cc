/** The dashboard of a Weft store. Has the navigation, and chooses the view by the URL. */
import * as Effect from "effect/Effect"
import { type ComponentChildren, render } from "preact"
import { useLayoutEffect } from "preact/hooks"
import type { Status } from "../src/protocol/operators/AdminResponses.ts"
import { BulkRuns } from "./Bulk.tsx"
import { usePoll } from "./client.ts"
import { Conflicts } from "./Conflicts.tsx"
import { Data } from "./Data.tsx"
import { setStoreTime, shortNumber } from "./format.ts"
import { Jobs, troubleOf, worstFirst } from "./Jobs.tsx"
import { isSystem } from "./lists.ts"
import { Load } from "./Load.tsx"
import { Overview } from "./Overview.tsx"
import { Alert, Badge, Empty, Notice, notify, notifyOfIgnoredClick } from "./parts.tsx"
import { Clients, Locks } from "./Processes.tsx"
import { link, type Params, useRoute, type View } from "./route.ts"
import { guardClicks } from "./steady.ts"
import { Transactions } from "./Transactions.tsx"
import { Workflows } from "./Workflows.tsx"

interface Props {
  readonly status: Status
  readonly view: string
  readonly params: Params
}

/** Queues, and collections, that the navigation names. Their views list all. */
const maxListed = 8

const Navigation = ({ params, status, view }: Props) => {
  const { collections, problems, queues, user, workflows } = status
  const below = view === "transactions" ? undefined : (params.queue ?? params.name)
  const item = (to: View, title: string, badge?: ComponentChildren) => (
    <a
      href={link(to)}
      class={view === to ? "within" : undefined}
      aria-current={view === to && below === undefined ? "page" : undefined}
    >
      {title} {badge}
    </a>
  )
  const child = (to: string, name: string, badge?: ComponentChildren, key = name) => (
    <a key={to} class="child" href={to} aria-current={key === below ? "page" : undefined}>
      <span>{name}</span> {badge}
    </a>
  )
  const tone = problems[0]?.level === "error" ? "bad" : "warn"
  return (
    <nav aria-label="Views">
      {item("overview", "Overview", problems.length > 0 && <Badge tone={tone}>{problems.length}</Badge>)}
      {item("jobs", "Jobs")}
      {worstFirst(queues)
        .slice(0, maxListed)
        .map((queue) => {
          const badge = troubleOf(queue) > 0 && <Badge tone="bad">{shortNumber(troubleOf(queue))}</Badge>
          return child(link("jobs", { queue: queue.name }), queue.name, badge)
        })}
      {workflows.length > 0 && item("workflows", "Workflows")}
      {workflows.slice(0, maxListed).map(({ counts: { failed, stalled }, name, queue }) => {
        const badge = failed + stalled > 0 && <Badge tone="bad">{shortNumber(failed + stalled)}</Badge>
        return child(link("workflows", { queue: queue.name }), name, badge, queue.name)
      })}
      {item("data", "Data")}
      {collections
        .filter((each) => !isSystem(each))
        .slice(0, maxListed)
        .map(({ name }) => child(link("data", { name }), name))}
      {item("locks", "Locks")}
      {item("clients", "Clients")}
      {user === undefined && item("transactions", "Transactions")}
      {user === undefined && item("conflicts", "Hot keys")}
      {user === undefined && item("load", "Load")}
    </nav>
  )
}

const Content = ({ params, status, view }: Props) => {
  switch (view) {
    case "jobs":
      return <Jobs status={status} params={params} />
    case "workflows":
      return <Workflows status={status} params={params} />
    case "data":
      return <Data status={status} params={params} />
    case "locks":
      return <Locks status={status} />
    case "clients":
      return <Clients status={status} />
    case "transactions":
      return <Transactions params={params} />
    case "conflicts":
      return <Conflicts params={params} />
    case "load":
      return <Load />
    default:
      return <Overview status={status} params={params} />
  }
}

const App = () => {
  const route = useRoute()
  useLayoutEffect(() => notify(undefined), [route])
  const { problem, value: status } = usePoll("status", (admin) =>
    Effect.tap(admin["Admin.status"](), ({ nowMillis }) => Effect.sync(() => setStoreTime(nowMillis)))
  )
  return (
    <>
      <aside>
        <a class="brand" href={link("overview")}>
          <svg viewBox="0 0 16 16" aria-hidden="true">
            <path d="M1 5h14M1 11h14M5 1v14M11 1v14" />
          </svg>
          Weft
        </a>
        {status && <Navigation status={status} {...route} />}
        {status && (
          <form class="who" method="post" action="logout">
            <span>
              <span class={problem === undefined ? "dot good" : "dot bad"} /> {status.store} ·{" "}
              {status.user ?? "administrator"}
              {status.mayWrite ? "" : " · read-only"}
            </span>
            {status.hasLogin === true && <button type="submit">Log out</button>}
          </form>
        )}
      </aside>
      <main class={problem === undefined ? undefined : "outdated"}>
        <Alert>
          {problem && `${problem}. ${status === undefined ? "Trying again…" : "What you see is outdated."}`}
        </Alert>
        {status === undefined ? (
          problem === undefined && <Empty>Connecting…</Empty>
        ) : (
          <Content status={status} {...route} />
        )}
      </main>
      <BulkRuns />
      <Notice />
    </>
  )
}

// As on many sites, a slash leads to the search.
addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select")
  const search = document.querySelector<HTMLInputElement>("input[type=search]")
  if (event.key !== "/" || isTyping || search === null) return
  event.preventDefault()
  search.select()
})

guardClicks(notifyOfIgnoredClick)

const root = document.getElementById("app")!
root.replaceChildren()
render(<App />, root)
