/** The views "Locks" and "Clients" of the dashboard. They show who holds what, and who waits. */
import type { Client, LockRequest, Status } from "../src/protocol/operators/AdminResponses.ts"
import { usePoll } from "./client.ts"
import { count, duration, quoted, some } from "./format.ts"
import { Action, Alert, Badge, Card, type Column, Heading, Loaded, Short, Table, unchanged, When } from "./parts.tsx"
import { link } from "./route.ts"

const toolNames = new Map([
  ["coordination", "mutex"],
  ["elections", "election"],
  ["semaphore", "semaphore"],
  ["lock with modes", "lock with modes"]
])

const nameOf = ({ path, tree }: LockRequest): string =>
  toolNames.has(tree) ? path.replace(/^\//, "") : `${tree === "default" ? "" : `${tree}: `}${path}`

const CutOffNotice = ({ shown, total }: { readonly shown: number; readonly total: number }) => (
  <Alert tone="warn">{shown < total ? `Showing ${count(shown)} of ${count(total)}.` : undefined}</Alert>
)

/** Only administrators get the column. */
const actionColumn = <A,>({ mayWrite, user }: Status, cell: Column<A>["cell"]): ReadonlyArray<Column<A>> =>
  mayWrite && user === undefined ? [{ title: "", class: "number actions below", cell }] : []

interface SessionProps {
  readonly name: string
  /** What it holds. Several processes may have one name. */
  readonly holdings: string
  readonly session: string
  readonly stamp?: number
  readonly index?: number
}

const EndSession = ({ holdings, index, name, session, stamp }: SessionProps) => (
  <Action
    class="danger"
    target={[session, stamp, index]}
    confirm={`End the session of ${name}? It loses all its locks, and its jobs start again.\nSession ${quoted(session)} holds ${holdings}.`}
    run={(admin) => admin["Admin.endSession"]({ session, stamp, index })}
    done={(hasEnded) => (hasEnded ? `Ended the session of ${name}.` : unchanged("It was already gone."))}
  >
    End session
  </Action>
)

const processOf = ({ owner }: LockRequest): string => owner.replace(/ fiber \d+$/, "")

export const Locks = ({ status }: { readonly status: Status }) => (
  <>
    <Heading title="Locks" note="and semaphores, mutexes and elections" />
    <Card>
      <Loaded result={usePoll("locks", (admin) => admin["Admin.locks"]())}>
        {({ requests, total }) => (
          <>
            <CutOffNotice shown={requests.length} total={total} />
            <Table
              rows={requests}
              columns={[
                {
                  title: "lock",
                  class: "value",
                  cell: (request) => (
                    <strong>
                      <Short text={nameOf(request)} />
                    </strong>
                  )
                },
                {
                  title: "kind",
                  class: "extra",
                  cell: ({ mode, tree }) => (
                    <span class="muted">
                      {tree === "elections" ? "election" : `${toolNames.get(tree) ?? "path"} · ${mode}`}
                    </span>
                  )
                },
                {
                  title: "state",
                  cell: ({ state }) => <Badge tone={state === "holds" ? "good" : "plain"}>{state}</Badge>
                },
                {
                  title: "client",
                  class: "wide",
                  cell: (request) => <span title={request.owner}>{processOf(request)}</span>
                },
                { title: "asked", class: "number", cell: ({ sinceMillis }) => <When millis={sinceMillis} /> },
                ...actionColumn<LockRequest>(
                  status,
                  (request) =>
                    request.state === "holds" && (
                      <EndSession
                        name={processOf(request)}
                        holdings={quoted(nameOf(request))}
                        session={request.session!}
                        stamp={request.stamp}
                        index={request.index}
                      />
                    )
                )
              ]}
              // An open question must stay with its request, also if rows move.
              keyOf={(request, i) =>
                request.session === undefined
                  ? i
                  : `${request.session} ${request.stamp} ${request.index} ${nameOf(request)}`
              }
              empty="Nobody holds a lock that you can see."
            />
          </>
        )}
      </Loaded>
    </Card>
  </>
)

export const Clients = ({ status }: { readonly status: Status }) => (
  <>
    <Heading title="Clients" note="that run jobs, take items or use locks" />
    <Card>
      <Loaded result={usePoll("clients", (admin) => admin["Admin.clients"]())}>
        {({ clients, total }) => (
          <>
            <CutOffNotice shown={clients.length} total={total} />
            <Table
              rows={clients}
              columns={[
                { title: "client", cell: ({ name, session }) => <strong title={`Session ${session}`}>{name}</strong> },
                { title: "user", class: "extra", cell: ({ user }) => user ?? <span class="muted">administrator</span> },
                {
                  title: "works for",
                  class: "wide",
                  cell: ({ queues }) =>
                    queues.map((queue, i) => [
                      i > 0 && ", ",
                      <a key={queue} href={link("jobs", { queue, state: "active" })}>
                        {queue}
                      </a>
                    ])
                },
                { title: "locks held", class: "number", cell: ({ locks }) => locks },
                { title: "waits for", class: "number", cell: ({ waits }) => waits },
                { title: "items", class: "number extra", cell: ({ items }) => items },
                {
                  title: "lease",
                  class: "number extra",
                  cell: ({ leaseMillis }) => leaseMillis !== undefined && duration(leaseMillis)
                },
                ...actionColumn<Client>(status, ({ items, locks, name, session }) => (
                  <EndSession
                    name={name}
                    session={session}
                    holdings={`${some(locks, "lock")} and ${some(items, "item")}`}
                  />
                ))
              ]}
              keyOf={({ session }) => session}
              empty="No process that you can see has a session."
            />
          </>
        )}
      </Loaded>
    </Card>
    <p class="muted">
      To name a process, provide <code>Sessions.Owner</code> to it.
    </p>
  </>
)
