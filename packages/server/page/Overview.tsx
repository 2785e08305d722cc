/** The view "Overview" of the web page. It shows how busy and how healthy the store is. */
import type { Cluster, Overview as State } from "../src/protocol/AdminRpcs.ts"
import { bytes, duration, shortNumber, time } from "./format.ts"
import { Plot } from "./Plot.tsx"

/** The states of the last minutes, oldest first. */
export type History = ReadonlyArray<State>

export const Overview = ({ history }: { readonly history: History }) => {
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
        <Tile name="Clients" value={shortNumber(now.load.connections)} />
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
      <div class="columns">
        {now.cluster === undefined ? null : <Members cluster={now.cluster} />}
        <ConflictHeatMap history={history} />
      </div>
      {now.contended.length === 0 ? null : <SlowTransactions contended={now.contended} />}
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

const Members = ({ cluster }: { readonly cluster: Cluster }) => {
  const end = Math.max(1, cluster.commitIndex, ...cluster.members.map(({ matchIndex = 0 }) => matchIndex))
  return (
    <section class="card">
      <h2>Members</h2>
      <p class="note">
        Term {cluster.term}, {shortNumber(cluster.commitIndex)} entries committed.
        {cluster.hasLeader ? "" : " There is no leader: writes wait."}
      </p>
      <table>
        <thead>
          <tr>
            <th>Node</th>
            <th>Role</th>
            <th>Address</th>
            <th>Log</th>
          </tr>
        </thead>
        <tbody>
          {cluster.members.map(({ address, id, isConnected, isSelf, matchIndex, role }) => (
            <tr key={id}>
              <td>
                <span class={isConnected ? "dot good" : "dot bad"} /> {id}
                {isSelf ? " (this one)" : ""}
              </td>
              <td>{isConnected ? role : "not reachable"}</td>
              <td>{address}</td>
              <td>
                {matchIndex === undefined ? (
                  "–"
                ) : (
                  <>
                    <meter min={0} max={end} value={matchIndex} title={`${matchIndex} of ${end}`} />
                    <small>{matchIndex}</small>
                  </>
                )}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  )
}

/** Transactions of this process and its clients. Processes that open the store themselves do not report theirs. */
const SlowTransactions = ({ contended }: Pick<State, "contended">) => (
  <section class="card">
    <h2>Slow transactions</h2>
    <div class="wide">
      <table>
        <thead>
          <tr>
            <th>Transaction</th>
            <th>Attempts</th>
            <th>Time</th>
            <th>Others changed</th>
            <th>Ended</th>
          </tr>
        </thead>
        <tbody>
          {contended.map(({ attempts, endedMillis, keys, label, millis }) => (
            <tr key={`${endedMillis} ${label}`}>
              <td>{label}</td>
              <td>{attempts}</td>
              <td>{Math.round(millis)} ms</td>
              <td>
                <code>{keys.join(", ")}</code>
              </td>
              <td>{time(new Date(endedMillis))}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  </section>
)

/** Keys in the heat map. */
const maxKeys = 12
/** Columns of the heat map. Each is some seconds wide. */
const columns = 30

/** A row for each key, a column for each moment. The darker, the more commits lost on that key. */
const ConflictHeatMap = ({ history }: { readonly history: History }) => {
  const keys = history.at(-1)!.load.conflictKeys.slice(0, maxKeys)
  const step = Math.max(1, Math.floor(history.length / columns))
  const marks = history.filter((_, i) => (history.length - 1 - i) % step === 0).slice(-columns - 1)
  const countAt = (state: State, key: string) => state.load.conflictKeys.find((each) => each.key === key)?.count ?? 0
  const rows = keys.map(({ count, key }) => ({
    key,
    count,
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
            {rows.map(({ count, key, lost }) => (
              <tr key={key}>
                <th scope="row" title={key}>
                  {key}
                </th>
                {lost.map((n, i) => (
                  <td key={i} style={`--heat:${Math.sqrt(n / most).toFixed(2)}`} title={`${n} conflicts`} />
                ))}
                <td class="total">{shortNumber(count)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  )
}
