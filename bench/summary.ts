/** The table of speeds in the README. `latest.ts` fills in the figures. */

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

const onPostgres = "Weft on PostgreSQL, 1 ms each way, 4 processes"

/** Common workloads, and the worst results. */
export const readmeRows: ReadonlyArray<Row> = [
  row(["transfers", "memory", "`Effect.tx`"], "embedded", "memory, transfer"),
  row(
    ["transfers, 64 callers", "file", "SQLite: plain; group commit"],
    "embedded",
    "a file, transfer, 64 callers, beside a transaction for each call",
    "a file, transfer, 64 callers"
  ),
  row(
    ["typed RPC: writes; a queue", "file", "`effect/rpc`"],
    "embedded",
    ...["set", "queue"].map((work) => `typed calls, ${work}, 64 callers`)
  ),
  row(
    ["transfers: 100,000 accounts; 10", "PostgreSQL", "SQL"],
    "transfers",
    `${onPostgres}, many accounts`,
    `${onPostgres}, transactions`
  ),
  row(
    ["contended orders: warm; cold", "PostgreSQL", "SQL"],
    "orders",
    ...["warm", "cold"].map((state) => `${onPostgres}, plain, ${state}, beside READ COMMITTED`)
  ),
  row(
    ["a row and a job, slow disk: `add_job`; `PostgresTx`", "PostgreSQL", "pg-boss"],
    "quiet-clients",
    ...["add_job", "PostgresTx"].map((way) => `a row and a job by ${way}, 16 clients`)
  ),
  row(
    ["running jobs", "PostgreSQL", "pg-boss: batches of 16; 128"],
    "postgres",
    ...[16, 128].map((size) => `a backlog of 45,000, 2 workers, beside pg-boss with batches of ${size}`)
  ),
  row(
    ["jobs: adding; running; running over RPC", "Redis", "BullMQ"],
    "jobs",
    "Redis, 16 callers add jobs",
    "Redis, a backlog, 1 worker with 16 handlers",
    "Redis, a backlog, 1 remote worker with 64 handlers"
  )
]
