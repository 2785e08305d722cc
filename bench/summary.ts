/** The table of speeds in the README of the repository. `latest.ts` fills in the figures. */

/** A row shows the speed over the peer for each of its workloads. */
export interface Row {
  /** The work, Weft's store, and the peer. */
  readonly text: readonly [string, string, string]
  readonly benchmark: string
  readonly workloads: ReadonlyArray<string>
}

const row = (text: Row["text"], benchmark: string, ...workloads: ReadonlyArray<string>): Row => ({
  text,
  benchmark,
  workloads
})

const orders = (work: string, store: string, workload: string): Row =>
  row(
    [work, store, "SQL by hand: `READ COMMITTED` with row locks; `SERIALIZABLE`"],
    "orders",
    ...["READ COMMITTED", "SERIALIZABLE"].map((isolation) => `${workload}, beside ${isolation}`)
  )

const far = "1 ms each way, 4 processes"

export const rows: ReadonlyArray<Row> = [
  orders("orders, 4 processes", "PostgreSQL", `Weft on PostgreSQL, ${far}, plain`),
  orders("orders, 4 processes", "Redis", `Redis, ${far}, plain`),
  orders("the same with counters for sums", "Redis", `Redis, ${far}, tuned`),
  orders(
    "the same as [functions of a server](docs/guide/transactions.md#hot-data)",
    "its server",
    `served, ${far}, functions`
  ),
  row(["64 callers add jobs", "PostgreSQL", "pg-boss"], "postgres", "64 callers add jobs, beside pg-boss"),
  row(
    ["4 workers run 90,000 jobs", "PostgreSQL", "pg-boss"],
    "postgres",
    "a backlog of 90,000, 4 workers, beside pg-boss"
  ),
  row(["16 callers add jobs", "Redis", "BullMQ"], "jobs", "Redis, 16 callers add jobs"),
  row(["4 workers run jobs", "Redis", "BullMQ"], "jobs", "Redis, a backlog, 4 workers"),
  row(
    ["one request at a time: a session; a counter; a job; a rate limit; a lock", "Redis", "ioredis, BullMQ"],
    "requests",
    ...["session", "counter", "job", "rate limit", "lock"].map((request) => `Redis, ${request}`)
  ),
  row(["timelines, read by an index", "Redis", "ioredis"], "retwis", "Redis, by an index"),
  row(["timelines, read by an index", "a file", "SQLite"], "retwis", "file, by an index"),
  row(
    ["a [new process](docs/guide/deployment.md#a-cold-start) adds a job: plain; bundled", "Redis", "BullMQ"],
    "cold-start",
    ...["plain", "bundled"].map((form) => `Redis, the README's imports, ${form}`)
  )
]
