/** The view "Load" of the dashboard. It shows how busy the store and this server are, and the members of a cluster. */
import * as Effect from "effect/Effect"
import { useRef } from "preact/hooks"
import type { Cluster, Overview as State } from "../src/protocol/operators/AdminRpcs.ts"
import { usePoll } from "./client.ts"
import { bytes, count, duration, shortNumber } from "./format.ts"
import { Alert, Card, Empty, Heading, Loaded, Table } from "./parts.tsx"
import { Plot } from "./Plot.tsx"

/** The states of the last minutes, oldest first. */
type History = ReadonlyArray<State>

/** Seconds that the plots show. */
const historySeconds = 300

export const Load = () => {
  const known = useRef<History>([])
  const result = usePoll("history", (admin) =>
    Effect.map(admin["Admin.history"]({ afterMillis: known.current.at(-1)?.atMillis ?? 0 }), (newer) => {
      known.current = [...known.current, ...newer].slice(-historySeconds)
      return known.current
    })
  )
  const store = result.value?.at(-1)?.store
  return (
    <>
      <Heading title="Load" note={store && `${store.name}, ${store.durability}`} />
      <Loaded result={result}>
        {(history) => (history.length < 2 ? <Empty>Measuring…</Empty> : <Stats history={history} />)}
      </Loaded>
    </>
  )
}

const Stats = ({ history }: { readonly history: History }) => {
  const now = history.at(-1)!
  const times = history.slice(1).map(({ atMillis }) => atMillis / 1000)
  const commits = rateOf(history, (state) => state.commits)
  const reads = rateOf(history, ({ load }) => load.reads)
  const conflicts = rateOf(history, ({ load }) => load.conflicts)
  const latency = (part: "p50" | "p99") => history.slice(1).map(({ load }) => load.commitMillis?.[part] ?? null)
  return (
    <>
      <section class="scope" aria-label="All processes">
        <h2>All processes</h2>
        <dl class="tiles">
          <Tile name="Commits" value={`${shortNumber(commits.at(-1) ?? 0)} /s`} />
        </dl>
        <Plot
          title="Commits per second"
          unit=""
          times={times}
          lines={[{ label: "commits", color: "--line-1", values: commits }]}
        />
      </section>
      <section class="scope" aria-label="This server">
        <h2>
          This server <span class="muted">and its clients, without the processes that open the store themselves</span>
        </h2>
        <dl class="tiles">
          <Tile name="Reads" value={`${shortNumber(reads.at(-1) ?? 0)} /s`} />
          <Tile name="Conflicts" value={`${shortNumber(conflicts.at(-1) ?? 0)} /s`} />
          <Tile name="Connections" value={shortNumber(now.load.connections)} />
          <Tile name="Memory" value={bytes(now.memoryBytes)} />
          <Tile name="Uptime" value={duration(now.upMillis)} />
        </dl>
        <div class="columns">
          <Plot
            title="Reads and conflicts per second"
            unit=""
            times={times}
            lines={[
              { label: "reads", color: "--line-2", values: reads },
              { label: "conflicts", color: "--line-3", values: conflicts }
            ]}
          />
          <Plot
            title="Commit latency"
            unit="ms"
            times={times}
            lines={[
              { label: "median", color: "--line-1", values: latency("p50") },
              { label: "p99", color: "--line-3", values: latency("p99") }
            ]}
          />
        </div>
      </section>
      {now.cluster !== undefined && <Members cluster={now.cluster} />}
    </>
  )
}

const Tile = ({ name, value }: { readonly name: string; readonly value: string }) => (
  <div class="card tile">
    <dt>{name}</dt>
    <dd>{value}</dd>
  </div>
)

/** Increase per second between two states. A server that restarted begins at 0 again. */
const rateOf = (history: History, countOf: (state: State) => number): ReadonlyArray<number> =>
  history.slice(1).map((state, i) => {
    const before = history[i]!
    const seconds = Math.max(0.001, (state.atMillis - before.atMillis) / 1000)
    return Math.max(0, countOf(state) - countOf(before)) / seconds
  })

const Members = ({ cluster: { commitIndex, members, problems = [], term } }: { readonly cluster: Cluster }) => (
  <Card title={`Members, in term ${term}`}>
    {problems.map((problem) => (
      <Alert key={problem}>{problem}</Alert>
    ))}
    <Table
      rows={members}
      columns={[
        {
          title: "node",
          cell: ({ id, isConnected, isSelf }) => (
            <>
              <span class={isConnected ? "dot good" : "dot bad"} /> {id}{" "}
              {isSelf && <span class="muted">(this one)</span>}
            </>
          )
        },
        { title: "role", cell: ({ isConnected, role }) => (isConnected ? role : "unreachable") },
        { title: "address", class: "wide", cell: ({ address }) => address },
        {
          title: "entries behind",
          class: "number",
          cell: ({ matchIndex }) => (matchIndex === undefined ? "–" : count(Math.max(0, commitIndex - matchIndex)))
        }
      ]}
      keyOf={({ id }) => id}
      empty=""
    />
  </Card>
)
