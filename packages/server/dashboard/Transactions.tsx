/**
 * The view "Transactions" of the dashboard: the figures of each named transaction, function and query, in all
 * processes.
 */
import type { NameStats } from "../src/protocol/operators/ReportResponses.ts"
import { count } from "./format.ts"
import { CallsPlot, figureColumns, timesOf, useStats } from "./History.tsx"
import { Alert, Card, Causes, type Column, Empty, Facts, Heading, Table } from "./parts.tsx"
import { Plot } from "./Plot.tsx"
import { link, type Params } from "./route.ts"

const columns = figureColumns((row: NameStats) => row)

const lastError: Column<NameStats> = {
  title: "last error",
  class: "wide extra",
  cell: ({ error, errors }) => <Causes failure={error} isExpected={errors === 0} />
}

const All = ({ params, rows }: { readonly params: Params; readonly rows: ReadonlyArray<NameStats> }) => (
  <Table
    rows={rows}
    columns={[
      { title: "transaction", class: "wide", cell: ({ name }) => name },
      ...(rows.some(({ error }) => error !== undefined) ? [lastError] : []),
      ...Object.values({ ...columns, p99: { ...columns.p99, class: "number" } })
    ]}
    keyOf={({ name }) => name}
    linkOf={({ name }) => link("transactions", { ...params, name })}
    empty="No process has reported a named transaction in this period. Tx.fn gives a transaction a name."
  />
)

/** A phone has no room for most columns of the table, so this is where it shows them. */
const One = ({ row }: { readonly row: NameStats | undefined }) =>
  row === undefined ? (
    <Empty>No process has reported this transaction in this period.</Empty>
  ) : (
    <Facts
      facts={{
        Calls: count(row.calls),
        "Lost attempts": count(row.attempts - row.calls),
        Failures: columns.errors.cell(row),
        "Expected errors": columns.expectedErrors.cell(row),
        "Last error": row.error,
        "Attempts / call": columns.attempts.cell(row),
        "Round trips / call": columns.roundTrips.cell(row),
        p50: columns.p50.cell(row),
        p99: columns.p99.cell(row)
      }}
    />
  )

/** While such a snapshot is open, its process follows all changes of the store, and keeps what they replace. */
const LongSnapshots = ({ params }: { readonly params: Params }) => {
  const { problem, value: { rows = [] } = {} } = useStats("snapshot", params, params.name)
  return rows.length === 0 && problem === undefined ? null : (
    <Card title="Snapshots of a second or more">
      <Alert>{problem}</Alert>
      <Table
        rows={rows}
        columns={[
          { title: "held by", class: "wide", cell: ({ name }) => name },
          ...(rows.some(({ error }) => error !== undefined) ? [lastError] : []),
          { ...columns.calls, title: "snapshots" },
          { ...columns.errors, title: "lost" },
          columns.p50,
          { ...columns.p99, class: "number" }
        ]}
        keyOf={({ name }) => name}
        empty=""
      />
    </Card>
  )
}

/** Processes take turns on a key for which they would otherwise keep conflicting. */
const Turns = ({ params }: { readonly params: Params }) => {
  const { problem, value: { rows = [] } = {} } = useStats("turn", params, params.name)
  return rows.length === 0 && problem === undefined ? null : (
    <Card title="Waits for a turn on hot keys">
      <Alert>{problem}</Alert>
      <Table
        rows={rows}
        columns={[
          { title: "transaction", class: "wide", cell: ({ name }) => name },
          { ...columns.calls, title: "waits" },
          columns.p50,
          { ...columns.p99, class: "number" }
        ]}
        keyOf={({ name }) => name}
        empty=""
      />
    </Card>
  )
}

export const Transactions = ({ params }: { readonly params: Params }) => {
  const { problem, value: stats } = useStats("transaction", params, params.name)
  const isMissing = stats === undefined && problem !== undefined
  const { calls = [], conflicts = [], errors = [], p50 = [], p99 = [] } = stats ?? {}
  return (
    <>
      <Heading title={params.name ?? "Transactions"} note="in all processes">
        <a class="button" href={link("conflicts", { span: params.span })}>
          Hot keys
        </a>
      </Heading>
      <Alert tone="plain">
        {stats?.isUnnamed === true
          ? "These calls have no name, so only those count that have lost an attempt or failed. Tx.fn gives a transaction a name."
          : undefined}
      </Alert>
      <div class="columns">
        <CallsPlot
          what="Calls"
          view="transactions"
          params={params}
          stats={stats}
          problem={problem}
          lines={[
            { label: "calls", color: "--line-1", values: calls },
            { label: "lost attempts", color: "--line-2", values: conflicts },
            { label: "failures", color: "--line-3", values: errors }
          ]}
        />
        {!isMissing && (
          <Plot
            title="Call latency"
            unit="ms"
            times={timesOf(stats)}
            lines={[
              { label: "p50", color: "--line-1", values: p50 },
              { label: "p99", color: "--line-3", values: p99 }
            ]}
          />
        )}
      </div>
      {!isMissing && (
        <>
          <Card>
            {stats === undefined ? (
              <Empty>Loading…</Empty>
            ) : params.name === undefined ? (
              <All params={params} rows={stats.rows} />
            ) : (
              <One row={stats.rows[0]} />
            )}
          </Card>
          <Turns params={params} />
          <LongSnapshots params={params} />
        </>
      )}
    </>
  )
}
