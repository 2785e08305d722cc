/** The view "Load" of the web page. It shows how busy the store is, its members, and which keys cause conflicts. */
import * as Effect from "effect/Effect"
import { useRef } from "preact/hooks"
import type { Cluster, Overview as State } from "../src/protocol/AdminRpcs.ts"
import { usePoll } from "./client.ts"
import { bytes, count, duration, shortNumber } from "./format.ts"
import { Alert, Card, Empty, Heading, Loaded, Table, When } from "./parts.tsx"
import { Plot } from "./Plot.tsx"

/** The states of the last minutes, oldest first. */
type History = ReadonlyArray<State>

/** Seconds that the plots show. */
const historySeconds = 300

export const Load = () => {
  const known = useRef<History>([])
  const answer = usePoll("history", (admin) =>
    Effect.map(admin["Admin.history"]({ afterMillis: known.current.at(-1)?.atMillis ?? 0 }), (newer) => {
      known.current = [...known.current, ...newer].slice(-historySeconds)
      return known.current
    })
  )
  const store = answer.value?.at(-1)?.store
  return (
    <>
      <Heading title="Load" note={store && `${store.name}, ${store.durability}`} />
      <Loaded answer={answer}>
        {(history) => (history.length < 2 ? <Empty>Measuring…</Empty> : <Figures history={history} />)}
      </Loaded>
    </>
  )
}

const Figures = ({ history }: { readonly history: History }) => {
  const now = history.at(-1)!
  const times = history.slice(1).map(({ atMillis }) => atMillis / 1000)
  // Also those of other processes, for which the store's own number counts.
  const commits = rateOf(history, (state) => state.commits)
  const reads = rateOf(history, ({ load }) => load.reads)
  const conflicts = rateOf(history, ({ load }) => load.conflicts)
  const latency = (part: "p50" | "p99") => history.slice(1).map(({ load }) => load.commitMillis?.[part] ?? null)
  return (
    <>
      <dl class="tiles">
        <Tile name="Commits" value={`${shortNumber(commits.at(-1) ?? 0)} /s`} />
        <Tile name="Reads" value={`${shortNumber(reads.at(-1) ?? 0)} /s`} />
        <Tile name="Conflicts" value={`${shortNumber(conflicts.at(-1) ?? 0)} /s`} />
        <Tile name="Connections" value={shortNumber(now.load.connections)} />
        <Tile name="Memory" value={bytes(now.memoryBytes)} />
        <Tile name="Running for" value={duration(now.upMillis)} />
      </dl>
      <div class="columns">
        <Plot
          title="Operations per second"
          unit=""
          times={times}
          lines={[
            { label: "commits", color: "--line-1", values: commits },
            { label: "reads", color: "--line-2", values: reads },
            { label: "conflicts", color: "--line-3", values: conflicts }
          ]}
        />
        <Plot
          title="Time of a commit"
          unit="ms"
          times={times}
          lines={[
            { label: "median", color: "--line-1", values: latency("p50") },
            { label: "p99", color: "--line-3", values: latency("p99") }
          ]}
        />
      </div>
      {now.cluster !== undefined && <Members cluster={now.cluster} />}
      <ConflictHeatMap history={history} />
      <SlowTransactions contended={now.contended} />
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
        { title: "role", cell: ({ isConnected, role }) => (isConnected ? role : "not reachable") },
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

/** Transactions of this process and its clients. Processes that open the store themselves do not report theirs. */
const SlowTransactions = ({ contended }: Pick<State, "contended">) => (
  <Card title="Slowest transactions with conflicts">
    <Table
      rows={contended}
      columns={[
        { title: "transaction", class: "value", cell: ({ label }) => label },
        { title: "others changed", class: "wide", cell: ({ keys }) => keys.join(" · ") },
        { title: "attempts", class: "number extra", cell: ({ attempts }) => attempts },
        { title: "time", class: "number", cell: ({ millis }) => duration(Math.max(1, millis)) },
        { title: "ended", class: "number extra", cell: ({ endedMillis }) => <When millis={endedMillis} /> }
      ]}
      keyOf={(_, i) => i}
      empty="No transaction of this process or its clients has had a conflict."
    />
  </Card>
)

/** Columns of the heat map. Each is some seconds wide. */
const columns = 30

/** A row for each key, a column for each moment. The darker, the more commits lost on that key. */
const ConflictHeatMap = ({ history }: { readonly history: History }) => {
  const keys = history.at(-1)!.load.conflictKeys
  const step = Math.max(1, Math.floor(history.length / columns))
  const marks = history.filter((_, i) => (history.length - 1 - i) % step === 0).slice(-columns - 1)
  const countAt = (state: State, key: string) => state.load.conflictKeys.find((each) => each.key === key)?.count ?? 0
  const rows = keys.map(({ count: total, key }) => ({
    key,
    total,
    lost: marks.slice(1).map((state, i) => Math.max(0, countAt(state, key) - countAt(marks[i]!, key)))
  }))
  const most = Math.max(1, ...rows.flatMap(({ lost }) => lost))
  return (
    <section class="card">
      <h2>Conflicts by key</h2>
      {rows.length === 0 ? (
        <p class="empty">No commit has lost to another one.</p>
      ) : (
        <table class="heat">
          <tbody>
            {rows.map(({ key, lost, total }) => (
              <tr key={key}>
                <th scope="row" title={key}>
                  {key}
                </th>
                {lost.map((n, i) => (
                  <td key={i} style={`--heat:${Math.sqrt(n / most).toFixed(2)}`} title={`${n} conflicts`} />
                ))}
                <td class="total">{shortNumber(total)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  )
}
