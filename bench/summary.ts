/** The tables of speeds in the README and in the guide. `latest.ts` fills in the figures. */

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
    [work, store, "plain SQL: `READ COMMITTED` with row locks; `SERIALIZABLE`"],
    "orders",
    ...["READ COMMITTED", "SERIALIZABLE"].map((isolation) => `${workload}, beside ${isolation}`)
  )

const quiet = (work: string, peer: string, workload: string, counts = [16, 64]): Row =>
  row(
    [`${work}, 5 ms fsync: ${counts.join("; ")} quiet processes`, "PostgreSQL", peer],
    "quiet-clients",
    ...counts.map((clients) => `${workload}, ${clients} clients`)
  )

const mutex = (store: string, system: string): Row =>
  row(["locks: 4 processes share a mutex", store, "a Redis list with `BLMOVE`"], "hand-overs", `${system}, a mutex`)

const idle = (store: string, peer: string): Row =>
  row(
    ["100 idle tenants, each with a worker: CPU time", store, peer],
    "idle-tenants",
    `${store}, 100 tenants: CPU time in a second`
  )

const rowLocks = "plain SQL with row locks"

const eachCall = "SQLite, with a transaction for each call"
const groupCommit = "SQLite, with a hand-written group commit"

/** Returns the workload of `embedded` whose peer is `eachCall`. */
const besideEachCall = (load: string): string => `a file, ${load}, beside a transaction for each call`

const remoteWorker = (work: string): Row =>
  row(
    [work, "a Weft server on Redis", "BullMQ, directly on Redis"],
    "jobs",
    "Redis, a backlog, 1 remote worker with 64 handlers"
  )

const twoServers = row(
  [
    "running jobs through 2 servers, 16 handlers at each",
    "Weft servers on PostgreSQL",
    "2 processes of pg-boss, with batches of 16"
  ],
  "postgres",
  "a backlog of 30,000, 2 servers with a remote worker each, beside pg-boss"
)

const besideBatches = (size: number): Row =>
  row(
    ["running jobs, 2 processes with 16 handlers each", "PostgreSQL", `pg-boss, with batches of ${size}`],
    "postgres",
    `a backlog of 45,000, 2 workers, beside pg-boss with batches of ${size}`
  )

const besideWriter = row(
  [
    "server functions, 64 callers, beside an unrelated writer",
    "a Weft server on PostgreSQL",
    "`effect/rpc` with one SQL statement"
  ],
  "neighbour",
  "functions of a server on PostgreSQL, 64 callers, beside an unrelated writer"
)

const far = "1 ms each way, 4 processes"

export const rows: ReadonlyArray<Row> = [
  row(
    ["transactions: a transfer; a get; a set", "memory", "`Effect.tx`"],
    "embedded",
    ...["transfer", "get", "set"].map((work) => `memory, ${work}`)
  ),
  row(["16 fibers share a mutex", "memory", "`TxReentrantLock`"], "embedded", "memory, mutex, 16 callers"),
  row(
    ["transactions: transfers by 1 caller; by 64", "a file", eachCall],
    "embedded",
    ...["transfer", "transfer, 64 callers"].map(besideEachCall)
  ),
  row(
    ["transactions: transfers by 1 caller; by 64", "a file", groupCommit],
    "embedded",
    "a file, transfer",
    "a file, transfer, 64 callers"
  ),
  row(
    ["typed RPC: 64 callers get; set", "a served file", "`effect/rpc`, without ordering or deduplication"],
    "embedded",
    ...["get", "set"].map((work) => `typed calls, ${work}, 64 callers`)
  ),
  row(
    ["transactions: 4 processes transfer among 100,000 accounts", "PostgreSQL", rowLocks],
    "transfers",
    `Weft on PostgreSQL, ${far}, many accounts`
  ),
  row(
    ["transactions: 4 processes transfer between 10 accounts", "PostgreSQL", rowLocks],
    "transfers",
    `Weft on PostgreSQL, ${far}, transactions`
  ),
  besideWriter,
  orders("transactions: orders, 4 warm processes", "PostgreSQL", `Weft on PostgreSQL, ${far}, plain, warm`),
  orders("the same with 64 callers instead of 16", "PostgreSQL", `Weft on PostgreSQL, ${far}, 64 callers`),
  orders("orders, 4 cold processes", "PostgreSQL", `Weft on PostgreSQL, ${far}, plain, cold`),
  orders("orders, 4 warm processes", "Redis", `Redis, ${far}, plain, warm`),
  orders("orders, 4 cold processes", "Redis", `Redis, ${far}, plain, cold`),
  orders("the same with counters for sums", "Redis", `Redis, ${far}, tuned, cold`),
  orders("orders, as server functions", "a Weft server", `served, ${far}, functions`),
  row(["a burst of 600 on a hot key: p99 latency", "PostgreSQL", rowLocks], "burst", "600 at once, 3 processes"),
  mutex("Redis", "Redis"),
  mutex("PostgreSQL", "Weft on PostgreSQL"),
  row(["Raft: 64 commands in flight, in memory", "3 nodes", "PySyncObj"], "raft-throughput", "10 bytes, 64 in flight"),
  row(
    ["Raft: durable commands, one at a time; 64 in flight", "3 nodes", "etcd"],
    "raft-durable",
    ...[1, 64].map((count) => `100 bytes, ${count} in flight`)
  ),
  idle("PostgreSQL", "pg-boss, with `LISTEN`"),
  idle("Redis", "BullMQ"),
  quiet("add jobs", "pg-boss", "add a job"),
  quiet("update entries", "plain SQL", "an update"),
  quiet("insert a row and a job with `add_job`", "pg-boss", "a row and a job by add_job", [16]),
  quiet("the same with `PostgresTx`", "pg-boss", "a row and a job by PostgresTx", [16]),
  row(
    ["one busy process adds jobs, on a fast disk", "PostgreSQL", "pg-boss"],
    "postgres",
    "64 callers add jobs, beside pg-boss"
  ),
  row(
    ["4 workers run 90,000 jobs", "PostgreSQL", "pg-boss"],
    "postgres",
    "a backlog of 90,000, 4 workers, beside pg-boss"
  ),
  ...[16, 128].map(besideBatches),
  twoServers,
  row(["16 callers add jobs", "Redis", "BullMQ"], "jobs", "Redis, 16 callers add jobs"),
  row(
    ["a worker runs jobs: with 1 handler; with 16", "Redis", "BullMQ"],
    "jobs",
    "Redis, a backlog, 1 worker with 1 handler",
    "Redis, a backlog, 1 worker with 16 handlers"
  ),
  remoteWorker("a worker runs jobs over typed RPC, with 64 handlers"),
  row(
    ["4 workers with 16 handlers each run jobs: their first 20,000; after 60,000", "Redis", "BullMQ"],
    "jobs",
    "Redis, the first 20,000 jobs of 4 workers",
    "Redis, a backlog, 4 workers"
  ),
  row(
    ["latency of a session; a counter; a job; a rate limit; a lock", "Redis", "ioredis, BullMQ"],
    "requests",
    ...["session", "counter", "job", "rate limit", "lock"].map((request) => `Redis, ${request}`)
  ),
  row(["timelines, read by an index", "Redis", "ioredis"], "retwis", "Redis, by an index"),
  row(["timelines, read by an index", "a file", "SQLite"], "retwis", "file, by an index"),
  row(
    ["[cold start](../operations/deployment.md#cold-starts) latency to add a job: plain; bundled", "Redis", "BullMQ"],
    "cold-start",
    ...["plain", "bundled"].map((form) => `Redis, the guide's imports, ${form}`)
  )
]

/** A selection of the workloads of `rows`, wins and losses alike. Each row has one figure. */
export const readmeRows: ReadonlyArray<Row> = [
  row(["transfers, 1 caller", "memory", "`Effect.tx`"], "embedded", "memory, transfer"),
  row(["transfers, 1 caller", "a file", eachCall], "embedded", besideEachCall("transfer")),
  row(["transfers, 64 callers", "a file", eachCall], "embedded", besideEachCall("transfer, 64 callers")),
  row(["transfers, 64 callers", "a file", groupCommit], "embedded", "a file, transfer, 64 callers"),
  row(
    ["transfers, 100,000 accounts", "PostgreSQL", rowLocks],
    "transfers",
    `Weft on PostgreSQL, ${far}, many accounts`
  ),
  row(["transfers, 10 hot accounts", "PostgreSQL", rowLocks], "transfers", `Weft on PostgreSQL, ${far}, transactions`),
  row(
    ["typed RPC writes, 64 callers", "a file", "`effect/rpc`, without ordering or deduplication"],
    "embedded",
    "typed calls, set, 64 callers"
  ),
  besideWriter,
  row(["adding jobs, 16 callers", "Redis", "BullMQ"], "jobs", "Redis, 16 callers add jobs"),
  row(
    ["running jobs, 1 handler (the default)", "Redis", "BullMQ, with 1 handler"],
    "jobs",
    "Redis, a backlog, 1 worker with 1 handler"
  ),
  row(
    ["running jobs, 16 handlers", "Redis", "BullMQ, with 16 handlers"],
    "jobs",
    "Redis, a backlog, 1 worker with 16 handlers"
  ),
  ...[16, 128].map(besideBatches),
  remoteWorker("running jobs over typed RPC, 64 handlers"),
  twoServers
]

/** The rows of each document, by its path in the repository. */
export const tables: Readonly<Record<string, ReadonlyArray<Row>>> = {
  "README.md": readmeRows,
  "docs/guide/comparison.md": rows
}
